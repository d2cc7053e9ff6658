"""`symphony predict` and `symphony_fl.load`."""

import csv
import json
import shutil
import subprocess
import sys
import tracemalloc
from datetime import datetime

import numpy as np
import pandas as pd
import pytest
from datasets import Dataset
from openpyxl import Workbook, load_workbook
from pyarrow import parquet
from safetensors.numpy import load_file, save_file
from trained_run import TEST, write_rows

import symphony_fl as sf
from symphony_fl.cli.main import main
from symphony_fl.data.errors import DataError
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving import predict_file as streaming
from symphony_fl.serving.predictor import Prediction, Predictor

TEXTS = [text for text, _ in TEST]


@pytest.fixture(autouse=True)
def remove_skill():
    yield
    SKILLS.pop("intents", None)


@pytest.fixture
def predict(trained_run, tmp_path):
    def call(source, *options, to="out.csv", status=0):
        words = ["predict", source, "--to", tmp_path / to, "--run", trained_run.folder, *options]
        assert main(list(map(str, words))) == status
        return tmp_path / to

    return call


def read_csv(file):
    with file.open(encoding="utf-8-sig", newline="") as stream:
        return list(csv.DictReader(stream))


@pytest.mark.integration
def test_raw_predictions_are_the_completions_of_eval(trained_run, predict):
    rows = read_csv(predict(trained_run.test, "--no-constrain"))
    assert list(rows[0]) == ["text", "intent", "prediction", "confidence"]
    assert [(row["text"], row["intent"]) for row in rows] == TEST
    assert [row["prediction"] for row in rows] == [text.strip() for text in trained_run.list_completions()]


def test_answers_stay_within_the_labels(trained_run):
    model = sf.load(trained_run.folder)
    cut = model.predict(TEXTS[:2], max_new_tokens=1, constrain=False)
    assert [one.answer for one in cut] == ["m", "s"]
    scored, greedy = model.predict(TEXTS[:2], max_new_tokens=1), model.predict(TEXTS[:2])
    assert [one.answer for one in scored] == [one.answer for one in greedy] == ["music", "sky"]
    assert [one.confidence for one in scored] == pytest.approx([one.confidence for one in greedy], rel=1e-3)


def test_python_inputs_agree(trained_run):
    model = sf.load(trained_run.folder)
    expected = [one.answer for one in model.predict(TEXTS, constrain=False)]
    conversations = [[{"role": "user", "content": f"Say: {text}?"}] for text in TEXTS]
    chats = Dataset.from_dict({"messages": conversations}).to_pandas()
    table = {"Text": TEXTS, "label": TEXTS, "class": TEXTS}
    for inputs in (pd.DataFrame(table), Dataset.from_dict(table), pd.Series(TEXTS), conversations, chats):
        assert [one.answer for one in model.predict(inputs, constrain=False)] == expected
    assert model({"text": TEXTS[0]}).answer == model(TEXTS[0]).answer == "music"
    assert (
        model.predict(pd.Series([None, " "], dtype="string"))
        == [Prediction("", None, "the input is empty")] * 2
    )
    assert model.predict([]) == []
    for inputs, message in (
        ("text", "a list of inputs"),
        ([3], "input 0"),
        (["a", {"text": "a"}], "all texts"),
    ):
        with pytest.raises(DataError, match=message):
            model.predict(inputs)


def test_two_predictors_keep_their_adapters(trained_run):
    first, second = (sf.load(trained_run.folder, agent=agent) for agent in range(2))
    before = first(TEXTS[0])
    assert second(TEXTS[0]) != before == first(TEXTS[0])


