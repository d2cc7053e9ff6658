"""Exports and logged models answer as `eval` does, from any directory."""

import hashlib
import json
import shutil
import subprocess
import sys
from contextlib import chdir

import mlflow
import numpy as np
import pandas as pd
import pytest
from peft import AutoPeftModelForCausalLM
from trained_run import TEST, export_answerer

from symphony_fl.build.components import install_sources
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.data.errors import DataError
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving.modelfile import build_modelfile
from symphony_fl.storage.versions import read_result

TEXTS = [text for text, _ in TEST]


@pytest.fixture(autouse=True)
def remove_skill():
    yield
    SKILLS.pop("intents", None)


@pytest.fixture
def store(trained_run, monkeypatch):
    result = read_result(trained_run.folder)
    previous = mlflow.get_tracking_uri()
    monkeypatch.setenv("MLFLOW_TRACKING_URI", result["mlflow_uri"])
    mlflow.set_tracking_uri(result["mlflow_uri"])
    yield mlflow.MlflowClient(), mlflow.get_run(result["mlflow_run"])
    mlflow.set_tracking_uri(previous)
    mlflow.set_tracking_uri(None)


@pytest.mark.integration
def test_adapter_with_a_local_base_loads_from_any_directory(trained_run, tmp_path, monkeypatch):
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    assert main(["export", "--run", str(trained_run.folder), "--to", str(tmp_path / "out")]) == 0
    with chdir(tmp_path):
        model = AutoPeftModelForCausalLM.from_pretrained(str(tmp_path / "out"))
    assert any("lora_B" in name and weight.any() for name, weight in model.named_parameters())


def test_merged_model_is_plain_and_can_move(trained_run, tmp_path):
    answer = export_answerer(tmp_path / "out", "--run", trained_run.folder, "--ollama")
    assert [answer(text) for text in TEXTS] == trained_run.list_completions()
    moved = shutil.move(tmp_path / "out", tmp_path / "moved")
    assert not [file for file in moved.iterdir() if file.is_dir() or "adapter" in file.name]
    assert "peft" not in (moved / "README.md").read_text()
    assert "repetition_penalty" not in json.loads((moved / "generation_config.json").read_text())
    modelfile = (moved / "Modelfile").read_text()
    assert '{{ "Say: " }}{{ .Content }}{{ "?" }}' in modelfile and '{{ "<eos>a:" }}' in modelfile
    assert 'SYSTEM """Be\nbrief."""\nPARAMETER stop """."""\nPARAMETER stop """<eos>"""\n' in modelfile


def test_modelfile_keeps_a_system_prompt_as_text(trained_run):
    recipe = load_recipe(str(trained_run.folder / "recipe.json"))
    system = '{{ .X }}"""\nFROM other'
    recipe = recipe.model_copy(update={"tasks": recipe.tasks.model_copy(update={"system": system})})
    install_sources(recipe)
    modelfile = build_modelfile(recipe, "", print)
    assert json.dumps(f"s:{system}<eos>u:") in modelfile
    assert "SYSTEM" not in modelfile and "\nFROM" not in modelfile


def test_logged_model_loads_registers_and_has_metrics(trained_run, store):
    client, run = store
    models = [client.get_logged_model(output.model_id) for output in run.outputs.model_outputs]
    logged = next(model for model in models if "-agent-0-" in model.name)
    assert {metric.key: metric.value for metric in logged.metrics}[
        "model/accuracy/mean"
    ] == trained_run.accuracy
    version = mlflow.register_model(f"models:/{logged.model_id}", "intents").version
    model = mlflow.pyfunc.load_model(f"models:/intents/{version}")
    expected = [task["prediction"] for task in trained_run.call("eval")["tasks"]]
    for inputs in (
        TEXTS,
        np.array(TEXTS),
        pd.DataFrame({"text": TEXTS}),
        pd.DataFrame(TEXTS),
        {"text": TEXTS},
    ):
        assert model.predict(inputs) == expected
    assert model.predict(TEXTS[0]) == model.predict({"text": TEXTS[0]}) == expected[:1]
    with pytest.raises(DataError, match="input 1: the input is empty"):
        model.predict(["a", ""])


def test_logged_signature_suits_unity_catalog_and_the_scoring_server(store, tmp_path):
    from mlflow.pyfunc.scoring_server import invocations
    from mlflow.store._unity_catalog.registry.rest_store import UcModelRegistryStore

    uri = f"models:/{store[1].outputs.model_outputs[0].model_id}"
    folder = mlflow.artifacts.download_artifacts(uri, dst_path=str(tmp_path))
    UcModelRegistryStore._validate_model_signature(None, folder)
    model = mlflow.pyfunc.load_model(folder)
    for body in (
        {"inputs": ["play 77"], "params": {"constrain": False}},
        {"dataframe_split": {"columns": ["id", "Text"], "data": [[1, "play 77"]]}},
        {"dataframe_records": [{"messages": [{"role": "user", "content": "Say: play 77?"}]}]},
    ):
        reply = invocations(json.dumps(body), "application/json", model, model.metadata.get_input_schema())
        assert json.loads(reply.response) == {"predictions": ["music"]}
    frame = pd.DataFrame({"text": ["play 77"]})
    mlflow.models.set_signature(folder, mlflow.models.infer_signature(frame, ["music"]))
    assert mlflow.pyfunc.load_model(folder).predict(frame) == ["music"]


@pytest.mark.integration
def test_logged_model_installs_and_answers_without_the_checkout(store, tmp_path):
    uri = f"models:/{store[1].outputs.model_outputs[0].model_id}"
    folder = mlflow.artifacts.download_artifacts(uri, dst_path=str(tmp_path / "model"))
    install = f"-m pip install --no-index --no-deps --no-compile -r requirements.txt --target {tmp_path}/site"
    subprocess.run([sys.executable, *install.split()], cwd=folder, check=True)
    code = (
        "import mlflow, symphony_fl; "
        f"print(symphony_fl.__path__[0], *mlflow.pyfunc.load_model({folder!r}).predict('play 77'))"
    )
    printed = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path / "site", text=True)
    assert printed.split() == [f"{tmp_path}/site/symphony_fl", "music"]


def test_run_logs_datasets_settings_and_system_metrics(trained_run, store):
    _, run = store
    inputs = {one.dataset.name: (one.tags[0].value, one.dataset.digest) for one in run.inputs.dataset_inputs}
    assert inputs["test.csv"] == ("testing", hashlib.sha256(trained_run.test.read_bytes()).hexdigest()[:16])
    assert inputs["train.csv"][0] == "training"
    assert run.data.params["tasks.rows.template"] == "Say: {text}?"
    assert run.data.metrics["system/system_memory_usage_megabytes"] > 0
    assert run.data.tags["task"] == read_result(trained_run.folder)["task"]
