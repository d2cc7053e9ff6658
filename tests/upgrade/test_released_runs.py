"""Runs and agent state of earlier releases open, export and resume; those of later releases are rejected."""

import json
import shutil
import signal
import subprocess
import sys

import numpy as np
import pytest
from in_this_process import run_here
from released_jobs import INPUTS, record_answers
from safetensors.numpy import load_file

import symphony_fl as sf
from clients.home.founding import HomeError
from clients.home.home import Home
from clients.home.homes import Homes
from clients.home.pins import PinsError
from symphony_fl.build.components import install_sources
from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.identity.key_file import KeyFileError, open_key_file
from symphony_fl.learning.privacy.budget import read_budget
from symphony_fl.metrics.history import History
from symphony_fl.storage.best_adapter import read_best_adapter
from symphony_fl.storage.verdicts import read_verdicts
from symphony_fl.storage.versions import STATE_VERSION, VERSIONS, FormatError, read_result, read_state_version
from symphony_fl.tracking.destination import resolve_destination
from symphony_fl.tracking.spool import Spool

RELEASES = ["0.1", "0.2", "b85a6fcd", "0.3", "0.4", "0.5"]
JOBS_OF_0_3 = [("0.3", name) for name in ("rows", "reward", "database")]
JOBS_OF_0_4 = [("0.4", name) for name in INPUTS if name not in ("requests", "sheets")]
JOBS_OF_0_5 = [("0.5", name) for name in INPUTS]
INTEGRATION = pytest.mark.integration
# Converts a home as an agent's first commit does, and is killed before the nth rename.
KILLED_MIGRATION = """
import itertools, os, signal, sys
from pathlib import Path
from clients.home.home import Home

renames = itertools.count()

def kill(event, arguments):
    if event == "os.rename" and str(arguments[0]).endswith(".new") and next(renames) == int(sys.argv[2]):
        os.kill(os.getpid(), signal.SIGKILL)

sys.addaudithook(kill)
home = Home(Path(sys.argv[1]))
with home.locked():
    home.key()
    home.commit(home.open()[0])
"""


@pytest.fixture(autouse=True)
def skip_plots(monkeypatch):
    monkeypatch.setattr("symphony_fl.reports.plots.plot_run", lambda *arguments: [])


@pytest.fixture
def unpack_inputs(unpack, monkeypatch):
    """Return a function that extracts a release's data and models into a new home directory.

    It takes the upgrade step for tools, unless told otherwise.
    """
    from symphony_fl.learning.model import adapters, base_model, text_model

    def extract(release, declares=True):
        inputs = unpack(release, "inputs")
        if declares and (tools := inputs / "tools.py").exists():
            tools.write_text(f'READ_ONLY = ["look"]\n{tools.read_text()}')
        monkeypatch.setenv("HOME", str(inputs.parent))
        # Cached models have the same names, but the paths of another test's home.
        monkeypatch.setattr(adapters, "_policies", {})
        monkeypatch.setattr(base_model, "_bases", {})
        text_model.load_text_model.cache_clear()
        return inputs

    return extract


