"""`symphony gateway` serves the agents of a run over HTTP; `symphony token` lets programs in."""

from __future__ import annotations

import secrets
import sys
from pathlib import Path
from typing import Annotated, Literal

import typer

from symphony_fl.cli.planner import Planner
from symphony_fl.environment import require_gateway_extra

Reader = Annotated[
    Literal["auto", "model", "phrases"],
    typer.Option(
        "--reader",
        help="Request parser: a pretrained model (91 MB download), phrases, or the model if available.",
    ),
]
RunFolder = Annotated[
    Path | None,
    typer.Option("--run", metavar="DIR", help="Run directory or name (default: the one that finished last)."),
]
Device = Annotated[
    Path | None,
    typer.Option("--device", metavar="DIR", help="Use this running device's network instead of a local run."),
]
QuoteDocuments = Annotated[
    bool,
    typer.Option("--quote-documents", help="Answer from the run's documents and databases."),
]
Port = Annotated[int, typer.Option("--port", min=0, max=65535, help="Listen port; 0 picks a free one.")]


def gateway(
    run: RunFolder = None,
    host: Annotated[str, typer.Option("--host", help="Listen address.")] = "127.0.0.1",
    port: Port = 8470,
    url: Annotated[str, typer.Option("--url", help="Public URL, if it differs from host and port.")] = "",
    database: Annotated[
        str,
        typer.Option(
            "--database",
            metavar="URL",
            help="SQLAlchemy database URL (default: SQLite in the run directory).",
        ),
    ] = "",
    certificate: Annotated[
        Path | None, typer.Option("--certificate", metavar="FILE", help="TLS certificate in PEM format.")
    ] = None,
    private_key: Annotated[
        Path | None, typer.Option("--private-key", metavar="FILE", help="TLS private key.")
    ] = None,
    panel: Annotated[
        bool,
        typer.Option(
            "--panel",
            help="Let agents judge answers that have no verifier, and store the verdicts as feedback.",
        ),
    ] = False,
    reader: Reader = "auto",
    planner: Planner = "",
    device: Device = None,
    quote_documents: QuoteDocuments = False,
) -> int:
    """Serve a run's agents through the web console and the REST, OpenAI and Agent2Agent APIs."""
    require_gateway_extra()
    if panel and device is not None:
        raise typer.BadParameter("needs a local run; remove it or --device", param_hint="--panel")
    folder = select_folder(run, device, quote_documents=quote_documents, under_way=True)
    from symphony_fl.gateways.listening import listen

    with listen(host, port, certificate, private_key) as listening:
        from symphony_fl.gateways.server import serve  # loads torch and a web framework

        serve(
            folder,
            listening,
            url,
            database,
            certificate,
            private_key,
            reader=reader,
            panel=panel,
            planner=planner,
            quote_documents=quote_documents,
            on_device=device is not None,
        )
    return 0


def token(
    run: RunFolder = None,
    user: Annotated[
        str | None,
        typer.Option(
            "--user",
            metavar="NAME",
            help="Person whose requests the token can read; owner is the sign-in link's (default: a new guest).",
        ),
    ] = None,
    roles: Annotated[
        list[str] | None,
        typer.Option(
            "--role",
            metavar="ROLE...",
            help="Any of core, compute, requester, reward, partner (default: requester).",
        ),
    ] = None,
    hours: Annotated[
        float, typer.Option("--hours", min=0.01, max=8760, help="Token lifetime, in hours.")
    ] = 24.0,
    device: Device = None,
) -> int:
    """Print a gateway bearer token. Requires read access to the run or device directory."""
    from symphony_fl.gateways.people import normalize_name
    from symphony_fl.society.ledger.records import ROLES

    try:
        name = f"guest-{secrets.token_hex(6)}" if user is None else normalize_name(user)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--user") from None
    wanted = roles or ["requester"]
    if unknown := [role for role in wanted if role not in ROLES]:
        raise typer.BadParameter(f"{unknown[0]}: must be one of {', '.join(ROLES)}", param_hint="--role")
    require_gateway_extra()
    folder = select_folder(run, device, under_way=True)
    from symphony_fl.gateways.access import issue_personal_token
    from symphony_fl.identity.key_file import KEY_FILE, open_key_file
    from symphony_fl.serving.requester import requester_home

    key = open_key_file(requester_home(folder) / KEY_FILE)
    print(issue_personal_token(key.private_key, name, wanted, hours * 3600))
    return 0


def select_folder(
    run: Path | None, device: Path | None, *, quote_documents: bool = False, under_way: bool = False
) -> Path:
    """Return the directory of `device` if one is named, and otherwise that of `run`, as `run_of` does.

    `under_way` also accepts a `run` that is still running, if its agents were evaluated. `quote_documents` is the
    command's --quote-documents flag, which is only validated here.
    Raises BadParameter if `device` is not a device directory, or is combined with `run` or `quote_documents`.
    """
    from symphony_fl.identity.key_file import KEY_FILE

    if device is None:
        return run_of(run, under_way=under_way)
    if run is not None:
        raise typer.BadParameter(
            "cannot be combined with --run; ask either devices or a finished run", param_hint="--device"
        )
    if quote_documents:
        raise typer.BadParameter(
            "each device's owner allows this with `symphony control --quote-documents`",
            param_hint="--quote-documents",
        )
    folder = device.expanduser().resolve()
    if not (folder / KEY_FILE).is_file():
        raise typer.BadParameter(
            f"{folder} is not a device directory; run `symphony up` first", param_hint="--device"
        )
    return folder


def run_of(folder: Path | None, *, under_way: bool = False) -> Path:
    """Return the named run's directory, or that of the run that ended last, and print the choice to standard error.

    Raises
    ------
    FolderError
        There is no such run, or it has not ended. `under_way` also accepts a running one whose agents were evaluated.
    """
    from symphony_fl.serving.measured import measured
    from symphony_fl.serving.run_folder import check_ended, latest_run
    from symphony_fl.storage.folders import named_run, symphony_folder

    chosen = latest_run(symphony_folder() / "runs") if folder is None else named_run(folder)
    if folder is not None:
        (measured if under_way else check_ended)(chosen)
    announce_run(chosen, is_default=folder is None)
    return chosen


def announce_run(folder: Path, *, is_default: bool = False) -> None:
    """Print the run that a command uses to standard error.

    `is_default` means that the user named no run; it adds a hint about --run, and notes a newer unfinished run.
    """
    from symphony_fl.serving.run_list import describe_choice

    for line in describe_choice(folder, is_default=is_default):
        print(line, file=sys.stderr, flush=True)
