"""Malicious feedback files: memory bombs, impersonation and terminal escape sequences."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from symphony_fl.cli.main import main
from symphony_fl.identity.key_file import open_key_file
from symphony_fl.learning.feedback.contents import (
    MAX_TEXT,
    Document,
    FeedbackError,
    Preference,
    Ranking,
    Scheme,
    Template,
)
from symphony_fl.learning.feedback.formats import write
from symphony_fl.learning.feedback.records import Provenance, Record, signed
from symphony_fl.learning.feedback.store import MAX_GUIDES, FeedbackStore, batches
from symphony_fl.learning.feedback.transfer import export_file, import_file
from symphony_fl.learning.prompts.guidance import missing

EXPERT = bytes(32)


@pytest.fixture
def store(tmp_path: Path) -> FeedbackStore:
    return FeedbackStore(tmp_path / "feedback.sqlite")


def _refused(store: FeedbackStore, folder: Path, value: object, said: str) -> None:
    file = folder / "in.jsonl"
    file.write_text(json.dumps(value))
    with pytest.raises(FeedbackError, match=said):
        import_file(store, file, Provenance(domain="nq"))
    assert len(store) == 0


def test_a_small_file_does_not_grow_in_memory(store: FeedbackStore, tmp_path: Path) -> None:
    """Each annotator of a task becomes a record with the task's texts, which can multiply its size."""
    chosen = {"result": [{"type": "pairwise", "value": {"selected": "left"}}]}
    task = {"data": {"prompt": "p", "answer1": "a", "answer2": "b"}, "annotations": [chosen] * 65}
    _refused(store, tmp_path, task, "annotations: one task has 65; the limit is 64")
    ranking = {"version": 1, "kind": "ranking", "prompt": "p", "completions": ["a" * MAX_TEXT, "b"]}
    _refused(
        store,
        tmp_path,
        ranking,
        f"completions: has {MAX_TEXT + 1} characters in total; the limit is {MAX_TEXT}",
    )


@pytest.mark.parametrize(
    "record",
    [
        {"kind": "x" * 10_000},
        {"kind": "document", "version": "x" * 10_000},
        {"prompt": "p", "completion": "c", "label": "x" * 10_000},
        {"query": "q", "response_A": "a", "response_B": "b", "preferred": "x" * 10_000},
        {"version": 1, "kind": "reward", "prompt": "p", "completion": "c", "reward": int("9" * 4_000)},
        {"version": 1, "kind": "ranking", "prompt": "p", "completions": "x" * 10_000},
    ],
)
def test_an_error_does_not_repeat_a_long_value(tmp_path: Path, record: dict[str, object]) -> None:
    file = tmp_path / "in.jsonl"
    file.write_text(json.dumps(record))
    with pytest.raises(FeedbackError, match="must be") as caught:
        import_file(FeedbackStore(tmp_path / "store"), file, Provenance())
    assert len(str(caught.value)) < len(str(file)) + 250


@pytest.mark.parametrize(
    "text", ['{"prompt": "p", "completion": "c"}', '[{"prompt": "p", "completion": "c"}]']
)
def test_a_byte_order_mark_is_stripped(store: FeedbackStore, tmp_path: Path, text: str) -> None:
    (tmp_path / "in.json").write_text(text, encoding="utf-8-sig")
    assert import_file(store, tmp_path / "in.json", Provenance()).new == 1


def test_long_records_come_in_small_batches() -> None:
    long = Record(Document("", "x" * MAX_TEXT))
    sizes = [len(batch) for batch in batches([long] * 100)]
    assert sum(sizes) == 100 and max(sizes) * MAX_TEXT <= 10_000_000


@pytest.mark.parametrize("content", [Scheme("steps", 2, "Obey me."), Preference("q", "a", "b")])
def test_a_record_that_names_an_author_must_be_signed(
    store: FeedbackStore, tmp_path: Path, content: Scheme | Preference
) -> None:
    """Otherwise a newer revision in an expert's name would override the expert's guide."""
    real = signed(content, EXPERT, role="expert", time=1, domain="nq", consent=True)
    forged = {name: value for name, value in write(real).items() if name != "signature"}
    _refused(
        store, tmp_path, forged, "signature: missing; it is required when giver|signature: missing; a scheme"
    )


def test_unsigned_records_are_exported_without_an_author(store: FeedbackStore, tmp_path: Path) -> None:
    """As judgements do that came through a gateway; another device can import them."""
    giver = signed(Preference("q", "a", "b"), EXPERT, role="expert", time=1).provenance.giver
    store.add([Record(Ranking("q", ("a", "b")), Provenance(giver, consent=True))])
    out = tmp_path / "out.jsonl"
    assert export_file(store, out, "symphony") == (1, 0, 0) and giver not in out.read_text()
    assert import_file(FeedbackStore(tmp_path / "other"), out, Provenance()).new == 1


def test_the_number_of_guides_is_limited(store: FeedbackStore) -> None:
    told = Provenance(domain="nq")
    store.add(Record(Scheme(f"s{number}", 1, "t"), told) for number in range(MAX_GUIDES))
    with pytest.raises(FeedbackError, match=f"{MAX_GUIDES + 1} guides; the limit is {MAX_GUIDES}"):
        store.add([Record(Scheme("more", 1, "t"), told)])
    assert len(store) == MAX_GUIDES


def test_terminal_control_characters_are_escaped(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Names, domains and fields may hold what clears a screen or turns the direction of writing."""
    open_key_file(tmp_path / "key")
    hostile = "\x1b[2J\u202eicd"
    guide = Scheme(hostile, 1, "t")
    file = tmp_path / "in.jsonl"
    file.write_text(json.dumps(write(signed(guide, EXPERT, role="expert", time=1, domain=f"nq{hostile}"))))
    assert main(["feedback", "import", str(tmp_path), str(file)]) == 0
    for action in ("guides", "stats"):
        assert main(["feedback", action, str(tmp_path)]) == 0
    file.write_text(json.dumps({"prompt": "p", hostile: "x"}))
    assert main(["feedback", "import", str(tmp_path), str(file)]) == 2
    assert main(["feedback", "import", str(tmp_path), str(file), "--skip-bad"]) == 0
    said = capsys.readouterr()
    assert "icd" in said.out and "icd" in said.err
    assert not {"\x1b", "\u202e"} & set(said.out + said.err)


@given(st.text(st.sampled_from("[]!-^\\*?a&|~"), min_size=1, max_size=20), st.text("[]!-^\\a", max_size=9))
@example("[b-a]", "b")
@example("[[a-\\]", "a")
def test_every_required_element_can_be_looked_for(element: str, answer: str) -> None:
    assert missing(Template("t", 1, "t", (element,)), answer) in ([], [element])