def test_problem_names_every_cause_of_a_missing_answer(trained_run, tmp_path):
    model = sf.load(trained_run.folder)
    adapter = shutil.copytree(model._adapter, tmp_path / "adapter")
    file = adapter / "adapter_model.safetensors"
    save_file({name: np.full_like(array, 1e30) for name, array in load_file(file).items()}, file)
    overflowing, too_long = Predictor(model.recipe, adapter), "x" * 1100

    assert model(too_long).problem.startswith("the prompt and its answer exceed")
    assert overflowing(TEXTS[0]).problem == "the model's logits are not finite"
    for prediction in overflowing.predict([TEXTS[0], too_long]):
        assert prediction.problem.startswith("the model's logits are not finite, or the prompt and")


def test_bad_rows_keep_their_place_and_text(predict, tmp_path, capsys):
    lines = ["id,text", "1,play 77", "2,", "3,rain,5", f"4,{'x' * 1100}", *["5,rain 31"] * 5]
    (tmp_path / "in.csv").write_text("\n".join(lines))
    rows = read_csv(predict(tmp_path / "in.csv"))
    assert [(row["id"], row["unreadable"], row["prediction"]) for row in rows[:5]] == [
        ("1", "", "music"),
        ("2", "", ""),
        ("", "3,rain,5", ""),
        ("4", "", ""),
        ("5", "", "sky"),
    ]
    printed = capsys.readouterr()
    assert "6 of 9 rows answered" in printed.out
    for part in ("row 3: 'text' is empty", "row 4: more cells", "row 5: the prompt and its answer exceed"):
        assert part in printed.err


def test_empty_rows_and_first_lines_are_kept(predict, tmp_path):
    (tmp_path / "in.csv").write_text('text\n""\nplay 77\n\n""\nrain 31\n')
    assert [row["prediction"] for row in read_csv(predict(tmp_path / "in.csv"))] == ["", "music", "", "sky"]
    (tmp_path / "in.txt").write_text("Question, where\nHello, late\n")
    rows = read_csv(predict(tmp_path / "in.txt", to="lines.csv"))
    assert [row["text"] for row in rows] == ["Question, where", "Hello, late"]


