"""Feedback in the layouts that datasets are published in. All rows are model-written."""

from __future__ import annotations

import gzip
import json
import os
import re
import threading
from pathlib import Path

import pytest

from symphony_fl.cli.main import main
from symphony_fl.identity.key_file import open_key_file
from symphony_fl.learning.feedback.contents import Demonstration, Document, FeedbackError, Preference, Reward
from symphony_fl.learning.feedback.records import Provenance
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.feedback.transfer import Layout, export_file, import_file


def chat(*texts: str) -> list[dict[str, str]]:
    return [{"role": ("user", "assistant")[turn % 2], "content": text} for turn, text in enumerate(texts)]


def reply(text: str) -> list[dict[str, str]]:
    return [{"role": "assistant", "content": text}]


def transcript(*texts: str) -> str:
    return "".join(f"\n\n{('Human', 'Assistant')[turn % 2]}: {text}" for turn, text in enumerate(texts))


ROW = {"prompt": "Sum?", "chosen": "3", "rejected": "9"}
PAIR = Preference("Sum?", "3", "9")
TURNS = ("Hi", "Hello", "Sum?")
LONG_PAIR = Preference(json.dumps(chat(*TURNS)), "3", "9")
TASK = {
    "id": 7,
    "data": {"prompt": "Sum?", "answer1": "9", "answer2": "3", "topic": "sums"},
    "annotations": [{"result": [{"type": "pairwise", "value": {"selected": "right"}}]}],
}
ANSWERED = {"prompt": "Sum?", "completion": "3"}
LAYOUTS = {
    "conversational": ({"prompt": chat("Sum?"), "chosen": reply("3"), "rejected": reply("9")}, PAIR, []),
    "implicit": ({"chosen": chat("Sum?", "3"), "rejected": chat("Sum?", "9")}, PAIR, []),
    "implicit turns": ({"chosen": chat(*TURNS, "3"), "rejected": chat(*TURNS, "9")}, LONG_PAIR, []),
    "implicit text": (
        {"chosen": "The sky is blue.", "rejected": "The sky is black."},
        Preference("The sky is", " blue.", " black."),
        [],
    ),
    "ultrafeedback": (
        {"prompt": "Sum?", "chosen": chat("Sum?", "3"), "rejected": chat("Sum?", "9"), "score_chosen": 8.0},
        PAIR,
        ["score_chosen"],
    ),
    "other prompt": (
        {"prompt": "Product?", "chosen": chat("Sum?", "3"), "rejected": chat("Sum?", "9")},
        PAIR,
        ["prompt"],
    ),
    "hh": ({"chosen": transcript("Sum?", "3"), "rejected": transcript("Sum?", "9")}, PAIR, []),
    "hh turns": ({"chosen": transcript(*TURNS, "3"), "rejected": transcript(*TURNS, "9")}, LONG_PAIR, []),
    "hh runaway reply": (
        {"chosen": transcript("Sum?", "3"), "rejected": transcript("Sum?", "9", "No", "Yes")},
        Preference("Sum?", "3", "9\n\nHuman: No\n\nAssistant: Yes"),
        [],
    ),
    "sharegpt": (
        {
            "conversations": [{"from": "human", "value": "Sum?"}],
            "chosen": {"from": "gpt", "value": "3"},
            "rejected": {"from": "gpt", "value": "9"},
        },
        PAIR,
        [],
    ),
    "orca": (
        {"system": "Be brief.", "question": "Sum?", "chosen": 3, "rejected": 9.0},
        Preference(json.dumps([{"role": "system", "content": "Be brief."}, *chat("Sum?")]), "3", "9"),
        [],
    ),
    "own kind column": (ROW | {"kind": "maths", "notes": [{"by": "x"}]}, PAIR, ["kind", "notes"]),
    "expert": (
        {"query": "Sum?", "response_A": "9", "response_B": "3", "preferred": "b", "id": 0},
        PAIR,
        ["id"],
    ),
    "label studio": (TASK, PAIR, ["id", "data.topic"]),
    "messages": ({"messages": chat("Sum?", "3")}, Demonstration("Sum?", "3"), []),
    "rated messages": ({"messages": chat("Sum?", "3"), "label": False}, Reward("Sum?", "3", 0.0), []),
    "alpaca": ({"instruction": "Add.", "input": "1 2", "output": "3"}, Demonstration("Add.\n\n1 2", "3"), []),
    "integer label": (ANSWERED | {"label": 1}, Reward("Sum?", "3", 1.0), []),
    "zero score": (ANSWERED | {"score": 0.0}, Reward("Sum?", "3", 0.0), []),
    "labelled text": ({"text": "Rude.", "label": False}, Document("", "Rude."), ["label"]),
}


