"""`symphony feedback`: what people said of answers, into an agent's home and out of it."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, write_result
from symphony_fl.errors import printable

if TYPE_CHECKING:
    from symphony_fl.learning.feedback.records import Provenance
    from symphony_fl.learning.feedback.store import FeedbackStore

Role = Literal["requester", "reward_provider", "expert", "judge"]
Form = Literal["symphony", "trl", "expert", "label-studio"]


def feedback(
    action: Annotated[
        Literal["import", "export", "stats", "guides", "remove", "impact"],
        typer.Argument(
            help="import: read JSON or JSON Lines; export: write consented records; stats: count records; guides:"
            " list expert guides and their violations; remove: delete one author's records; impact: measure "
            "the effect on a run."
        ),
    ],
    home: Annotated[
        Path, typer.Argument(metavar="DIR", help="Agent state directory, or the run for impact.")
    ],
    files: Annotated[list[Path] | None, typer.Argument(metavar="FILE...", help="Files to import.")] = None,
    skip_bad: Annotated[
        bool, typer.Option("--skip-bad", help="Count and skip invalid records (import).")
    ] = False,
    role: Annotated[
        Role | None, typer.Option("--role", help="Role of the feedback author (import; default: requester).")
    ] = None,
    domain: Annotated[
        str | None, typer.Option("--domain", metavar="NAME", help="Skill or subject of the records (import).")
    ] = None,
    consent: Annotated[
        bool, typer.Option("--consent", help="Record that the authors consent to export (import).")
    ] = False,
    sign: Annotated[
        bool,
        typer.Option(
            "--sign", help="Sign records with this agent's key; required for unsigned guides (import)."
        ),
    ] = False,
    out: Annotated[Path | None, typer.Option("--out", metavar="FILE", help="Output file (export).")] = None,
    form: Annotated[
        Form | None,
        typer.Option(
            "--format", help="Export format. The default, symphony, keeps provenance and signatures."
        ),
    ] = None,
    redact: Annotated[
        list[str] | None,
        typer.Option(
            "--redact",
            metavar="REGEX",
            help="Pattern to redact in addition to e-mail addresses (export). Repeatable.",
        ),
    ] = None,
    giver: Annotated[
        str | None,
        typer.Option("--giver", metavar="DID", help="Author whose feedback and guides to delete (remove)."),
    ] = None,
    track: Annotated[
        bool,
        typer.Option("--track", help="Also log to MLflow, including the authors' did:keys (impact)."),
    ] = False,
    json_file: ResultFile = None,
) -> int:
    """Manage an agent's feedback records. See docs/feedback.md."""
    given: dict[str, dict[str, object]] = {
        "import": {
            "FILE...": files,
            "--skip-bad": skip_bad,
            "--role": role,
            "--domain": domain,
            "--consent": consent,
            "--sign": sign,
        },
        "export": {"--out": out, "--format": form, "--redact": redact},
        "stats": {},
        "guides": {},
        "remove": {"--giver": giver},
        "impact": {"--track": track},
    }
    for other, options in given.items():
        for name, value in options.items():
            if value and other != action:
                raise typer.BadParameter(f"applies only to `{other}`, not to `{action}`", param_hint=name)
    if action == "impact":
        from symphony_fl.cli.impact import impact

        write_result(json_file, impact(home.expanduser(), track))
        return 0
    store = _store(home.expanduser())
    try:
        if action == "import":
            from symphony_fl.learning.feedback.records import Provenance

            told = Provenance(
                role=role or "requester", time=int(time.time()), domain=domain or "", consent=consent
            )
            found = _import(store, files or [], told, skip_bad, home.expanduser() if sign else None)
        elif action == "export":
            found = _export(store, out, form or "symphony", redact or [])
        elif action == "remove":
            found = _remove(store, giver)
        else:
            found = _stats(store) if action == "stats" else _guides(store)
    finally:
        store.close()
    write_result(json_file, found)
    return 0


