"""Feedback files and the store: formats, invalid rows, interrupted imports and consent."""

from __future__ import annotations

import itertools
import json
import re
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.learning.feedback.contents import (
    Annotation,
    Content,
    Demonstration,
    Document,
    FeedbackError,
    Preference,
    Ranking,
    RecordError,
    Reward,
    Scheme,
    Template,
)
from symphony_fl.learning.feedback.formats import WRITERS, read, write
from symphony_fl.learning.feedback.records import Provenance, Record, signed
from symphony_fl.learning.feedback.store import FeedbackFileError, FeedbackStore
from symphony_fl.learning.feedback.transfer import export_file, import_file
from symphony_fl.learning.skills.base import is_reserved

SAID = Provenance(role="expert", domain="medicine", consent=True)
TEXT = st.text(st.characters(codec="utf-8"), min_size=1, max_size=8)
CONTENTS = st.one_of(
    st.builds(Reward, TEXT, TEXT, st.floats(-9, 9)),
    st.tuples(TEXT, TEXT, TEXT, TEXT).filter(lambda t: t[1] != t[2]).map(lambda t: Preference(*t)),
    st.builds(Ranking, TEXT, st.lists(TEXT, min_size=2, max_size=4, unique=True).map(tuple)),
    st.builds(Annotation, TEXT, TEXT, st.lists(TEXT, max_size=2).map(tuple), st.booleans()),
    st.builds(Demonstration, TEXT, TEXT),
    st.builds(Document, TEXT, TEXT),
    st.builds(Scheme, TEXT, st.integers(1, 9), TEXT),
    st.builds(Template, TEXT, st.integers(1, 9), TEXT, st.lists(TEXT, max_size=2).map(tuple)),
)
PAIR = {"prompt": "q", "chosen": "good", "rejected": "bad"}


@pytest.fixture
def store(tmp_path: Path) -> FeedbackStore:
    return FeedbackStore(tmp_path / "feedback.sqlite")


def lines(path: Path, *values: object) -> Path:
    path.write_text(
        "".join(f"{value if isinstance(value, str) else json.dumps(value)}\n" for value in values)
    )
    return path


@given(st.lists(CONTENTS, max_size=5))
def test_every_record_comes_back_from_json_and_from_the_store(contents: list[Content]) -> None:
    records = [Record(content, SAID) for content in contents]
    assert [read(json.loads(json.dumps(write(record))), Provenance())[0] for record in records] == records
    store = FeedbackStore(Path(":memory:"))
    assert store.add(records) == len({record.digest for record in records}) == len(store)
    assert {record.digest: record for record in records} == {record.digest: record for record in store}


def test_a_signature_survives_json() -> None:
    record = signed(Reward("q", "a", 0.1), bytes(32), role="judge", time=5)
    assert read(json.loads(json.dumps(write(record))), Provenance()) == [record]
    with pytest.raises(RecordError, match="did not sign"):
        read(write(record) | {"reward": 0.2}, Provenance())


@pytest.mark.parametrize(
    ("values", "content"),
    [
        (PAIR, Preference("q", "good", "bad")),
        ({"prompt": "q", "completion": "a", "label": True, "extra": 1}, Reward("q", "a", 1.0)),
        ({"prompt": "q", "completion": "a"}, Demonstration("q", "a")),
        ({"text": "Insulin lowers blood sugar."}, Document("", "Insulin lowers blood sugar.")),
        (
            {"query": "q", "response_A": "x", "response_B": "y", "preferred": "B", "rationale": "better"},
            Preference("q", "y", "x", "better"),
        ),
        (
            {
                "id": 1,
                "data": {"prompt": "q", "answer1": "x", "answer2": "y"},
                "annotations": [{"result": [{"type": "pairwise", "value": {"selected": "right"}}]}],
            },
            Preference("q", "y", "x"),
        ),
    ],
)
def test_third_party_formats_are_read(values: dict[str, Any], content: Content) -> None:
    assert read(values, SAID) == [Record(content, SAID)]


@given(CONTENTS.filter(lambda c: isinstance(c, Preference | Ranking) and c.prompt.strip()))
def test_comparisons_survive_every_format(content: Preference | Ranking) -> None:
    texts = content.completions if isinstance(content, Ranking) else (content.chosen, content.rejected)
    for form, writer in WRITERS.items():
        back = [read(value, SAID)[0].content for value in writer(content)]
        assert [(pair.chosen, pair.rejected) for pair in back] == list(itertools.pairwise(texts)), form