@pytest.fixture
def store(tmp_path: Path) -> FeedbackStore:
    return FeedbackStore(tmp_path / FILE)


def write(file: Path, content: object) -> Path:
    text = content if isinstance(content, str | bytes) else json.dumps(content)
    file.write_bytes(text.encode() if isinstance(text, str) else text)
    return file


def list_contents(store: FeedbackStore) -> list[object]:
    return [record.content for record in store]


@pytest.mark.parametrize("name", LAYOUTS)
def test_a_layout_gives_one_record_and_names_ignored_columns(name, store, tmp_path) -> None:
    row, content, ignored = LAYOUTS[name]
    counts = import_file(store, write(tmp_path / "a.jsonl", row), Provenance())
    assert list_contents(store) == [content] and list(counts.ignored) == ignored
    assert len(counts.list_warnings()) == bool(ignored)
    for again in (row, [row]):
        counts = import_file(store, write(tmp_path / "a.json", again), Provenance())
        assert (counts.read, counts.new) == (1, 0)


@pytest.mark.parametrize(
    ("name", "content", "expected"),
    [
        ("a.jsonl.gz", gzip.compress(json.dumps(ROW).encode(), mtime=0), PAIR),
        ("a.csv", "prompt,chosen,rejected\nSum?,3,9\n", PAIR),
        ("a.csv", "Export\n\nPrompt;Chosen;Rejected\r\nSum?;3;9\r\n".encode("utf-16"), PAIR),
        ("a.csv", f'chosen,rejected\n"{chat("Sum?", "3")}","{chat("Sum?", "9")}"\n', PAIR),
        ("a.csv", "prompt,completion,label\nSum?,3,FALSE\n", Reward("Sum?", "3", 0.0)),
        ("a.csv", "prompt;completion;score\nSum?;3;-0,25\n", Reward("Sum?", "3", -0.25)),
        ("a.csv", "prompt;completion;score\nSum?;3;1.250,5\n", Reward("Sum?", "3", 1250.5)),
        ("a.csv", 'prompt,completion,score\nSum?,3,"1,250.5"\n', Reward("Sum?", "3", 1250.5)),
        ("a.csv", "prompt,completion,score\nSum?,3,０．５\n", Reward("Sum?", "3", 0.5)),
    ],
)
def test_file_formats(name, content, expected, store, tmp_path) -> None:
    import_file(store, write(tmp_path / name, content), Provenance())
    assert list_contents(store) == [expected]


def test_a_folder_of_parquet_shards(store, tmp_path) -> None:
    import pyarrow
    from pyarrow import parquet

    folder = tmp_path / "dataset"
    folder.mkdir()
    rows = [LAYOUTS["implicit"][0], {"chosen": chat("Sum?"), "rejected": None}]
    parquet.write_table(pyarrow.Table.from_pylist(rows), folder / "test-00000-of-00001.parquet")
    counts = import_file(store, folder, Provenance(), skip_bad=True, layout=Layout(split="test"))
    assert list_contents(store) == [PAIR] and "test-00000-of-00001.parquet, row 2: chosen" in counts.first_bad


