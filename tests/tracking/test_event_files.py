"""The same spool fills TensorBoard's files and offline runs of Weights & Biases: instead of MLflow, or as a copy."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest
from empty_store import empty_store

from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.environment import format_install_command
from symphony_fl.tracking.tracker import Tracker

RECIPE = load_recipe("smoke", ["agents=2"])
needs_tensorboard = pytest.mark.skipif(not find_spec("tensorboard"), reason="pip install '.[tensorboard]'")
needs_wandb = pytest.mark.skipif(not find_spec("wandb"), reason="pip install '.[wandb]'")


def tracked(uri: str, folder: Path) -> Path:
    """A run that was killed after its first round and gone on with."""
    folder.mkdir()
    first = Tracker(uri, RECIPE, folder.name, folder)
    first.agent(1, 1, {"reward/local": 0.25})
    first.run(1, {"accuracy/mean": 0.5})
    first.finish("KILLED")
    second = Tracker(uri, RECIPE, folder.name, folder)
    second.run(2, {"accuracy/mean": 0.75})
    second.finish("FINISHED")
    assert second.pending == 0
    return folder


def tensorboard_points(folder: Path, name: str) -> list[tuple[int, float]]:
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    read = EventAccumulator(str(folder))
    read.Reload()
    return [(point.step, point.value) for point in read.Scalars(name)]


def wandb_records(file: Path) -> Iterator[Any]:
    """As LevelDB's log has them: blocks of 32 KiB, in them pieces after a checksum, their length and their kind."""
    from wandb.proto.wandb_internal_pb2 import Record

    data, place, record = file.read_bytes(), 7, b""
    while place + 7 <= len(data):
        left = 32768 - place % 32768
        if left < 7:
            place += left
            continue
        length, kind = struct.unpack_from("<HB", data, place + 4)
        record += data[place + 7 : place + 7 + length]
        place += 7 + length
        if kind in (1, 4):  # whole, or its last piece
            yield Record.FromString(record)
            record = b""


@needs_tensorboard
def test_tensorboard_reads_a_run_and_its_agents(tmp_path: Path) -> None:
    tracked(f"tensorboard:{tmp_path / 'logs'}", tmp_path / "run")
    assert tensorboard_points(tmp_path / "logs" / "run", "accuracy/mean") == [(1, 0.5), (2, 0.75)]
    assert tensorboard_points(tmp_path / "logs" / "run" / "agent-1", "reward/local") == [(1, 0.25)]


@needs_tensorboard
def test_a_run_that_is_in_mlflow_can_be_copied_to_tensorboard(tmp_path: Path) -> None:
    run = tracked(empty_store(tmp_path), tmp_path / "run")
    for _ in range(2):  # the second time nothing is left to do
        assert main(["replay", str(run), "--uri", f"tensorboard:{tmp_path / 'logs'}"]) == 0
    assert tensorboard_points(tmp_path / "logs" / "run", "accuracy/mean") == [(1, 0.5), (2, 0.75)]
    assert main(["replay", str(run)]) == 0, "MLflow's own count is as it was"


@needs_wandb
def test_weights_and_biases_gets_offline_runs_under_one_id(tmp_path: Path) -> None:
    tracked(f"wandb:{tmp_path / 'logs'}", tmp_path / "run")
    found, ids = [], set()
    for file in sorted((tmp_path / "logs" / "wandb").glob("offline-run-*/*.wandb")):
        for record in wandb_records(file):
            if record.HasField("run"):
                ids.add(record.run.run_id)
            items = {item.key or "/".join(item.nested_key): item.value_json for item in record.history.item}
            found += [
                (key, float(items["round"]), float(value))
                for key, value in items.items()
                if key in ("accuracy/mean", "agent-1/reward/local")
            ]
    assert len(ids) == 1
    assert sorted(found) == [
        ("accuracy/mean", 1, 0.5),
        ("accuracy/mean", 2, 0.75),
        ("agent-1/reward/local", 1, 0.25),
    ]


@pytest.mark.parametrize(
    ("uri", "said"),
    [
        ("tensorboard:logs", "must name an absolute folder"),
        ("wandb:/logs", f"needs wandb: {format_install_command('wandb')}"),
        ("localhost:5000", "must be a URL such as http://HOST:PORT"),
        ("sqlite:///mlflow.db", "or use an absolute path, as in sqlite:////"),
    ],
)
def test_an_invalid_store_is_rejected_before_anything_starts(
    uri: str, said: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("symphony_fl.storage.event_files.importlib.util.find_spec", lambda name: None)
    assert main(["run", "smoke", f"tracking.uri={uri}"]) == 2
    assert said in capsys.readouterr().err