def read_files(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def read_adapter(folder):
    tensors = load_file(folder / "adapter_model.safetensors")
    return np.concatenate([tensors[name].ravel() for name in sorted(tensors)])


def check_resumed(run, finished):
    """Compare a resumed run with the one that the old release finished from the same state."""
    result, expected = read_result(run), read_result(finished)
    assert (result["status"], result["rounds"]) == ("completed", 3)
    # A resumed trainer is sent its last rollouts again.
    assert set(result["refused"]) <= ({"too_stale"} if result["strategy"] == "centralized" else set())
    assert result["accuracy_before"] == expected["accuracy_before"]
    ours, theirs = (History(folder / "history.jsonl") for folder in (run, finished))
    assert ours.mean("evaluate", "merged") == theirs.mean("evaluate", "merged")
    assert read_state_version(run / "agents/0000/state.safetensors") == STATE_VERSION
    resumed, reference = (read_adapter(folder / "agents/0000/adapter") for folder in (run, finished))
    np.testing.assert_allclose(resumed, reference, atol=1e-5)


@pytest.mark.parametrize(
    ("release", "name"),
    [
        ("0.2", "default"),
        ("b85a6fcd", "default"),
        ("b85a6fcd", "tree"),
        ("0.3", "default"),
        ("0.4", "default"),
        ("0.5", "default"),
        ("0.1", "selfplay"),
        *(pytest.param("0.1", name, marks=INTEGRATION) for name in ("clip", "choco", "async", "centralized")),
    ],
)
def test_an_interrupted_run_resumes(unpack, release, name):
    run = unpack(release, f"interrupted/{name}")
    run_here(str(run / "recipe.json"), [], run)
    check_resumed(run, unpack(release, f"finished/{name}"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("release", "name"),
    [("b85a6fcd", "rows"), *JOBS_OF_0_3, ("0.4", "tools"), ("0.5", "sheets")],
)
def test_a_train_run_resumes_evaluates_and_exports(unpack, unpack_inputs, tmp_path, release, name):
    unpack_inputs(release)
    run, finished = unpack(release, f"interrupted/{name}"), unpack(release, f"finished/{name}")
    assert load_recipe(str(run / "recipe.yaml")).digest == read_result(finished)["recipe_digest"]
    run_here(str(run / "recipe.json"), [], run)
    check_resumed(run, finished)
    assert main(["eval", "--run", str(finished), "--json", str(tmp_path / "eval.json")]) == 0
    assert (
        json.loads((tmp_path / "eval.json").read_text())["score"] == read_result(finished)["accuracy_after"]
    )
    assert main(["export", "--run", str(finished), "--to", str(tmp_path / "export")]) == 0
    if release == "b85a6fcd":
        assert read_verdicts(finished / "agents/0000")


@pytest.mark.integration
@pytest.mark.parametrize(
    ("release", "name", "removed"),
    [("0.4", "database", '"grammar":"composed"'), ("0.5", "requests", '"reply_kl"')],
)
def test_a_run_with_a_removed_setting_resumes_under_its_pin(
    unpack, unpack_inputs, tmp_path, release, name, removed
):
    unpack_inputs(release)
    run, finished = unpack(release, f"interrupted/{name}"), unpack(release, f"finished/{name}")
    assert removed in (run / "recipe.json").read_text()
    pin = read_result(finished)["recipe_digest"]
    dids = {index: agent["did"] for index, agent in json.loads((run / "agents.json").read_text()).items()}
    (run / "agents/0000/peers.json").write_text(json.dumps({"agents": dids, "recipe": pin}))

    result = run_here(str(run / "recipe.json"), [], run)

    assert (result["status"], result["rounds"], result["refused"]) == ("completed", 3, {})
    assert main(["eval", "--run", str(finished)]) == 0
    assert main(["export", "--run", str(finished), "--to", str(tmp_path / "export")]) == 0


@pytest.mark.parametrize("release", ["b85a6fcd", "0.3", "0.4", "0.5"])
def test_a_saved_recipe_file_keeps_the_defaults_that_it_omitted(unpack, release):
    files = sorted(unpack(release, "finished").glob("*/recipe.yaml"))
    assert files
    for file in files:
        assert load_recipe(str(file)) == load_recipe(str(file.with_suffix(".json"))), file.parent.name


@pytest.mark.integration
def test_both_cohorts_of_a_run_resume(unpack, unpack_inputs):
    unpack_inputs("0.4")
    run = unpack("0.4", "interrupted/cohorts")
    finished = unpack("0.4", "finished/cohorts")
    run_here(str(run / "recipe.json"), [], run)
    check_resumed(run, finished)
    resumed, reference = (Home(folder / "agents/0001").load().adapter for folder in (run, finished))
    np.testing.assert_allclose(resumed, reference, atol=1e-5)


@pytest.mark.integration
def test_a_private_run_resumes_within_its_stored_budget(unpack, unpack_inputs, monkeypatch):
    """No seed repeats its noise, so the spending is compared instead of the adapter."""
    unpack_inputs("0.4")
    monkeypatch.setenv("SYMPHONY_CACHE", str(unpack("0.4", "cache")))
    run = unpack("0.4", "interrupted/private")
    finished = unpack("0.4", "finished/private")
    assert load_recipe(str(run / "recipe.yaml")).digest == read_result(finished)["recipe_digest"]
    before = read_budget(run / "agents/0000")
    assert [entry.steps for entry in before.runs["private"]] == [2]

    result = run_here(str(run / "recipe.json"), [], run)

    assert (result["status"], result["rounds"], result["refused"]) == ("completed", 3, {})
    assert before.compute_total() < result["privacy"]["epsilon"] <= 8
    for agent in ("agents/0000", "agents/0001"):
        assert read_budget(run / agent).runs == read_budget(finished / agent).runs


@pytest.mark.integration
def test_a_private_run_rebuilds_its_warm_start_up_to_rounding(unpack, unpack_inputs, tmp_path, monkeypatch):
    unpack_inputs("0.4")
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path / "empty"))
    recipe = load_recipe(str(unpack("0.4", "interrupted/private") / "recipe.json"))
    install_sources(recipe, 0)
    start, _ = recipe_start(recipe, recipe_policy(recipe))
    (released,) = unpack("0.4", "cache").glob("models/*/adapter.npy")
    np.testing.assert_allclose(start, np.load(released), atol=1e-5)


