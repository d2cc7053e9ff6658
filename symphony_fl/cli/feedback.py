"""`symphony feedback`: import, export and inspection of an agent's feedback."""

from __future__ import annotations

import re
import sys
import time
from collections import Counter
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, write_outputs, write_result
from symphony_fl.errors import printable

if TYPE_CHECKING:
    from symphony_fl.learning.feedback.records import Provenance
    from symphony_fl.learning.feedback.review import Answerer
    from symphony_fl.learning.feedback.store import FeedbackStore
    from symphony_fl.learning.feedback.transfer import Layout
    from symphony_fl.learning.judges.verdicts import Choice, Pair
    from symphony_fl.serving.finished_run import FinishedRun

Role = Literal["requester", "reward_provider", "expert", "judge"]
Form = Literal["symphony", "trl", "expert", "label-studio"]
QUESTIONS = 10  # default of `elicit`


def feedback(
    action: Annotated[
        Literal["import", "export", "stats", "guides", "remove", "impact", "elicit", "judge"],
        typer.Argument(
            help="import: read feedback datasets; export: write consented records; stats: count records; guides:"
            " list expert guides and their violations; remove: delete one author's records; impact: measure "
            "the effect on a run; elicit: choose between an agent's answers to the prompts in FILE; judge: let a model "
            "rate its answers against stored demonstrations."
        ),
    ],
    home: Annotated[
        Path,
        typer.Argument(
            metavar="DIR",
            help="Agent state directory. For impact, a run; for elicit and judge, a run or a device.",
        ),
    ],
    files: Annotated[
        list[Path] | None, typer.Argument(metavar="FILE...", help="Files, folders or hub datasets to import.")
    ] = None,
    skip_bad: Annotated[
        bool, typer.Option("--skip-bad", help="Count and skip invalid records (import).")
    ] = False,
    role: Annotated[
        Role | None,
        typer.Option("--role", help="Role of the feedback author (import, elicit; default: requester)."),
    ] = None,
    domain: Annotated[
        str | None,
        typer.Option("--domain", metavar="NAME", help="Skill or subject of the records (import, elicit)."),
    ] = None,
    consent: Annotated[
        bool, typer.Option("--consent", help="Record that the authors consent to export (import, elicit).")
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
    column: Annotated[
        list[str] | None,
        typer.Option(
            "--column",
            metavar="FIELD=NAME",
            help="Read a field, such as prompt, chosen or reward, from this column (import). Repeatable.",
        ),
    ] = None,
    split: Annotated[
        str, typer.Option("--split", metavar="NAME", help="Split of a dataset (import; default: train).")
    ] = "",
    config: Annotated[
        str,
        typer.Option("--config", metavar="NAME", help="Dataset configuration or workbook sheet (import)."),
    ] = "",
    agent: Annotated[
        int, typer.Option("--agent", min=0, metavar="N", help="Agent index in the run (elicit, judge).")
    ] = 0,
    count: Annotated[
        int | None,
        typer.Option(
            "--count", min=1, metavar="N", help="Number of prompts (elicit: default 10; judge: default all)."
        ),
    ] = None,
    model: Annotated[
        str,
        typer.Option("--model", metavar="NAME", help="Judge model (judge; default: the run's base model)."),
    ] = "",
    no_screening: Annotated[
        bool, typer.Option("--no-screening", help="Use the judge without testing it on known pairs (judge).")
    ] = False,
) -> int:
    """Manage an agent's feedback records. See docs/feedback.md."""
    options_by_action: dict[str, dict[str, object]] = {
        "import": {
            "FILE...": files,
            "--skip-bad": skip_bad,
            "--role": role,
            "--domain": domain,
            "--consent": consent,
            "--sign": sign,
            "--column": column,
            "--split": split,
            "--config": config,
        },
        "export": {"--out": out, "--format": form, "--redact": redact},
        "stats": {},
        "guides": {},
        "remove": {"--giver": giver},
        "impact": {"--track": track},
        "elicit": {
            "FILE...": files,
            "--role": role,
            "--domain": domain,
            "--consent": consent,
            "--agent": agent,
            "--count": count,
        },
        "judge": {"--agent": agent, "--count": count, "--model": model, "--no-screening": no_screening},
    }
    for options in options_by_action.values():
        for name, value in options.items():
            if value and name not in options_by_action[action]:
                users = " and ".join(
                    f"`{other}`" for other in options_by_action if name in options_by_action[other]
                )
                raise typer.BadParameter(f"applies only to {users}, not to `{action}`", param_hint=name)
    if action == "impact":
        from symphony_fl.cli.impact import impact

        write_result(json_file, impact(home.expanduser(), track))
        return 0
    from symphony_fl.learning.feedback.records import Provenance

    provenance = Provenance(
        role=role or "requester", time=int(time.time()), domain=domain or "", consent=consent
    )
    if action == "elicit":
        write_result(
            json_file, _elicit(home.expanduser(), agent, files or [], provenance, count or QUESTIONS)
        )
        return 0
    if action == "judge":
        write_result(json_file, _judge(home.expanduser(), agent, model, count, screen=not no_screening))
        return 0
    store = _open_store(home.expanduser())
    try:
        if action == "import":
            from symphony_fl.learning.feedback.transfer import Layout

            layout = Layout(split or "train", config, _parse_columns(column or []))
            result = _import(
                store, files or [], provenance, layout, skip_bad, home.expanduser() if sign else None
            )
        elif action == "export":
            result = _export(store, out, form or "symphony", redact or [])
        elif action == "remove":
            result = _remove(store, giver)
        else:
            result = _list_stats(store) if action == "stats" else _list_guides(store)
    finally:
        store.close()
    write_result(json_file, result)
    return 0


def _open_store(home: Path) -> FeedbackStore:
    """Open the feedback store in an agent's state directory. Raises KeyFileError if the directory has no key."""
    from symphony_fl.identity.key_file import KEY_FILE, KeyFileError
    from symphony_fl.learning.feedback.store import FILE, FeedbackStore

    if not (home / KEY_FILE).is_file():
        raise KeyFileError(f"{home}: is not an agent state directory; create one with: symphony key {home}")
    return FeedbackStore(home / FILE)


def _parse_columns(items: list[str]) -> dict[str, str]:
    """Parse --column FIELD=NAME values into record field -> column name. Raises BadParameter for an unknown field."""
    from symphony_fl.learning.feedback.rows import FIELDS

    columns = {}
    for item in items:
        field, _, name = item.partition("=")
        if field not in FIELDS or not (name or item == "reward="):
            raise typer.BadParameter(
                f"{item!r}: must be FIELD=NAME, with one of the fields {', '.join(FIELDS)}",
                param_hint="--column",
            )
        columns[field] = name
    return columns


def _import(
    store: FeedbackStore,
    files: list[Path],
    provenance: Provenance,
    layout: Layout,
    skip_bad: bool,
    signer: Path | None,
) -> dict[str, object]:
    """Import the files into the store, print their record counts and warnings, and return the counts by file.

    `signer` is the state directory whose key signs the records. An invalid row raises InvalidRowError unless
    `skip_bad`.
    """
    from symphony_fl.identity.key_file import KEY_FILE, open_key_file
    from symphony_fl.learning.feedback.transfer import InvalidRowError, import_file

    if not files:
        raise typer.BadParameter("must name a file to import", param_hint="FILE...")
    key = b"" if signer is None else open_key_file(signer / KEY_FILE).private_key
    counts_by_file: dict[str, object] = {}
    for file in files:
        try:
            counts = import_file(
                store, file.expanduser(), provenance, skip_bad=skip_bad, private_key=key, layout=layout
            )
        except InvalidRowError as error:
            raise InvalidRowError(f"{error} (--skip-bad skips such rows)") from None
        duplicates = counts.read - counts.new
        print(f"{file}: {counts.new} new records, {duplicates} duplicates, {counts.bad} rejected")
        if counts.kinds:
            print("  read: " + ", ".join(f"{count} {kind}" for kind, count in sorted(counts.kinds.items())))
        if counts.first_bad:
            print(f"  first error: {printable(counts.first_bad)}")
        for line in counts.list_warnings():
            print(printable(f"warning: {file}: {line}"), file=sys.stderr)
        counts_by_file[str(file)] = vars(counts)
    return counts_by_file


def _load_agent(folder: Path, number: int) -> tuple[FinishedRun, Answerer, FeedbackStore]:
    """Return the run, the answer sampler and the open feedback store of agent `number`.

    `folder` is a finished run, or a device directory, whose latest adapter is used.
    """
    from symphony_fl.cli.adapters import load_agent
    from symphony_fl.identity.key_file import KEY_FILE

    is_device = (folder / KEY_FILE).is_file()
    if is_device and (folder / "adapter").is_dir():
        raise typer.BadParameter(
            f"{folder}: is an agent of a run; name the run, with --agent N", param_hint="DIR"
        )
    run, agent = load_agent(None, number, folder) if is_device else load_agent(folder, number, None)
    from symphony_fl.build.learners import task_form
    from symphony_fl.learning.feedback.review import Answerer

    policy = run.policy(agent)
    recipe = run.recipe
    answerer = Answerer(
        policy, policy.get(), task_form(recipe), recipe.tasks.skills, recipe.learner.max_new_tokens
    )
    return run, answerer, _open_store(folder if is_device else agent.home)


def _elicit(
    folder: Path, number: int, files: list[Path], provenance: Provenance, count: int
) -> dict[str, object]:
    """Ask the user to compare up to `count` pairs of agent `number`'s answers to the prompts in `files`.

    Stores the preferences, and returns the numbers of pairs `shown` and of `new` records.
    """
    from symphony_fl.data.examples import load_examples

    if not files:
        raise typer.BadParameter("must name a file of prompts", param_hint="FILE...")
    prompts = []
    for file in files:
        examples = load_examples(file, require_answer=False, compare_labels=False)
        prompts += [example.prompt for example in examples]
        for line in examples.report():
            print(f"{file}: {line}", file=sys.stderr)
    _, agent, store = _load_agent(folder, number)
    from symphony_fl.learning.feedback.review import elicit_preferences

    with closing(store):
        print("sampling answers ...", file=sys.stderr, flush=True)
        shown, stored = elicit_preferences(store, agent, prompts, provenance, _ask_person, count)
    if not shown:
        print(
            "nothing to compare: the prompts have a preference already, or the agent gave one answer to each"
        )
    print(f"{store.path}: {stored} new preferences")
    return {"shown": shown, "new": stored}


def _ask_person(pair: Pair) -> Choice | None:
    """Show a prompt and two answers in the terminal; return the user's "A" or "B", "tie" to skip, or None to quit."""
    from symphony_fl.data.conversations import decode_conversation

    turns = [(message["role"].title(), message["content"]) for message in decode_conversation(pair.prompt)]
    for title, text in (*(turns or [("Prompt", pair.prompt)]), ("A", pair.a), ("B", pair.b)):
        print(f"\n{title}: " + "\n   ".join(printable(line, len(line)) for line in text.splitlines()))
    choices: dict[str, Choice | None] = {"a": "A", "b": "B", "s": "tie", "q": None}
    while True:
        try:
            key = input("\nBetter answer? [a, b, s: skip, q: quit] ").strip().lower()
        except EOFError:
            print()
            return None
        if key in choices:
            return choices[key]


def _judge(folder: Path, number: int, model: str, count: int | None, *, screen: bool) -> dict[str, object]:
    """Let a judge model rate agent `number`'s answers against up to `count` unjudged demonstrations.

    Stores the feedback, and returns the numbers of `prompts`, `preferences` and `rewards`. `model` defaults to the
    run's base model; `screen` first tests it on known pairs. Raises FeedbackError if there is nothing to judge.
    """
    run, agent, store = _load_agent(folder, number)
    from symphony_fl.build.feedback import build_judges
    from symphony_fl.learning.feedback.contents import FeedbackError
    from symphony_fl.learning.feedback.review import judge_answers, list_unjudged, screen_judge

    with closing(store):
        total = len(list_unjudged(store)[:count])
        if not total:
            raise FeedbackError(
                f"{store.path}: has no unjudged demonstrations; import prompts with ideal answers: "
                f"symphony feedback import {store.path.parent} FILE"
            )
        comparing, grading = build_judges(run.recipe, agent.policy, model)
        if screen:
            print("screening the judge ...", file=sys.stderr, flush=True)
            screen_judge(store, comparing)
        kinds: Counter[str] = Counter()
        for done, contents in enumerate(
            islice(judge_answers(store, agent, comparing, grading), total), start=1
        ):
            kinds.update(content.kind for content in contents)
            print(f"judged {done} of {total} prompts", file=sys.stderr, flush=True)
    print(
        f"{store.path}: {kinds['preference']} preferences and {kinds['reward']} rewards from {total} prompts"
    )
    return {"prompts": total, "preferences": kinds["preference"], "rewards": kinds["reward"]}


def _export(store: FeedbackStore, out: Path | None, form: str, redact: list[str]) -> dict[str, object]:
    """Write the records that have consent to `out` in the format `form`, masking matches of the `redact` patterns.

    Prints and returns the counts `written`, `without_consent` and `no_such_form` (not expressible in the format).
    """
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
    with write_outputs([out.expanduser()], "--out"):
        written, withheld, unfit = export_file(store, out.expanduser(), form, patterns)
    print(
        f"{out}: exported {written} objects; skipped {withheld} records without consent and {unfit} that do "
        "not fit this format"
    )
    return {"written": written, "without_consent": withheld, "no_such_form": unfit}


def _remove(store: FeedbackStore, giver: str | None) -> dict[str, object]:
    """Delete all records of the author with this did:key; print and return their number as `removed`."""
    if not giver:
        raise typer.BadParameter("must name the author whose feedback to remove", param_hint="--giver")
    removed = store.remove(giver)
    print(
        f"{store.path}: removed {removed} records by {printable(giver)}; adapters already trained on them "
        "are unchanged"
    )
    return {"removed": removed}


def _list_stats(store: FeedbackStore) -> dict[str, object]:
    """Print the record counts by kind, role and domain, and return the table's rows under `groups`."""
    from symphony_fl.reports.tables import Table

    rows = store.stats()
    head = ("kind", "role", "domain", "records", "signed", "with consent")
    print(
        Table("feedback", "", head, tuple(tuple(str(value) or "-" for value in row) for row in rows)).text()
    )
    return {"groups": [dict(zip(head, row, strict=True)) for row in rows]}


def _list_guides(store: FeedbackStore) -> dict[str, object]:
    """Print the newest revision of each expert guide, and return the rows under `guides`, with their prompt text."""
    from symphony_fl.learning.feedback.contents import Guide
    from symphony_fl.reports.tables import Table

    head = ("domain", "kind", "name", "revision", "giver", "answers", "lacking")
    rows = []
    texts = []
    for record in store.guides():
        guide = record.content
        provenance = record.provenance
        assert isinstance(guide, Guide)
        rows.append(
            (
                provenance.domain,
                guide.kind,
                guide.name,
                guide.revision,
                provenance.giver,
                *store.checks(record),
            )
        )
        texts.append(guide.text)
    cells = tuple(tuple(_format_cell(value) for value in row) for row in rows)
    print(Table("guides", "", head, cells).text() if rows else "no expert guides")
    guides = [
        dict(zip((*head, "text"), (*row, text), strict=True)) for row, text in zip(rows, texts, strict=True)
    ]
    return {"guides": guides}


def _format_cell(value: object) -> str:
    """Format a table cell: a float with three decimals, and an empty string as "-"."""
    return f"{value:.3f}" if isinstance(value, float) else str(value) or "-"
