"""A run hands over its better adapter, on the base model that it was trained on, and nothing else."""

import json
import shutil

import numpy as np
import pytest
from empty_store import empty_store
from in_this_process import run_here
from safetensors.numpy import load_file, save_file
from trained_run import TEST, save_model, write_rows
from transformers import AutoModelForCausalLM

import symphony_fl as sf
from clients.agents.earlier_runs import load_earlier_adapter
from clients.agents.evaluation import evaluation
from clients.home.founding import found
from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.model.adapters import release_models
from symphony_fl.learning.saved_adapter import WEIGHTS, load_adapter
from symphony_fl.learning.skills import SKILLS
from symphony_fl.reports.tables import summary_table
from symphony_fl.serving.confidence import read_curve
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.storage.folders import FolderError
from symphony_fl.training.continuation import read_start

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def remove_skill():
    yield
    SKILLS.pop("intents", None)


@pytest.fixture(scope="module")
def worse(trained_run, tmp_path_factory):
    """The result of a run without validation that continues a good adapter on swapped labels."""
    folder = tmp_path_factory.mktemp("worse")
    values = json.loads((trained_run.folder.parent / "mine.yaml").read_text())
    rows = [(f"{verb} {n}", label) for n in range(20) for verb, label in (("play", "sky"), ("rain", "music"))]
    values["tasks"]["rows"][0]["source"] = str(write_rows(folder / "swapped.csv", rows))
    (folder / "mine.yaml").write_text(json.dumps(values))
    start = trained_run.folder / "agents/0000/adapter"
    overrides = ["agents=1", f"adapter.start={start}", f"tracking.uri={empty_store(folder)}"]
    return run_here(str(folder / "mine.yaml"), overrides, folder / "run")


def is_same_adapter(one, other):
    tensors, others = load_file(one / WEIGHTS), load_file(other / WEIGHTS)
    return all(np.array_equal(tensor, others[name]) for name, tensor in tensors.items())


def test_teaching_that_harms_the_other_requests_keeps_the_start(trained_run, worse, tmp_path):
    feedback = ["feedback=lessons", "feedback.source=run", f"feedback.source.path={trained_run.folder}"]
    result = run_here(f"{worse['folder']}/recipe.json", [*feedback, "feedback.replay=0"], tmp_path / "run")
    assert result["accuracy_after"] < result["accuracy_before"]
    assert is_same_adapter(tmp_path / "run/agents/0000/adapter", trained_run.folder / "agents/0000/adapter")


def test_a_run_that_got_worse_hands_over_its_start(trained_run, worse, tmp_path, caplog):
    run, start = worse["folder"], trained_run.folder / "agents/0000/adapter"
    assert worse["accuracy_after"] < worse["accuracy_before"], "the result describes the last adapter"
    assert "the initial adapter of agent 0" in summary_table(worse)

    assert [one.answer for one in sf.load(run).predict([text for text, _ in TEST[:2]])] == ["music", "sky"]
    assert "its initial adapter is used" in caplog.text
    assert FinishedRun(tmp_path / run).agents[0].skills == {"intents": worse["accuracy_before"]}

    caplog.clear()
    assert is_same_adapter(read_start(run).folder / "agents/0000/adapter", start)
    assert "its initial adapter is used" in caplog.text

    shutil.copytree(run, tmp_path / "unfinished", ignore=shutil.ignore_patterns("result.json"))
    for index, source in enumerate((run, tmp_path / "unfinished")):
        for flags in ([], ["--last"]):
            to = tmp_path / f"{index}-{len(flags)}"
            assert main(["export", "--run", str(source), "--to", str(to), *flags]) == 0
            assert is_same_adapter(to, start) == (not flags)


def test_the_choice_follows_each_evaluation(worse, tmp_path):
    run = FinishedRun(tmp_path / worse["folder"])
    policy, home = run.policy(run.agents[0]), tmp_path / "homes/earlier"
    good, bad = policy.get().copy(), load_adapter(run.agents[0].home / "last-adapter", policy.layout)
    home.mkdir(parents=True)
    shutil.copy(run.agents[0].home / "founding.json", home)
    curves = []
    for round, (adapter, exported) in enumerate(
        [(good, good), (good * 1.001,) * 2, (bad, good), (good,) * 2]
    ):
        policy.set(adapter)
        evaluation(policy, run.recipe, 0, round, home)
        np.testing.assert_array_equal(load_adapter(home / "adapter", policy.layout), exported)
        np.testing.assert_array_equal(policy.get(), adapter)
        assert (home / "last-adapter").exists() == (adapter is bad)
        curves.append(read_curve(home).tolist())
    assert curves[2] == curves[0]