def test_a_private_run_opens_and_exports_unchanged(unpack, unpack_inputs, tmp_path):
    unpack_inputs("0.4")
    run = unpack("0.4", "finished/private")
    before = read_files(run)
    assert main(["status", "--run", str(run)]) == 0
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    np.testing.assert_array_equal(
        read_adapter(tmp_path / "export"), read_adapter(run / "agents/0000/adapter")
    )
    assert read_files(run) == before


@pytest.mark.parametrize(("release", "name"), [*JOBS_OF_0_3, *JOBS_OF_0_4, *JOBS_OF_0_5])
def test_a_train_run_keeps_its_prompts_and_answers(unpack, unpack_inputs, release, name):
    inputs = unpack_inputs(release)
    run = unpack(release, f"finished/{name}")
    recorded = json.loads((inputs / f"{name}-answers.json").read_text())
    assert list(recorded["prompts"]) == INPUTS[name] and all(recorded["answers"])
    assert record_answers(run) == recorded


def test_a_run_opens_before_its_tools_are_declared(unpack, unpack_inputs, capsys):
    unpack_inputs("0.5", declares=False)
    run = unpack("0.5", "finished/tools")
    assert sf.load(run)("Say more.").calls == [{"name": "look", "arguments": {"place": "desk"}}]
    assert main(["eval", "--run", str(run)]) == 2
    assert "READ_ONLY" in capsys.readouterr().err


def test_a_privacy_record_keeps_its_plan_and_steps(unpack):
    run = unpack("0.5", "finished/private")
    assert json.loads((run / "agents/0000/privacy.json").read_text())["version"] == 2
    assert 0 < read_budget(run / "agents/0000").compute_total() <= 8


def test_a_run_keeps_its_tracking_destination(unpack):
    run = unpack("0.5", "destination")
    (run / "recipe.json").touch()
    assert resolve_destination(folder=run) == ("http://127.0.0.1:1", "team")


@pytest.mark.parametrize("name", ["rows", "reward"])
def test_a_validated_run_keeps_its_best_adapter(unpack, name):
    run = unpack("0.3", f"finished/{name}")
    best = read_best_adapter(run / "agents/0000")
    np.testing.assert_array_equal(np.sort(best.adapter), np.sort(read_adapter(run / "agents/0000/adapter")))


@pytest.mark.integration
def test_a_run_resumes_after_a_kill_at_every_step_of_its_migration(unpack):
    run = unpack("0.1", "interrupted/default")
    agents = json.loads((run / "agents.json").read_text())
    for step, home in enumerate(sorted(run.glob("agents/*"))):  # identity record, key, state and its copy
        child = subprocess.run([sys.executable, "-c", KILLED_MIGRATION, home, str(step)], check=False)
        assert child.returncode == -signal.SIGKILL
        assert Home(home).load().round == 2
    run_here(str(run / "recipe.json"), [], run)
    check_resumed(run, unpack("0.1", "finished/default"))
    for number, agent in json.loads((run / "agents.json").read_text()).items():
        assert agent["did"] == agents[number]["did"]


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("state", ["finished", "interrupted"])
def test_a_run_opens_and_exports_unchanged(unpack, tmp_path, release, state):
    run = unpack(release, f"{state}/default")
    before = read_files(run)
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    exported = read_adapter(tmp_path / "export")
    np.testing.assert_array_equal(np.sort(exported), np.sort(Home(run / "agents/0000").load().adapter))
    assert (tmp_path / "export/base/config.json").is_file()
    assert main(["diff", str(run), str(run)]) == 0
    assert main(["status", "--run", str(run)]) == 0
    if state == "finished":
        assert main(["timing", str(run)]) == 0
    assert read_files(run) == before


