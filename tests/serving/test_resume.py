"""An interrupted `predict` continues its own job, and no other."""

import json
import shutil
import signal
import subprocess
import sys

import pytest
from safetensors.numpy import load_file, save_file
from trained_run import write_rows

import symphony_fl as sf
from symphony_fl.cli.main import main
from symphony_fl.data.errors import DataError
from symphony_fl.data.tables import read_table
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving.predict_file import CHUNK_ROWS, predict_file
from symphony_fl.serving.predict_journal import name_journal
from symphony_fl.serving.predictor import Predictor

ROWS = [(["play 7", "rain 3", ""][n % 3], str(n)) for n in range(CHUNK_ROWS + 9)]
SIGNALLED = """
import signal, sys
from symphony_fl.cli import adapters, main
signal.signal(signal.SIGINT, signal.default_int_handler)
adapters.ProgressLines.update = lambda self, done, total: done >= 3968 and signal.raise_signal(int(sys.argv[1]))
sys.exit(main.main(sys.argv[2:]))
"""


@pytest.fixture
def model(trained_run):
    yield sf.load(trained_run.folder)
    SKILLS.pop("intents", None)


@pytest.fixture
def source(tmp_path):
    return write_rows(tmp_path / "in.csv", ROWS, "text,id")


def interrupt(model, source, output, **options):
    def progress(done, total):
        if done:
            raise KeyboardInterrupt

    lines = []
    with pytest.raises(KeyboardInterrupt):
        predict_file(model, str(source), output, progress=progress, report=lines.append, **options)
    assert lines[-1].startswith(f"{CHUNK_ROWS} rows are saved in {name_journal(output)}")
    return output


@pytest.mark.parametrize("suffix", ["csv", "xlsx", "parquet"])
def test_a_continued_job_equals_an_uninterrupted_one(model, source, tmp_path, suffix):
    whole, output = tmp_path / f"whole.{suffix}", tmp_path / f"out.{suffix}"
    expected = predict_file(model, str(source), whole, max_new_tokens=1)
    output.write_text("old")
    assert interrupt(model, source, output, max_new_tokens=1).read_text() == "old"
    assert predict_file(model, str(source), output, max_new_tokens=1) == expected and expected.replaced
    assert list(read_table(output)) == list(read_table(whole))
    assert set(tmp_path.iterdir()) == {source, whole, output}


@pytest.mark.parametrize("tail", [b"", b"\0\0\n"])
def test_saved_rows_are_reused_and_a_torn_one_is_answered_again(model, source, tmp_path, tail):
    journal = name_journal(output := interrupt(model, source, tmp_path / "out.csv"))
    journal.write_bytes(journal.read_bytes().replace(b'"sky"', b'"saved"')[:-5] + tail)
    predict_file(model, str(source), output, overwrite=True)
    expected = [["music", "saved" if n < CHUNK_ROWS - 1 else "sky", ""][n % 3] for n in range(len(ROWS))]
    assert [row["prediction"] for row in read_table(output)] == expected


def test_another_job_never_continues(model, source, trained_run, tmp_path):
    journal = name_journal(output := interrupt(model, source, tmp_path / "out.csv"))
    saved = journal.read_bytes()
    edited = write_rows(tmp_path / "edited.csv", [("rain 3", "0"), *ROWS[1:]], "text,id")
    for predictor, file, options, part in (
        (model, edited, {}, "input"),
        (sf.load(trained_run.folder, agent=1), source, {}, "model"),
        (model, source, {"constrain": False}, "options"),
        (model, source, {"max_new_tokens": 2}, "options"),
        (model, source, {"column": "id"}, "options"),
    ):
        with pytest.raises(DataError, match=f"differs in its {part};.*--overwrite"):
            predict_file(predictor, str(file), output, **options)
        assert journal.read_bytes() == saved
    assert (
        main(["predict", str(edited), "--run", str(trained_run.folder), "--to", str(output), "--overwrite"])
        == 0
    )
    assert read_table(output)[0]["prediction"] == "sky"


def test_an_adapter_that_changes_during_the_job_is_not_mixed_in(model, source, tmp_path):
    file = shutil.copytree(model._adapter, tmp_path / "adapter") / "adapter_model.safetensors"

    def retrain(done, total):
        if done:
            save_file({name: 0 * array for name, array in load_file(file).items()}, file)

    predict_file(Predictor(model.recipe, file.parent), str(source), tmp_path / "out.csv", progress=retrain)
    predict_file(model, str(source), tmp_path / "whole.csv")
    assert (tmp_path / "out.csv").read_bytes() == (tmp_path / "whole.csv").read_bytes()


@pytest.mark.parametrize("rows", [ROWS[:CHUNK_ROWS], ROWS[::-1]])
def test_an_input_that_changes_during_the_job_is_rejected(model, source, tmp_path, rows):
    with pytest.raises(DataError, match="changed during the job"):
        predict_file(
            model, str(source), tmp_path / "out.csv", report=lambda _: write_rows(source, rows, "text,id")
        )
    assert not (tmp_path / "out.csv").exists()


def test_one_job_writes_an_output_at_a_time(model, source, tmp_path):
    def start_another(done, total):
        with pytest.raises(DataError, match="another process"):
            predict_file(model, str(source), tmp_path / "out.csv", overwrite=True)

    assert predict_file(model, str(source), tmp_path / "out.csv", progress=start_another).rows == len(ROWS)


@pytest.mark.parametrize(
    ("number", "status", "count"),
    [
        pytest.param(signal.SIGKILL, -9, 4200, marks=pytest.mark.integration),
        pytest.param(signal.SIGINT, 130, 200_000, marks=pytest.mark.slow),
    ],
)
def test_a_signalled_command_continues(model, trained_run, tmp_path, capsys, number, status, count):
    source = write_rows(tmp_path / "in.csv", [(ROWS[n % 3][0], n) for n in range(count)], "text,id")
    command = ["predict", str(source), "--run", str(trained_run.folder), "--to", str(tmp_path / "out.jsonl")]
    assert subprocess.run([sys.executable, "-c", SIGNALLED, str(int(number)), *command]).returncode == status
    assert main(command) == 0
    assert f"continuing after 3,968 of {count:,} rows" in capsys.readouterr().err
    rows = map(json.loads, (tmp_path / "out.jsonl").read_text().splitlines())
    assert [(row["id"], row["prediction"]) for row in rows] == [
        (str(n), ["music", "sky", None][n % 3]) for n in range(count)
    ]
    assert {file.name for file in tmp_path.iterdir()} == {"in.csv", "out.jsonl"}
