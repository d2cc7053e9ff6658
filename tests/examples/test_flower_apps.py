"""The example apps, through `flwr run` on a stock SuperLink."""

from __future__ import annotations

import io
import re
import shutil
import zipfile
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import numpy as np
import pytest
import torch
from checkout import ROOT
from flwr.app import Context, RecordDict
from flwr.cli.build import build_fab_from_disk
from loopback import Loopback
from peft import AutoPeftModelForCausalLM
from random_models import character_tokenizer, save_random_model
from stock_flower import StockFlower, open_flower

from symphony_fl.flower.app_folder import AppFolder

pytestmark = pytest.mark.loopback
publish = import_module("flwr.cli.app_cmd.publish")  # the package has a function of this name
CNN, TRL = ROOT / "examples" / "flower-cnn", ROOT / "examples" / "flower-trl"
CLASSIFIER = ROOT / "examples" / "flower-classifier"


@pytest.fixture
def flower() -> Iterator[StockFlower]:
    with open_flower() as flower:
        flower.start_superlink("--simulation")
        yield flower


def read_bundle(app: Path) -> dict[str, bytes]:
    bundle = zipfile.ZipFile(io.BytesIO(build_fab_from_disk(app)))
    return {name: bundle.read(name) for name in bundle.namelist() if not name.startswith(".info/")}


@pytest.mark.parametrize(
    ("app", "package"),
    [(CNN, "gossip_cnn"), (TRL, "gossip_trl"), (CLASSIFIER, "gossip_classifier")],
    ids=["cnn", "trl", "classifier"],
)
def test_an_example_bundles_its_package_and_no_file_of_the_user(app, package, tmp_path):
    own = {f"{package}/{file.name}" for file in (app / package).glob("*.*")}
    copy = shutil.copytree(app, tmp_path / "app")
    for name in ("rows.jsonl", "notes.md", "prepare.py", f"{package}/rows.jsonl", f"{package}/rows.json"):
        (copy / name).write_text("private")
    assert set(read_bundle(copy)) == own | {"LICENSE", "README.md", "pyproject.toml"}


@pytest.mark.parametrize("app", [CNN, TRL, CLASSIFIER], ids=["cnn", "trl", "classifier"])
def test_examples_pass_the_checks_of_flower_hub(app):
    files = publish._collect_file_paths(app)
    publish._validate_files(files)
    assert {"LICENSE", "README.md", "pyproject.toml"} <= {file.name for file in files}
    assert b"fab-format-version = 1" in read_bundle(app)["pyproject.toml"]


@pytest.mark.slow
def test_cnn_learns_from_compressed_updates(flower: StockFlower, tmp_path: Path) -> None:
    output = flower.run_app(CNN, "--run-config", f'output-dir="{tmp_path}"')
    print(output)

    assert output.count("Received 2 results") == 20
    assert float(re.findall(r"Test accuracy: ([\d.]+)", output)[0]) > 0.9
    state = torch.load(tmp_path / "model.pt", weights_only=True)
    assert state["1.num_batches_tracked"] > 0 and (state["1.running_var"] > 0).all()
    dense = 2 * 10 * sum(tensor.nbytes for tensor in state.values())
    assert int(re.findall(r"sent=(\d+)", output)[0]) < dense / 6


@pytest.mark.slow
def test_trl_saves_an_adapter_that_lowers_the_loss(flower: StockFlower, tmp_path: Path) -> None:
    base, adapter = save_random_model(tmp_path / "base", "llama"), tmp_path / "adapter"

    output = flower.run_app(TRL, "--run-config", f'model="{base}" output-dir="{adapter}" learning-rate=0.01')
    print(output)

    assert output.count("Received 2 results") == 6
    model = AutoPeftModelForCausalLM.from_pretrained(adapter)
    prompt = "Ticket: The total is too high.\nTeam:"
    tokens = character_tokenizer()(prompt + " billing", return_tensors="pt").input_ids
    labels = tokens.clone()
    labels[:, : len(prompt)] = -100
    with model.disable_adapter():
        before = model(tokens, labels=labels).loss
    assert model(tokens, labels=labels).loss < before - 0.05


def test_nodes_without_a_common_label_get_the_pooled_classifier(tmp_path, monkeypatch, capsys):
    monkeypatch.syspath_prepend(CLASSIFIER)
    app = AppFolder(CLASSIFIER)
    data = tmp_path / "rows.csv"
    data.write_text(
        "text,label\n" + "".join(f"{word} {n},{word}\n" for word in ("NA", "late", "sum") for n in range(9))
    )
    encoder = str(save_random_model(tmp_path / "base", "llama"))
    paths = {"data": str(data), "test": str(data), "output": str(tmp_path / "model.npz"), "encoder": encoder}
    config = app.run_config | paths | {"features": 64}
    states = [RecordDict(), RecordDict()]

    def handle(node, message):
        own = {"partition-id": node, "num-partitions": 2}
        return app.load("clientapp")(
            message, Context(1, message.metadata.dst_node_id, own, states[node], config)
        )

    loop = Loopback(handle)
    for node in range(2):
        loop.join(node)
    with loop.working() as grid:
        app.load("serverapp")(grid, Context(1, 0, {}, RecordDict(), config))

    assert "Test accuracy: 1.000" in capsys.readouterr().out
    task = import_module("gossip_classifier.task")
    texts, answers = task.read_columns(data, "text", "label")
    pooled = task.compute_statistics(
        task.compute_features(texts, encoder, 64), answers, ["NA", "late", "sum"]
    )
    for name, expected in pooled.items():
        np.testing.assert_allclose(np.load(config["output"])[name], expected, atol=1e-7)
