"""Flower's run config selects the recipe, and the federation bounds its agent count."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from flwr.app import Context, Message, RecordDict
from flwr.common.config import fuse_dicts, parse_config_args
from loopback import Loopback

from clients.client_app import app
from clients.protocol.flower_config import split_values
from strategies import node_count
from strategies.roster import RosterError
from strategies.run_config import KEYS, resolve_recipe
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe

APP = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["tool"]["flwr"]["app"]


@pytest.fixture(autouse=True)
def shorten_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_count, "POLL_SECONDS", 0.0)


def resolve(arguments: str = "", nodes: int = 2, node_config: dict | None = None) -> Recipe:
    """Resolve `--run-config` arguments in a simulation, or in a deployment if `node_config` is given."""

    def handle(agent: int, message: Message) -> Message:
        return app(message, Context(1, agent, node_config, RecordDict(), {}))

    loop = Loopback(handle)
    for node in range(nodes):
        loop.join(node)
    config = fuse_dicts(APP["config"], parse_config_args([arguments] if arguments else None))
    with loop.working() as grid:
        return resolve_recipe(config, grid, on_devices=node_config is not None)


@pytest.mark.parametrize(("nodes", "agents"), [(2, 2), (4, 4), (6, 4)])
def test_the_default_recipe_fits_the_simulation(nodes: int, agents: int) -> None:
    assert resolve(nodes=nodes) == load_recipe("default", [f"agents={agents}"])


def test_the_bundled_app_declares_every_key() -> None:
    assert set(APP["config"]) == set(KEYS)


def test_keys_set_recipe_options() -> None:
    recipe = resolve(
        'num-server-rounds=7 agents=5 topology="full" density=0.1 learning-rate=1e-5 seed=3 '
        'overrides="learner.steps=2"',
        nodes=5,
    )
    assert (recipe.rounds, recipe.agents, recipe.topology.name, recipe.density) == (7, 5, "full", 0.1)
    assert (recipe.learner.learning_rate, recipe.seed, recipe.learner.steps) == (1e-5, 3, 2)
    assert resolve('recipe="smoke" model="smollm2"').model.name == "smollm2"


def test_a_stored_recipe_never_changes(tmp_path: Path) -> None:
    stored, path = load_recipe("smoke", ["seed=5"]), tmp_path / "recipe.json"
    path.write_text(stored.to_json())
    assert resolve(f'recipe="{path}"', nodes=3) == stored
    assert resolve(f'recipe="{path}"', nodes=0, node_config={}) == stored
    assert resolve(f'recipe="{path}" seed=0', nodes=3).seed == 0
    with pytest.raises(RecipeError, match="num-supernodes=3"):
        resolve(f'recipe="{path}"')


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("agents=4", "agents = 4: .* only 2; pass --federation-config num-supernodes=4"),
        ('overrides="agents=5 agents_per_node=2"', "only 4; .*num-supernodes=3"),
        ('topology="full" overrides="topology=ring"', "overrides also sets topology"),
        ("num-server-rounds=0", "rounds = 0"),
        ('recipe="fedavg" density=0.1', "has no option 'density'"),
        ('data="/rows.csv"', "also set model"),
        ('data="rows.csv" model="smollm2"', "absolute path"),
        ('data="/rows.csv" model="smollm2" tools="/a.py,b.py"', "tools = 'b.py': must be an absolute path"),
        ('reward="/rewards.py:score"', "reward: also set data"),
        ('data="/rows.csv" recipe="smoke"', "cannot be combined"),
    ],
)
def test_invalid_settings_are_named(arguments: str, error: str) -> None:
    with pytest.raises(RecipeError, match=error):
        resolve(arguments)


def test_a_recipe_that_cannot_shrink_names_the_nodes_it_needs() -> None:
    with pytest.raises(RecipeError, match="cannot run with 1 agent.*num-supernodes=4"):
        resolve(nodes=1)


def test_nodes_that_register_late_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = Loopback(lambda agent, message: message)
    monkeypatch.setattr(
        node_count.time, "sleep", lambda _: len(loop.nodes) < 30 and loop.join(len(loop.nodes))
    )
    assert node_count.count_simulated_nodes(loop.grid, 50, float("inf")) == 30


def test_an_empty_federation_is_an_error() -> None:
    with pytest.raises(RosterError, match="no SuperNode connected"):
        node_count.count_deployed_nodes(Loopback(lambda agent, message: message).grid, 2, 0)


@pytest.mark.parametrize(("partitions", "agents"), [(3, 3), (100, 4), (None, 4), ("many", 4)])
def test_a_deployment_follows_num_partitions(partitions: object, agents: int) -> None:
    node_config = {} if partitions is None else {"num-partitions": partitions}
    assert resolve(nodes=1, node_config=node_config).agents == agents


@pytest.mark.parametrize("item", ["sales, 2026/a.py", "task=sales, 2026/a.py", "sales, 2026/a.py:score"])
def test_an_existing_path_keeps_its_comma(tmp_path, monkeypatch, item):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "sales, 2026").mkdir()
    (tmp_path / "sales, 2026/a.py").touch()
    assert split_values(f"b.py, {item},c.py") == ["b.py", item, "c.py"]