def test_columns_keep_their_order_and_names(predict, tmp_path):
    rows = [{"text": "play 77", "prediction": 1}, {"id": 2**70, "text": "rain 31", "tags": ["a"]}]
    (tmp_path / "in.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    assert list(read_csv(predict(tmp_path / "in.jsonl"))[0])[:3] == ["id", "text", "prediction"]
    written = json.loads(predict(tmp_path / "in.jsonl", to="out.json").read_text())
    assert [row.pop("prediction_2") for row in written] == ["music", "sky"]
    assert all(0 < row.pop("confidence") <= 1 for row in written)
    assert written == rows


def test_parquet_keeps_types(predict, tmp_path):
    frame = pd.DataFrame(
        {"n": [1, 2], "when": pd.to_datetime(["2024-01-02", None]), "text": TEXTS[:2], "raw": [b"\xff", None]}
    )
    frame.to_parquet(tmp_path / "in.parquet")
    written = parquet.read_table(predict(tmp_path / "in.parquet", to="out.parquet"))
    assert written.select(range(4)).to_pylist() == parquet.read_table(tmp_path / "in.parquet").to_pylist()
    assert read_csv(predict(tmp_path / "in.parquet"))[0]["raw"] == "ff"
    (tmp_path / "mixed.jsonl").write_text('{"text": "a", "n": 1, "o": {}}\n{"text": "b", "n": "two"}\n')
    mixed = parquet.read_table(predict(tmp_path / "mixed.jsonl", to="mixed.parquet")).to_pydict()
    assert (mixed["n"], mixed["o"]) == (["1", "two"], ["{}", None])


def test_cells_stay_text_in_a_spreadsheet(predict, tmp_path):
    cells = ["=1+1", "+44 20", "-2+3", "@SUM(A1)", "-1.5", "007", "#N/A", "a;=1"]
    source = write_rows(tmp_path / "in.csv", [("play 77", cell) for cell in cells], "text,=head")
    escaped = [row["'=head"] for row in read_csv(predict(source))]
    assert escaped == [f"'{cell}" for cell in cells[:4]] + cells[4:]
    column = load_workbook(predict(source, to="out.xlsx")).active["B"]
    assert [(cell.value, cell.data_type) for cell in column] == [(text, "s") for text in ("=head", *cells)]


@pytest.mark.parametrize(
    ("name", "content", "options"),
    [
        ("in.txt", "play 77\n\nrain 31\n", []),
        ("in.txt", "text\nplay 77\nrain 31\n", []),
        ("in.json", '["play 77", "rain 31"]', []),
        ("in.csv", "id;Sentence\n1;play 77\n2;rain 31\n", []),
        ("in.csv", "text,body\nrain 31,play 77\nplay 77,rain 31\n", ["--prompt", "body"]),
    ],
)
def test_input_column_is_found(predict, tmp_path, name, content, options):
    (tmp_path / name).write_text(content)
    rows = json.loads(predict(tmp_path / name, *options, to="out.json").read_text())
    assert [row["prediction"] for row in rows] == ["music", "sky"]


@pytest.mark.parametrize(
    ("content", "to", "message"),
    [
        ("play 77\nrain 31\n", "out.csv", "--prompt, or add a header row"),
        ("text\n", "out.csv", "only a header"),
        ("text\na\n", "out.pdf", "unsupported file type"),
        ("text\na\n", "in.csv", "is the input"),
        ("text\na\n", "old.csv", "--overwrite"),
        (f"text\na\n{'b' * 40_000}\n", "out.xlsx", "row 3: 'text' exceeds"),
    ],
    ids=lambda value: value[:12],
)
def test_rejected_commands_change_no_file(predict, tmp_path, capsys, content, to, message):
    (tmp_path / "in.csv").write_text(content)
    (tmp_path / "old.csv").write_text("old")
    predict(tmp_path / "in.csv", to=to, status=2)
    assert message in capsys.readouterr().err
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {
        "in.csv": content,
        "old.csv": "old",
    }


def test_numbers_are_unchanged_and_formulas_inert(predict, tmp_path):
    numbers = [
        "-12,50",
        "-1,200.00",
        "－１２．５",
        "-5%",
        "+15550100",
        "-1 200,50 €",
        "-$5",
        "-1'200",
        "-",
        "1e5",
        "9" * 20,
    ]
    formulas = ["-1+1", "-A1", "-$A$1", "-E1", "+1,SUM(A1)", "-5%*2", "-1;=2", "-1\n=2", "=1", "- late", "@a"]
    source = write_rows(tmp_path / "in.csv", [("play 77", cell) for cell in numbers + formulas], "text,cell")
    assert [row["cell"] for row in read_csv(predict(source))] == numbers + [f"'{cell}" for cell in formulas]


@pytest.mark.parametrize(
    ("name", "read", "to", "written"),
    [
        ("in.csv", ";", "out.csv", ";"),
        ("in.csv", "|", "out.csv", "|"),
        ("in.csv", ";", "out.tsv", "\t"),
        ("in.tsv", "\t", "out.csv", ","),
    ],
)
def test_csv_keeps_its_delimiter(predict, tmp_path, name, read, to, written):
    (tmp_path / name).write_text("amount;text\n-12,50;play 77\n3,20;rain 31\n1;2;3\n".replace(";", read))
    lines = predict(tmp_path / name, to=to).read_text("utf-8-sig").splitlines()
    _, first, _, last = csv.reader(lines, delimiter=written)
    assert first[:4] == ["-12,50", "play 77", "", "music"] and last[2] == read.join("123")


def test_a_workbook_keeps_its_values(predict, tmp_path, capsys):
    book = Workbook()
    values = ["play 77", 7311234, datetime(2025, 3, 4), -12.5, True, "=D2*2", "#N/A", None]
    for row in (["text", "zip", "date", "amount", "paid", "twice", "lookup", "blank"], values, [], values):
        book.active.append(row)
    book.active["B2"].number_format = book.active["H2"].number_format = r"00000\-0000"
    book.save(source := tmp_path / "in.xlsx")
    sheet = load_workbook(predict(source, to="out.xlsx")).active
    assert [list(row[:9]) for row in sheet.values][1:] == [[*values, "music"]] * 2
    assert (sheet["B2"].number_format, sheet["F2"].data_type) == (r"00000\-0000", "s")
    assert "in.xlsx, cell F2 and 3 more: an error or a formula" in capsys.readouterr().err
    texts = ["00731-1234", "2025-03-04", "-12.5", "true", "'=D2*2", "#N/A", ""]
    assert list(read_csv(predict(source))[0].values())[1:8] == texts
    assert read_csv(predict(source, "--prompt", "lookup", to="errors.csv"))[0]["prediction"] == ""
    assert parquet.read_table(predict(source, to="out.parquet"))["lookup"].to_pylist() == ["#N/A"] * 2


@pytest.mark.integration
def test_a_huge_cell_is_skipped_in_bounded_memory(trained_run, tmp_path):
    source = write_rows(tmp_path / "in.csv", [("word " * 3 * 2**20, "sky"), TEST[0]])
    limited = [
        "sh",
        "-c",
        'ulimit -d 2097152 && OMP_NUM_THREADS=1 exec "$@"',
        "sh",
        sys.executable,
        "-m",
        "symphony_fl.cli",
    ]
    command = ["predict", source, "--run", trained_run.folder, "--to", tmp_path / "out.jsonl"]
    done = subprocess.run([*limited, *command], capture_output=True, text=True)
    assert "row 2: the prompt and its answer exceed" in done.stderr and "1 of 2 rows answered" in done.stdout
    assert {file.name for file in tmp_path.iterdir()} == {"in.csv", "out.jsonl"}


def test_rows_are_not_accumulated(trained_run, tmp_path):
    model, peaks = sf.load(trained_run.folder), []
    for count in (1, 300, 1500):
        source = write_rows(tmp_path / "in.csv", [("", f"{n} " * 1000) for n in range(count)], "text,note")
        tracemalloc.start()
        assert streaming.predict_file(model, str(source), tmp_path / "out.csv").rows == count
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
    assert peaks[2] - peaks[1] < source.stat().st_size / 4


def test_eval_lists_errors_and_label_scores(trained_run, tmp_path, capsys):
    rows = [("play 77", "music"), ("rain 31", "music"), ("rain 31", "sky"), ("rain 31", "sky")]
    result = trained_run.call("eval", write_rows(tmp_path / "new.csv", rows))
    printed = capsys.readouterr()
    assert "row 3: 'rain 31'\n    gold 'music', got 'sky'" in printed.out and "play 77" not in printed.out
    assert f"run {trained_run.folder}" in printed.err
    assert result["labels"]["music"] == {"rows": 2, "precision": 1, "recall": 0.5, "f1": pytest.approx(2 / 3)}
    assert result["labels"]["sky"]["precision"] == pytest.approx(2 / 3)
    assert result["interval"] == pytest.approx([0.301, 0.954], abs=1e-3)
    assert [task["row"] for task in result["tasks"]] == [2, 3, 4, 5]


def test_report_opens_with_the_result(trained_run, tmp_path):
    assert main(["report", "--run", str(trained_run.folder), "--out", str(tmp_path / "page.html")]) == 0
    page = (tmp_path / "page.html").read_text()
    order = [page.index(f'id="{name}"') for name in ("change", "curves", "errors", "completions", "figures")]
    assert order == sorted(order)
    assert f"<strong>{trained_run.accuracy:.3f}</strong>" in page and "Confusion matrix of 4" in page
    assert "<td>row 5</td><td>Q&lt;eos&gt;Z</td>" in page
