"""Threads and memory budgets: their division, their recording, and the rejection of jobs that cannot fit."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
import torch
from device import greeting
from edge_processes import Loopback
from mlflow import MlflowClient
from transformers import AutoConfig, AutoModelForCausalLM

import symphony_fl
from clients.home.home import Home
from clients.service.service import Service
from clients.transport.agent_client import call_agent
from symphony_fl.build import resources as local
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import InsufficientMemoryError, set_local_resources
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.config.resources import Resources, parse_memory, read_resources
from symphony_fl.errors import PublicError
from symphony_fl.launch import resources as launcher
from symphony_fl.launch.resources import allocate_resources, plan_resources, share_machine
from symphony_fl.learning.model.free_memory import count_cores
from symphony_fl.learning.model.memory_budget import plan_memory, set_memory_budget
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.metrics.history import History
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.storage.folders import FolderError
from symphony_fl.toy.tiny import build_tiny

GIB = 2**30


@pytest.fixture(autouse=True)
def restore_process_settings() -> Iterator[None]:
    yield
    set_local_resources(Resources())
    set_memory_budget(None)
    torch.set_num_threads(1)


@pytest.fixture(scope="module")
def wide(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The override that names a random model of hidden size 384."""
    folder = shutil.copytree(build_tiny(), tmp_path_factory.mktemp("wide") / "model")
    AutoModelForCausalLM.from_config(AutoConfig.from_pretrained(folder, hidden_size=384)).save_pretrained(
        folder
    )
    return f"model.name={folder}"


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    hardware = SimpleNamespace(cores=8, free=18 * GIB)
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    monkeypatch.setattr(psutil, "cpu_count", lambda logical=True: hardware.cores)
    for module in (local, launcher):
        monkeypatch.setattr(module, "count_cores", lambda: hardware.cores)
        monkeypatch.setattr(module, "read_free_memory", lambda: hardware.free)
    monkeypatch.setattr(local, "_resolved", {})
    return hardware


def make_recipe(*overrides: str) -> Recipe:
    return check_recipe(load_recipe("smoke", ["agents=2", "limits.at_once=0", *overrides]))


def plan(*overrides: str) -> Resources:
    return plan_resources(make_recipe(*overrides), in_process=False)


def test_sizes_need_a_unit() -> None:
    assert list(map(parse_memory, ["auto", "2.5GB", "800 mb", "2GiB"])) == [0, 25 * 10**8, 8 * 10**8, 2 * GIB]
    for text in ("4", "0GB", "-1GB", "infGB", "much"):
        with pytest.raises(RecipeError, match=r"limits\.memory = .*such as 2\.5GB"):
            make_recipe(f"limits.memory={text}")


def test_limits_do_not_change_the_identity() -> None:
    assert make_recipe("limits.memory=3GB", "limits.threads=2").can_resume(make_recipe())


def test_metadata_matches_the_loaded_model() -> None:
    recipe, metadata = make_recipe("adapter.kind=lora"), read_model_metadata("tiny")
    policy = recipe_policy(recipe)
    assert metadata is not None
    assert metadata.parameters == AutoModelForCausalLM.from_pretrained(build_tiny()).num_parameters()
    assert metadata.estimate_adapter_parameters(recipe.adapter.rank, ["all-linear"]) == policy.layout.size


def test_the_machine_is_divided_among_concurrent_agents(machine: SimpleNamespace, wide: str) -> None:
    assert plan(wide) == Resources(4, 8 * GIB, 2)
    assert plan(wide, "limits.at_once=1") == Resources(8, 16 * GIB, 1)
    assert plan(wide, "agents=20") == Resources(1, 2 * GIB, 8)
    assert plan(wide, "agents=20", "limits.threads=2") == Resources(2, 4 * GIB, 4)
    assert plan(wide, "agents=20", "limits.memory=9GiB") == Resources(4, 9 * GIB, 2)
    with share_machine(2):
        assert plan(wide) == Resources(2, 4 * GIB, 2)
    machine.free += GIB
    assert plan(wide).memory == 8 * GIB


def test_automatic_threads_are_capped(
    machine: SimpleNamespace, wide: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert plan().threads == plan(f"model.name={build_tiny()}").threads == 1
    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    assert plan(wide).threads == 2
    assert plan("limits.threads=3").threads == 3


def test_agents_take_turns_when_memory_is_short(machine: SimpleNamespace) -> None:
    machine.free = GIB
    assert plan().at_once == 1
    with pytest.raises(InsufficientMemoryError, match=r"among 2 agents; lower limits\.at_once"):
        plan("limits.at_once=2")


def test_a_resume_keeps_its_resources_or_warns(machine: SimpleNamespace, wide: str, tmp_path: Path) -> None:
    lines: list[str] = []

    def start() -> Resources:
        return allocate_resources(make_recipe(wide), tmp_path, lines.append, in_process=False)

    first = start()
    machine.cores, machine.free = 32, 100 * GIB
    assert start() == first and "warning" not in "".join(lines)
    machine.cores, machine.free = 2, 5 * GIB
    assert start() == read_resources(tmp_path) == Resources(2, 4 * GIB, 1)
    assert "results may differ" in "".join(lines)
    (tmp_path / "resources.json").write_text('{"threads": -1}')
    with pytest.raises(FolderError, match="delete it"):
        start()


def test_a_job_that_cannot_fit_starts_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "smoke", "limits.memory=100MB", "--run-dir", str(tmp_path / "run")]) == 2
    error = capsys.readouterr().err
    assert "needs about" in error and "limits.memory = 100MB" in error
    assert not (tmp_path / "run").exists()


