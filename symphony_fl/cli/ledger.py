"""Commands of ledgers: `ledger` reads and checks them; `grant` puts a role on record."""

from __future__ import annotations

import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, write_outputs, write_result

if TYPE_CHECKING:
    from symphony_fl.society.ledger.audit import Audit, Finding
    from symphony_fl.society.ledger.profiles import Profile

DAMAGED = 1  # exit status
BEST = 3  # skills shown of an agent


def ledger(
    action: Annotated[
        Literal["show", "verify", "export"],
        typer.Argument(
            help="show: contributions, skills and standing; verify: check all signed records; export: write a "
            "portable file."
        ),
    ],
    paths: Annotated[
        list[Path],
        typer.Argument(
            metavar="PATH...", help="Run directories, agent state directories, ledger files or exports."
        ),
    ],
    out: Annotated[Path | None, typer.Option("--out", metavar="FILE", help="Output file (export).")] = None,
    json_file: ResultFile = None,
) -> int:
    """Inspect ledgers. Exit with status 1 if one is corrupt or forked."""
    from symphony_fl.society.ledger.audit import audit, compare
    from symphony_fl.society.ledger.copies import export_copies, read_copies
    from symphony_fl.storage.folders import write_atomically

    if (out is None) == (action == "export"):
        raise typer.BadParameter("is required for `export` and not allowed otherwise", param_hint="--out")
    copies = [
        copy for path in paths for file in _find_ledgers(path.expanduser()) for copy in read_copies(file)
    ]
    audits = [audit(copy) for copy in copies]
    findings = [(one.copy.source, finding) for one in audits for finding in one.findings]
    findings += [("", finding) for finding in compare(audits)]
    forked = {finding.log for _, finding in findings if finding.problem == "forked"}
    result: dict[str, object] = {"findings": [{"source": source} | asdict(one) for source, one in findings]}
    if out is not None:
        with write_outputs([out.expanduser()], "--out"):
            write_atomically(out.expanduser(), export_copies(copies))
    if action == "show":
        shown = _build_profiles(audits, forked)
        result["agents"] = [_dump_profile(profile) for profile in shown]
        print(_format_table(shown))
    print(_format_summary(audits, findings))
    write_result(json_file, result)
    return DAMAGED if findings else 0


def grant(
    home: Annotated[Path, typer.Argument(metavar="DIR", help="State directory of the granting agent.")],
    agent: Annotated[str, typer.Argument(metavar="DID", help="The recipient's did:key.")],
    role: Annotated[str, typer.Argument(help="One of core, compute, requester, reward or partner.")],
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Revoke the role.")] = False,
) -> int:
    """Record a role grant. It applies to agents that trust the grantor."""
    from symphony_fl.identity.key_file import KEY_FILE, KeyFileError, open_key_file
    from symphony_fl.society.ledger.copies import LEDGER_FILE
    from symphony_fl.society.ledger.records import RoleRecord, encode
    from symphony_fl.society.ledger.store import Ledger

    try:
        record = encode(RoleRecord(agent, role, not withdraw))
    except ValueError as error:
        raise typer.BadParameter(str(error)) from None
    folder = home.expanduser()
    if not (folder / KEY_FILE).is_file():
        raise KeyFileError(
            f"{folder}: is not an agent state directory; create one with: symphony key {folder}"
        )
    key = open_key_file(folder / KEY_FILE)
    granting = Ledger(folder / LEDGER_FILE, key.private_key, key.rotations)
    granting.append([record])
    granting.close()
    return 0


def _find_ledgers(path: Path) -> list[Path]:
    """Return the ledgers of a run's agents if `path` is a run directory, and otherwise the path itself."""
    from symphony_fl.society.ledger.copies import LEDGER_FILE

    return sorted(path.glob(f"agents/*/{LEDGER_FILE}")) or [path]


def _build_profiles(audits: list[Audit], forked: set[str]) -> list[Profile]:
    """Return each agent's profile from the longest audited copy of its log.

    Standing is judged from the viewpoint of the inspected ledgers' owners. `forked` are the did:keys of logs with
    conflicting copies.
    """
    from symphony_fl.society.ledger.profiles import profiles

    longest: dict[str, Audit] = {}
    for one in audits:
        if one.copy.log not in longest or one.signed > longest[one.copy.log].signed:
            longest[one.copy.log] = one
    return profiles(
        list(longest.values()), {one.copy.log for one in audits if one.copy.own}, forked, time.time()
    )


def _format_table(shown: list[Profile]) -> str:
    """Return a text table with one row per agent: its record counts, traffic, best skills, standing and roles."""
    from symphony_fl.reports.tables import Table

    rows = []
    for one in shown:
        skills = sorted(one.capabilities.skills if one.capabilities else (), key=lambda skill: -skill.score)
        trusted = sorted(one.standing.items(), key=lambda item: -item[1])
        rows.append(
            (
                f"...{one.log[-8:]}",
                str(one.records),
                str(one.rounds),
                f"{one.sent / 1000:.1f}",
                str(one.merged),
                str(one.witnesses),
                ", ".join(f"{skill.skill} {skill.score:.2f}" for skill in skills[:BEST]) or "-",
                ", ".join(
                    [f"{topic} {value:.2f}" for topic, value in trusted[:BEST]]
                    + ([f"contributed {one.gave:.4g}"] if one.gave else [])
                )
                or "-",
                ", ".join(one.roles) or "-",
            )
        )
    head = (
        "agent",
        "records",
        "rounds",
        "kB sent",
        "merged",
        "witnesses",
        "advertised skills",
        "standing",
        "roles",
    )
    return Table("agents", "", head, tuple(rows)).text()


def _dump_profile(one: Profile) -> dict[str, object]:
    """Return a profile's fields as a dict, with `capabilities` replaced by `skills`: name -> [score, low, high]."""
    stated = one.capabilities
    skills = (
        {} if stated is None else {skill.skill: [skill.score, *skill.interval] for skill in stated.skills}
    )
    return {name: value for name, value in vars(one).items() if name != "capabilities"} | {"skills": skills}


def _format_summary(audits: list[Audit], findings: list[tuple[str, Finding]]) -> str:
    """Return a line with the numbers of logs and signed records, followed by a line per (source, problem) finding."""
    logs = len({one.copy.log for one in audits})
    records = sum(one.signed for one in audits)
    copies = f"{len(audits)} copies of {logs} logs" if logs < len(audits) else f"{logs} logs"
    lines = [f"{copies}, {records} records signed by their authors"]
    for source, finding in findings:
        where = f" ({source})" if source else ""
        lines.append(f"{finding.problem}: {finding.log}: {finding.text}{where}")
    return "\n".join(lines)
