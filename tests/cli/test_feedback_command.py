"""`symphony feedback`: its output, its errors, and the data that leaves the device."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from symphony_fl.cli.main import main
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.key_file import open_key_file
from symphony_fl.learning.feedback.formats import write
from symphony_fl.learning.feedback.records import signed
from symphony_fl.toy import taste

PAIR = {
    "query": "q",
    "response_A": "a",
    "response_B": "b",
    "preferred": "B",
    "rationale": "ask bob@example.org",
}


@pytest.fixture
def home(tmp_path: Path) -> Path:
    folder = tmp_path / "home"
    folder.mkdir(mode=0o700)
    open_key_file(folder / "key")
    return folder


def _file(path: Path, *values: object) -> str:
    path.write_text("".join(json.dumps(value) + "\n" for value in values))
    return str(path)


def test_import_and_export(home: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    agreed = _file(tmp_path / "agreed", PAIR)
    private = _file(tmp_path / "private", {"prompt": "p", "completion": "c"})
    given = ["--role", "expert", "--domain", "medicine", "--consent"]
    assert main(["feedback", "import", str(home), agreed, *given]) == 0
    assert main(["feedback", "import", str(home), agreed, private]) == 0
    shown = capsys.readouterr().out
    assert "1 new records, 0 duplicates, 0 rejected" in shown
    assert main(["feedback", "stats", str(home), "--json", str(tmp_path / "stats")]) == 0
    groups = json.loads((tmp_path / "stats").read_text())["groups"]
    assert [(one["kind"], one["role"], one["records"]) for one in groups] == [
        ("demonstration", "requester", 1),
        ("preference", "expert", 1),
        ("preference", "requester", 1),
    ]
    capsys.readouterr()
    out = tmp_path / "out"
    assert main(["feedback", "export", str(home), "--out", str(out), "--format", "expert"]) == 0
    assert "exported 1 objects; skipped 2 records without consent" in capsys.readouterr().out
    assert json.loads(out.read_text()) == PAIR | {"rationale": "ask [removed]"}


def test_an_expert_signs_a_template_and_others_import_it(
    home: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    template = {
        "version": 1,
        "kind": "template",
        "name": "icd",
        "revision": 1,
        "text": "Cite.",
        "required": ["E"],
    }
    file = _file(tmp_path / "template", template)
    given = ["--role", "expert", "--domain", "nq", "--consent"]
    assert main(["feedback", "import", str(home), file, *given]) == 2
    assert "row 1: signature: missing" in capsys.readouterr().err
    assert main(["feedback", "import", str(home), file, *given, "--sign"]) == 0
    out = tmp_path / "out"
    assert main(["feedback", "export", str(home), "--out", str(out)]) == 0
    other = tmp_path / "other"
    other.mkdir(mode=0o700)
    expert = open_key_file(home / "key").did
    open_key_file(other / "key")
    assert main(["feedback", "import", str(other), str(out)]) == 0
    assert main(["feedback", "guides", str(other), "--json", str(tmp_path / "guides")]) == 0
    (guide,) = json.loads((tmp_path / "guides").read_text())["guides"]
    assert (guide["domain"], guide["name"], guide["giver"], guide["lacking"]) == ("nq", "icd", expert, 0)
    assert guide["text"] == "Cite."


def test_a_broken_line_is_named_or_skipped(
    home: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    broken = _file(tmp_path / "broken", PAIR, PAIR | {"preferred": "C"}, PAIR | {"query": "r"})
    assert main(["feedback", "import", str(home), broken]) == 2
    said = capsys.readouterr().err
    assert (
        said
        == f"symphony: {broken}, row 2: preferred = 'C': must be 'A' or 'B' (--skip-bad skips such rows)\n"
    )
    assert main(["feedback", "import", str(home), broken, "--skip-bad"]) == 0
    assert "2 new records, 0 duplicates, 1 rejected" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["import", "HOME"], "FILE...: must name a file to import"),
        (["export", "HOME"], "--out: is required for `export`"),
        (["stats", "HOME", "--skip-bad"], "--skip-bad: applies only to `import`, not to `stats`"),
        (["export", "HOME", "--out", "x", "--redact", "("], "--redact: '(': invalid regular expression"),
        (
            ["export", "HOME", "--out", "/nowhere/x"],
            "/nowhere/x: cannot be written (No such file or directory)",
        ),
        (
            ["stats", "elsewhere"],
            "elsewhere: is not an agent state directory; create one with: symphony key elsewhere",
        ),
        (["import", "HOME", "nowhere"], "nowhere: no such file or folder"),
        (["import", "HOME", "x", "--column", "best=a"], "must be FIELD=NAME, with one of the fields prompt,"),
    ],
)
def test_invalid_arguments_are_rejected(
    home: Path, words: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["feedback", *(str(home) if word == "HOME" else word for word in words)]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.slow
def test_impact_by_domain_and_author(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A run learns from a file, and its effect is reported per subject and expert, also in MLflow."""
    from mlflow import MlflowClient

    given = (("mirrors", bytes(32)), ("reverse", bytes([1] * 32)))
    said = [
        write(signed(content, key, role="expert", time=1, domain=domain))
        for seed, (domain, key) in enumerate(given)
        for held_out in (False, True)
        for content in taste.feedback("preference", 100, seed, held_out=held_out)
    ]
    source = ["feedback.source=file", f"feedback.source.path={_file(tmp_path / 'said', *said)}"]
    run, uri = tmp_path / "run", f"sqlite:///{tmp_path / 'mlflow.db'}"
    overrides = [
        "agents=2",
        "rounds=3",
        "learner.steps=0",
        "tasks.held_out=2",
        f"tracking.uri={uri}",
        *source,
    ]
    assert main(["run", "feedback", *overrides, "--in-process", "--run-dir", str(run)]) == 0
    capsys.readouterr()
    assert main(["feedback", "impact", str(run), "--track", "--json", str(tmp_path / "impact")]) == 0
    rows = json.loads((tmp_path / "impact").read_text())["impact"]
    givers = [did_from_public_key(public_key_of(key)) for _, key in given]
    assert {(row["agent"], row["domain"], row["giver"]) for row in rows} == {
        (agent, domain, giver) for agent in (0, 1) for (domain, _), giver in zip(given, givers, strict=True)
    }
    assert sum(row["pairs"] for row in rows) == 200
    assert sum(row["after"] - row["before"] for row in rows) / len(rows) > 0.05
    assert [row["solved_after"] is None for row in rows] == [True, False] * 2
    client = MlflowClient(tracking_uri=uri)
    experiment = client.get_experiment_by_name("symphony-fl")
    assert experiment is not None
    (child,) = client.search_runs([experiment.experiment_id], "tags.agent = '1'")
    points = client.get_metric_history(
        child.info.run_id, f"impact/mirrors/agreement/{givers[0].removeprefix('did:key:')}"
    )
    found = [row for row in rows if row["agent"] == 1 and row["domain"] == "mirrors"]
    assert [(point.step, point.value) for point in points] == [
        (0, found[0]["before"]),
        (3, found[0]["after"]),
    ]
    assert "impact/reverse/accuracy" in child.data.metrics


def test_an_authors_records_can_be_removed(home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Removing an author also removes their guides from prompts."""
    guide = {"version": 1, "kind": "system_prompt", "name": "n", "revision": 1, "text": "Answer in Latin."}
    others = _file(home / "others", {"prompt": "p", "completion": "c"})
    assert (
        main(["feedback", "import", str(home), _file(home / "guide", guide), "--domain", "nq", "--sign"]) == 0
    )
    assert main(["feedback", "import", str(home), others]) == 0
    assert main(["feedback", "remove", str(home)]) == 2
    giver = did_from_public_key(public_key_of(open_key_file(home / "key").private_key))
    assert main(["feedback", "remove", str(home), "--giver", giver]) == 0
    assert "removed 1 records by did:key" in capsys.readouterr().out
    assert main(["feedback", "guides", str(home)]) == 0
    assert "no expert guides" in capsys.readouterr().out
    left = b"".join(path.read_bytes() for path in home.glob("feedback.sqlite*"))
    assert b"Latin" not in left and b'["p","c"]' in left.replace(b" ", b"")