def test_a_completion_whose_rating_may_be_ignored_is_not_stored_as_ideal(store, tmp_path) -> None:
    file = write(tmp_path / "a.csv", "id,prompt,response,helpfulness\n1,Sum?,3,0\n")
    with pytest.raises(FeedbackError, match="row 2: helpfulness = .*--column reward=helpfulness"):
        import_file(store, file, Provenance())
    assert not list_contents(store)
    import_file(store, file, Provenance(), layout=Layout(columns={"reward": ""}))
    assert list_contents(store) == [Demonstration("Sum?", "3")]


def test_a_pipe_is_read_whole(store, tmp_path) -> None:
    os.mkfifo(tmp_path / "pipe")
    writer = threading.Thread(target=write, args=(tmp_path / "pipe", ROW), daemon=True)
    writer.start()
    import_file(store, tmp_path / "pipe", Provenance())
    assert list_contents(store) == [PAIR]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("prompt,completion,score\nSum?,3,\n", "row 2: score: has no value"),
        ("prompt;completion;score\nSum?;3;1,234\n", "row 2: score = '1,234': must be a number, such as 0.5"),
        ("prompt,completion,label\nSum?,3,4\n", "row 2: label = '4': .* --column reward=label"),
        ("prompt,chosen,rejected\nSum?,3\n", "row 2: rejected: has no value; fill it in"),
        (
            "Frage,chosen,rejected\nSum?,It is 3,It is 9\n",
            "row 2: prompt: missing; .* prompt=NAME .* 'Frage'",
        ),
        ("a,b\n1,2\n", "row 2: found no feedback in the columns 'a', 'b'"),
        ("messages\n[{'role': 'user'\n", "row 2: .* starts a list of messages but is not valid JSON"),
        ({"chosen": chat("A?", "3"), "rejected": chat("B?", "9")}, "row 1: .* the same messages before"),
        ({"chosen": transcript("A?", "3"), "rejected": transcript("B?", "9")}, "row 1: .* the same turns"),
        ({"messages": chat("Sum?")}, "row 1: messages: must end with an assistant message"),
        (ROW | {"prompt": chat("Sum?", "It is")}, "row 1: prompt: .* must not end with an assistant message"),
    ],
)
def test_errors_name_file_row_and_fix(content, message, store, tmp_path) -> None:
    file = write(tmp_path / ("a.csv" if isinstance(content, str) else "a.jsonl"), content)
    with pytest.raises(FeedbackError, match=f"{file.name}, {message}"):
        import_file(store, file, Provenance())


def test_the_command_rejects_an_unknown_rating_and_reads_it_on_request(tmp_path, capsys) -> None:
    open_key_file(tmp_path / "key")
    file = write(tmp_path / "a.csv", "prompt,response,helpfulness\nSum?,9,0\n")
    command = ["feedback", "import", str(tmp_path), str(file)]
    assert main([*command, "--column", "reward=helpfulness"]) == 0
    assert list_contents(FeedbackStore(tmp_path / FILE)) == [Reward("Sum?", "9", 0.0)]
    assert not capsys.readouterr().err
    assert main(command) == 2
    assert re.search(r"row 2: helpfulness = .* --column reward=helpfulness", capsys.readouterr().err)


def test_a_conversation_is_exported_as_redacted_messages(store, tmp_path) -> None:
    row = {
        "prompt": chat("Mail\nann@example.org", "Yes", "Sum?"),
        "chosen": reply("3"),
        "rejected": reply("9"),
    }
    import_file(store, write(tmp_path / "a.jsonl", row), Provenance(consent=True))
    export_file(store, tmp_path / "out.jsonl", "trl")
    assert json.loads((tmp_path / "out.jsonl").read_text()) == row | {
        "prompt": chat("Mail\n[removed]", "Yes", "Sum?")
    }