def test_a_device_continues_from_the_start_of_a_run_that_got_worse(worse, tmp_path):
    run = FinishedRun(tmp_path / worse["folder"])
    policy, home = run.policy(run.agents[0]), tmp_path / "homes/earlier"
    shutil.copytree(run.agents[0].home, home, ignore=shutil.ignore_patterns("founding.json"))
    recipe = load_recipe(str(run.folder / "recipe.json"), ["agents=2", "strategy=gossip"])
    found(home, "earlier", recipe.to_json(), has_state=False)
    recipe = recipe.model_copy(update={"adapter": recipe.adapter.model_copy(update={"start": "run:earlier"})})
    np.testing.assert_array_equal(load_earlier_adapter(tmp_path, recipe, policy.layout), policy.get())


@pytest.fixture
def own_run(trained_run, tmp_path):
    """A run on the model in `tmp_path / "base"`, which has two shards."""
    base = save_model(tmp_path / "base")
    model = AutoModelForCausalLM.from_pretrained(base)
    model.save_pretrained(
        tmp_path / "shards", max_shard_size=(base / "model.safetensors").stat().st_size * 2 // 3
    )
    (base / "model.safetensors").unlink()
    shutil.copytree(tmp_path / "shards", base, dirs_exist_ok=True)
    overrides = ["agents=1", "learner.steps=1", f"model.name={base}", f"tracking.uri={empty_store(tmp_path)}"]
    values = json.loads((trained_run.folder.parent / "mine.yaml").read_text())
    values["tasks"]["rows"][0]["source"] = str(write_rows(tmp_path / "rows.csv", [("play", "music")] * 8))
    (tmp_path / "mine.yaml").write_text(json.dumps(values | {"description": f"{base} on rows"}))
    run_here(str(tmp_path / "mine.yaml"), overrides, tmp_path / "run")
    return tmp_path / "run"


def test_an_export_holds_only_the_models_files(own_run, tmp_path):
    names = {file.name for file in (tmp_path / "base").iterdir()}
    (tmp_path / "base/.git").mkdir()
    for name in (".env", ".git/config", "payments.csv", "notes.txt", "keys.json", "other.safetensors"):
        (tmp_path / "base" / name).write_text("private")
    (own_run / "agents/0000/adapter/notes.txt").write_text("private")
    assert main(["export", "--run", str(own_run), "--to", str(tmp_path / "out")]) == 0
    assert {file.name for file in (tmp_path / "out/base").iterdir()} == names
    assert not (tmp_path / "out/notes.txt").exists()
    assert str(tmp_path) not in (tmp_path / "out/README.md").read_text()


def test_a_changed_base_model_is_rejected(own_run, tmp_path, capsys):
    shard = min((tmp_path / "base").glob("*.safetensors"))
    save_file({name: -tensor for name, tensor in load_file(shard).items()}, shard, {"format": "pt"})
    release_models()
    export = ["export", "--to", str(tmp_path / "out")]
    for command in (["eval"], export, [*export, "--merge"]):
        assert main([*command, "--run", str(own_run)]) == 2
        assert "its weights have changed" in capsys.readouterr().err and not (tmp_path / "out").exists()
    with pytest.raises(FolderError, match="its weights have changed"):
        sf.load(own_run)("play")
    continued = load_recipe(str(own_run / "recipe.json"), [f"adapter.start={own_run}"])
    with pytest.raises(FolderError, match="its weights have changed"):
        recipe_start(continued, recipe_policy(continued))
    with pytest.raises(Exception, match="its weights have changed"):
        run_here(str(own_run / "recipe.json"), ["rounds=2"], own_run)

    (own_run / "agents/0000/adapter/base_model.json").unlink()  # earlier releases wrote none
    assert main(["eval", "--run", str(own_run)]) == 0