def _store(home: Path) -> FeedbackStore:
    """The feedback of an agent that is there: a mistyped folder is not made one."""
    from symphony_fl.identity.key_file import KEY_FILE, KeyFileError
    from symphony_fl.learning.feedback.store import FILE, FeedbackStore

    if not (home / KEY_FILE).is_file():
        raise KeyFileError(f"{home}: is not an agent state directory; create one with: symphony key {home}")
    return FeedbackStore(home / FILE)


def _import(
    store: FeedbackStore, files: list[Path], provenance: Provenance, skip_bad: bool, signer: Path | None
) -> dict[str, object]:
    from symphony_fl.identity.key_file import KEY_FILE, open_key_file
    from symphony_fl.learning.feedback.transfer import import_file

    if not files:
        raise typer.BadParameter("must name a file to import", param_hint="FILE...")
    key = b"" if signer is None else open_key_file(signer / KEY_FILE).private_key
    found: dict[str, object] = {}
    for file in files:
        counts = import_file(store, file.expanduser(), provenance, skip_bad=skip_bad, private_key=key)
        known = counts.read - counts.new
        print(f"{file}: {counts.new} new records, {known} duplicates, {counts.bad} rejected")
        if counts.first_bad:
            print(f"  first error: {printable(counts.first_bad)}")
        found[str(file)] = vars(counts)
    return found


def _export(store: FeedbackStore, out: Path | None, form: str, redact: list[str]) -> dict[str, object]:
    from symphony_fl.learning.feedback.transfer import export_file

    if out is None:
        raise typer.BadParameter("is required for `export`", param_hint="--out")
    patterns = []
    for text in redact:
        try:
            patterns.append(re.compile(text))
        except re.error as error:
            raise typer.BadParameter(
                f"{text!r}: invalid regular expression ({error})", param_hint="--redact"
            ) from None
    written, withheld, unfit = export_file(store, out.expanduser(), form, patterns)
    print(
        f"{out}: exported {written} objects; skipped {withheld} records without consent and {unfit} that do "
        "not fit this format"
    )
    return {"written": written, "without_consent": withheld, "no_such_form": unfit}


def _remove(store: FeedbackStore, giver: str | None) -> dict[str, object]:
    if not giver:
        raise typer.BadParameter("must name the author whose feedback to remove", param_hint="--giver")
    removed = store.remove(giver)
    print(
        f"{store.path}: removed {removed} records by {printable(giver)}; adapters already trained on them "
        "are unchanged"
    )
    return {"removed": removed}


def _stats(store: FeedbackStore) -> dict[str, object]:
    from symphony_fl.reports.tables import Table

    rows = store.stats()
    head = ("kind", "role", "domain", "records", "signed", "with consent")
    print(
        Table("feedback", "", head, tuple(tuple(str(value) or "-" for value in row) for row in rows)).text()
    )
    return {"groups": [dict(zip(head, row, strict=True)) for row in rows]}


def _guides(store: FeedbackStore) -> dict[str, object]:
    """The newest revision of each; its words are in the JSON file, for who wants to read what stands in prompts."""
    from symphony_fl.learning.feedback.contents import Guide
    from symphony_fl.reports.tables import Table

    head = ("domain", "kind", "name", "revision", "giver", "answers", "lacking")
    rows, texts = [], []
    for record in store.guides():
        guide, told = record.content, record.provenance
        assert isinstance(guide, Guide)
        rows.append((told.domain, guide.kind, guide.name, guide.revision, told.giver, *store.checks(record)))
        texts.append(guide.text)
    cells = tuple(tuple(_cell(value) for value in row) for row in rows)
    print(Table("guides", "", head, cells).text() if rows else "no expert guides")
    found = [
        dict(zip((*head, "text"), (*row, text), strict=True)) for row, text in zip(rows, texts, strict=True)
    ]
    return {"guides": found}


def _cell(value: object) -> str:
    return f"{value:.3f}" if isinstance(value, float) else str(value) or "-"