@pytest.mark.integration
@pytest.mark.parametrize(("release", "flags"), [("0.1", []), ("0.2", ["--in-process"])])
def test_a_finished_run_reports_and_extends(unpack, release, flags):
    run = unpack(release, "finished/default")
    assert main(["report", "--run", str(run)]) == 0
    assert "<svg" in (run / "report.html").read_text()
    assert main(["resume", str(run), "rounds=4", *flags]) == 0
    result = read_result(run)
    assert (result["status"], result["rounds"], result["refused"]) == ("completed", 4, {})


def test_an_interrupted_fedavg_run_exports(unpack, tmp_path):
    run = unpack("0.1", "interrupted/fedavg")
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    assert "after round 2 of 3" in (tmp_path / "export/README.md").read_text()


def test_a_device_keeps_its_key_and_pinned_recipe(unpack, tmp_path):
    run, device = unpack("0.1", "finished/default"), tmp_path / "device"
    device.mkdir(mode=0o700)
    shutil.copytree(run / "agents/0000", device / "homes/default")
    (device / "homes/default/key").rename(device / "key")
    dids = {number: agent["did"] for number, agent in json.loads((run / "agents.json").read_text()).items()}
    (device / "peers.json").write_text(
        json.dumps({"agents": dids, "recipe": read_result(run)["recipe_digest"]})
    )
    recipe, home = load_recipe(str(run / "recipe.json")), Homes(device).home_of("default")
    for _ in range(2):
        home.check(recipe)
        home.found("default", recipe.to_json())
    assert open_key_file(device / "key").did == dids["0"]
    with pytest.raises(PinsError):  # claiming the old identity is not enough
        home.check(recipe.model_copy(update={"seed": 1}))


def test_a_corrupt_old_state_is_restored_from_its_copy(unpack):
    home = Home(unpack("0.1", "interrupted/default") / "agents/0000")
    file = home.folder / "state.safetensors"
    original = file.read_bytes()
    file.write_bytes(original[:-1] + bytes([original[-1] ^ 1]))
    state, damage = home.open()
    assert state.round == 2 and "corrupt" in damage and file.read_bytes() == original


@pytest.mark.parametrize("name", [*VERSIONS, "state.safetensors"])
def test_newer_data_is_rejected_untouched(unpack, tmp_path, capsys, monkeypatch, name):
    run = unpack("0.2", "finished/default")
    home = Home(run / "agents/0000")
    if name == "state.safetensors":
        state = home.load()
        with monkeypatch.context() as patch:
            patch.setattr("clients.home.state_file.FORMAT", "symphony-home-99")
            home.commit(state)
    else:
        ((run if (run / name).exists() else home.folder) / name).write_text('{"version": 99}\n')
    before = read_files(run)
    for command in (
        ["resume"],
        ["report", "--run"],
        ["timing"],
        ["diff", str(run)],
        ["export", "--to", str(tmp_path / "out"), "--run"],
    ):
        assert main([*command, str(run)]) == 2, command
        assert f"{name}: has version 99" in capsys.readouterr().err
    readers = {
        "history.jsonl": lambda: History(run / name, write=True),
        "tracking.json": lambda: Spool(run),
        "result.json": lambda: read_result(run),
        "peers.json": home.pins,
        "identity.json": home.key,
        "founding.json": home.founding,
        "state.safetensors": home.open,
    }
    assert read_files(run) == before
    if name in readers:
        with pytest.raises((FormatError, HomeError, PinsError, KeyFileError), match=r"version 99|home-99"):
            readers[name]()