@pytest.mark.parametrize(
    ("bad", "said"),
    [
        ("{", "not readable as JSON"),
        (PAIR | {"prompt": "\r"}, "prompt = '': must be text, and not empty"),
        ("[1, 2]", "must be a JSON object, got list"),
        ({"prompt": "q", "chosen": "a"}, "rejected: missing"),
        (
            {"query": "q", "response_A": "x", "response_B": "y", "preferred": "C"},
            "preferred = 'C': must be 'A' or 'B'",
        ),
        ({"kind": "preference", "version": 9, **PAIR}, "version = 9: must be 1"),
        ({"kind": "preference", "version": 1, "rationale": "", "hops": 1, **PAIR}, "'hops': unknown"),
        ({"prompt": ["q"], "completion": "a"}, "prompt = .*: must be text"),
        ("[" * 5000, "not readable as JSON"),
    ],
)
def test_a_bad_line_is_named_and_can_be_skipped(
    store: FeedbackStore, tmp_path: Path, bad: object, said: str
) -> None:
    file = lines(tmp_path / "in.jsonl", PAIR, "", bad, PAIR | {"prompt": "r"})
    with pytest.raises(FeedbackError, match=f"in.jsonl, row 3: ({said})"):
        import_file(store, file, SAID)
    counts = import_file(store, file, SAID, skip_bad=True)
    assert (counts.read, counts.bad, len(store)) == (2, 1, 2)
    assert "row 3" in counts.first_bad


def test_export_requires_consent_and_redacts_addresses(store: FeedbackStore, tmp_path: Path) -> None:
    agreed = signed(
        Preference("q", "ask ann@example.org", "b", "Ann knows"),
        bytes(32),
        role="expert",
        time=1,
        consent=True,
    )
    same = Record(Preference("r", "write to a@b.org", "write to c@d.org"), SAID)
    store.add([agreed, same, Record(Preference("secret", "a", "b"))])
    out = tmp_path / "out.jsonl"
    assert export_file(store, out, "symphony", [re.compile("Ann")]) == (1, 1, 1)
    (record,) = read(json.loads(out.read_text()), Provenance())
    assert record.content == Preference("q", "ask [removed]", "b", "[removed] knows")
    assert not record.signature and out.stat().st_mode & 0o077 == 0


def test_draws_are_random_complete_and_exclude_held_out_records(store: FeedbackStore) -> None:
    records = [Record(Reward(f"q{i}", "a", 1.0)) for i in range(60)] + [
        Record(Demonstration(f"q{i}", "a")) for i in range(30)
    ]
    store.add(records)
    kinds = ["reward", "demonstration", "ranking"]
    held = {record for record in records if is_reserved(record.content.prompt)}
    drawn = store.draw(kinds, 1000, np.random.default_rng(0))
    assert set(drawn) == set(records) - held and len(drawn) == len(records) - len(held)
    assert set(store.draw(kinds, 1000, np.random.default_rng(0), held_out=True)) == held
    some = [frozenset(store.draw(kinds, 9, np.random.default_rng(seed))) for seed in range(20)]
    assert {len(one) for one in some} == {9} and len(set(some)) > 15
    assert store.draw(["ranking"], 9, np.random.default_rng(0)) == []


def test_a_foreign_file_is_rejected(tmp_path: Path) -> None:
    sqlite3.connect(tmp_path / "other").execute("CREATE TABLE t (x)").connection.close()
    (tmp_path / "text").write_text(
        "no database, but long enough to be taken for the header of one, or so" * 9
    )
    for name, said in (("other", "format 0"), ("text", "cannot be opened")):
        with pytest.raises(FeedbackFileError, match=said):
            FeedbackStore(tmp_path / name)


@pytest.mark.integration
def test_an_import_that_was_killed_is_finished_by_the_next(tmp_path: Path) -> None:
    """Killed while it writes; what is there then is whole batches, and the next import doubles none of them."""
    file = lines(tmp_path / "in.jsonl", *(PAIR | {"prompt": f"q{i}"} for i in range(30_000)))
    path = tmp_path / "feedback.sqlite"
    code = (
        "import sys; from pathlib import Path; from symphony_fl.learning.feedback import store, transfer\n"
        "from symphony_fl.learning.feedback.records import Provenance\n"
        "held, add = store.FeedbackStore(Path(sys.argv[2])), store.FeedbackStore.add\n"
        "store.FeedbackStore.add = lambda self, rows: (add(self, rows), print('batch', flush=True))[0]\n"
        "transfer.import_file(held, Path(sys.argv[1]), Provenance())"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code, str(file), str(path)], stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None and process.stdout.readline() == b"batch\n"
        process.send_signal(signal.SIGKILL)
    held = FeedbackStore(path)
    before = len(held)
    assert 0 < before < 30_000 and before % 5_000 == 0
    counts = import_file(held, file, Provenance())
    assert (counts.read, counts.new, len(held)) == (30_000, 30_000 - before, 30_000)


def test_an_unwritable_store_raises(store: FeedbackStore) -> None:
    """SQLite's page limit simulates a full disk."""
    store.add([Record(Demonstration("q", "a"))])
    store._database.execute("PRAGMA max_page_count = 1")
    with pytest.raises(
        FeedbackFileError, match=r"feedback.sqlite: cannot be written \(database or disk is full\)"
    ):
        store.add([Record(Demonstration(f"q{number}", "a" * 5000)) for number in range(9)])
    assert len(store) == 1