def test_the_estimate_counts_the_longest_prompt(tmp_path: Path) -> None:
    lengths = []
    for longest in (10, 25):
        file = tmp_path / f"{longest}.jsonl"
        prompts = [*map(str, range(100)), "a" * longest]
        file.write_text("\n".join(json.dumps({"prompt": prompt, "answer": "b"}) for prompt in prompts))
        recipe = make_recipe("tasks.skills=[mine]", f"tasks.rows=[{{name: mine, source: {file}}}]")
        lengths.append(measure_longest_sequence(recipe))
    assert lengths[1] - lengths[0] == 15


def test_the_device_owner_overrides_the_recipe_in_private() -> None:
    recipe = make_recipe("limits.threads=1", "limits.memory=100MB")
    set_local_resources(Resources(2, 3 * GIB, 1), private=True)
    recipe_policy(recipe)
    shape = local.read_model_shape(recipe)
    assert shape is not None
    assert (torch.get_num_threads(), plan_memory(shape).budget) == (2, 3 * GIB)
    assert local.collect_resource_metrics(recipe) == {}


def test_a_recipe_cannot_claim_more_than_the_device_has(machine: SimpleNamespace) -> None:
    set_local_resources(Resources(at_once=1), private=True)
    resources = local.resolve_resources(make_recipe("limits.threads=4096", "limits.memory=9999GB"))
    assert resources.threads == 8 and resources.memory < 32 * GIB


def test_a_device_rejects_the_handshake_without_revealing_its_budget(tmp_path: Path) -> None:
    set_local_resources(Resources(1, 120 * 10**6, 1), private=True)
    service = Service(0, lambda run: Home(tmp_path / run), lasting=True, allowed=Allowed())
    with pytest.raises(InsufficientMemoryError, match=r"0\.12 GB.*--memory-limit") as caught:
        service.answer("hello", greeting(make_recipe()))
    assert "does not fit" in caught.value.public and "12" not in caught.value.public
    assert service.agent is None


@pytest.mark.skipif(count_cores() < 2, reason="needs two CPUs")
@pytest.mark.parametrize("in_process", [pytest.param(True, marks=pytest.mark.integration), False])
@pytest.mark.slow
def test_limits_reach_the_agents_and_are_recorded(tmp_path: Path, wide: str, in_process: bool) -> None:
    folder, uri = tmp_path / "run", f"sqlite:///{tmp_path}/mlflow.db"
    overrides = """limits.threads=2 limits.memory=1GB limits.wait_for_nodes=900 tracking.plots=false tasks.held_out=1
        learner.steps=1 learner.prompts=2 learner.samples=2 tracking.agents=true""".split()
    symphony_fl.run(
        "smoke",
        [wide, f"tracking.uri={uri}", *overrides],
        rounds=1,
        agents=2,
        in_process=in_process,
        folder=folder,
    )
    history, client = History(folder / "history.jsonl"), MlflowClient(uri)
    experiments = [experiment.experiment_id for experiment in client.search_experiments()]
    for agent in range(2):
        (child,) = client.search_runs(experiments, f"tags.agent = '{agent}'")
        for metrics in (history.metrics("train", 1, agent), child.data.metrics):
            assert (metrics["resources/threads"], metrics["resources/memory_budget"]) == (2, 1e9)
            assert metrics["resources/peak_memory"] > 1e7
    served = FinishedRun(folder)
    served.policy(served.agents[0])
    assert torch.get_num_threads() == 2


def test_up_rejects_a_size_without_a_unit(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["up", "--device", str(tmp_path), "--memory-limit", "6"]) == 2
    assert "such as 2.5GB" in capsys.readouterr().err


@pytest.mark.slow
def test_the_flags_of_up_reach_the_agent(tmp_path: Path) -> None:
    network = Loopback(tmp_path)
    try:
        network.start_network()
        device = network.start_device(0, "--threads", "2", "--memory-limit", "120MB")
        with pytest.raises(PublicError, match="does not fit"):
            call_agent(device / "agent.sock", "hello", greeting(make_recipe("limits.memory=2GB")))
    finally:
        network.close()
    log = (device / "logs" / "agent.log").read_text()
    assert "2 threads and up to 0.12 GB" in log and "needs about" in log
