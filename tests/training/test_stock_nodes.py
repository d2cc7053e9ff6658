"""Two stock SuperNodes train on their owners' files. The ClientApp runs in this process."""

import json

import pytest
from chat_models import save_chat_model
from empty_store import empty_store
from flwr.app import Context, RecordDict
from in_this_process import play

from clients.client_app import app
from clients.protocol.content import to_bytes
from strategies.roster import RosterError
from symphony_fl.build import local_data, resources
from symphony_fl.cli import watched
from symphony_fl.cli.main import main
from symphony_fl.config.bindings import Bindings
from symphony_fl.edge.bindings import write_bindings
from symphony_fl.storage.folders import list_run_folders, made
from symphony_fl.training.plan import TrainRequest, plan_training

SMALL = ["rounds=2", "learner.steps=1", "tracking.plots=false", "tracking.agents=false"]


@pytest.fixture
def deploy(chat_model, write_tickets, tmp_path, monkeypatch):
    """Run a plan from a sample on a node per config, and return the result and all bytes that the nodes sent."""
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    empty_store(tmp_path)
    for module, name in ((resources, "_local"), (resources, "_private"), (local_data, "_bindings")):
        monkeypatch.setattr(module, name, getattr(module, name))  # restored after the test

    def run(configs, *overrides, model=chat_model, **rows):
        sent = []

        def handle(agent, message):
            config = {"partition-id": agent, "home": str(tmp_path / f"node{agent}"), "model": model}
            reply = app(message, Context(1, agent, config | configs[agent], RecordDict(), {}))
            sent.append(to_bytes(reply.content))
            return reply

        sample = [] if "tools" in rows else [write_tickets("sample.csv", range(30))]
        request = TrainRequest(sample, model, 2, rows=rows, overrides=[*SMALL, *overrides], on_devices=True)
        return play(plan_training(request, print), tmp_path / "run", handle), b"".join(sent)

    return run


def test_each_node_trains_on_its_own_files_and_predicts(deploy, write_tickets, tmp_path):
    (tmp_path / "hidden.csv").write_text(
        "body,topic\n" + "".join(f"{n} parcel,7\n{n} refund,money\n" for n in range(30))
    )
    first = {"data": write_tickets("hidden, old.csv"), "test": write_tickets("test.csv", range(200, 209))}
    second = {"data": "hidden.csv", "prompt": "body", "answer": "topic", "label": "7=late"}
    result, sent = deploy([first, second])
    assert result["held_out"]["0"] == {"sample": 9}
    assert result["bytes_sent_per_agent"] and "missed_rounds" not in result
    assert result["baseline_linear"] == 1 > result["baseline_commonest"]
    assert b"hidden" not in sent and b"topic" not in sent
    for node, file in (("node0", "test.csv"), ("node1", "hidden.csv")):
        assert main(["predict", file, "--device", node, "--to", f"{node}.jsonl"]) == 0
        row = json.loads((tmp_path / f"{node}.jsonl").read_text().splitlines()[0])
        assert row["prediction"] in ("late", "money", "account")


def test_a_node_runs_its_owners_reward(deploy, write_tickets, tmp_path):
    for name, reward in (("server", 0.25), ("own", 0.75)):
        (tmp_path / f"{name}.py").write_text(
            f"score = lambda completions, **row: [{reward}] * len(completions)"
        )
    config = {"data": write_tickets(numbers=range(30)), "reward": "own.py:score"}
    result, _ = deploy([config, config], rewards=["server.py:score"], max_new_tokens=8)
    assert result["reward_after"] == 0.75


def test_a_node_trains_on_its_owners_tools(deploy, tmp_path):
    model = save_chat_model(tmp_path / "model", "smollm2", says=[" ring that bell"])
    for name in ("server", "hidden"):
        (tmp_path / f"{name}.json").write_text(
            json.dumps([{"name": "ring", "description": "Ring the bell."}])
        )
    small = "rounds=1 tasks.held_out=3 learner.prompts=2 learner.samples=2 learner.supervised=3".split()
    small += ["tasks.rows.warm_start=2", "selfplay.bootstrap=2"]
    result, sent = deploy([{"tools": "hidden.json"}] * 2, *small, model=model, tools=["server.json"])
    assert result["bytes_sent_per_agent"] and "missed_rounds" not in result
    assert b"hidden" not in sent and b"that bell" not in sent


def test_a_node_without_data_names_its_config(deploy):
    with pytest.raises(RosterError, match="has no data for 'sample'.*keys of --node-config"):
        deploy([{}, {}])


def test_a_node_learns_its_gain_and_sends_nothing(deploy, write_tickets, tmp_path, monkeypatch, capsys):
    config = {"data": write_tickets(numbers=range(60))}
    store = tmp_path / "mlflow.db"
    deploy(
        [config, config], "learner.supervised=4", "learner.weights=[1,3]", f"tracking.uri=sqlite:///{store}"
    )
    tracked = store.read_bytes()
    empty_store(made(tmp_path / "node1/homes/run/.alone"))
    controls = []

    def run_here(recipe, folder, network, runtime):
        controls.append(recipe)
        play(recipe, folder)

    monkeypatch.setattr(watched, "run_one", run_here)
    words = ["eval", "--alone", "--device", "node1", "--json", "gain.json"]
    assert main(words) == main(words) == 0
    (control,) = controls
    assert (control.agents, control.rounds, control.learner.supervised) == (1, 2, 6)
    assert control.tasks.rows[0].source == config["data"]
    assert json.loads((tmp_path / "gain.json").read_text())["alone"]["steps"] == 2
    assert "gain from joining" in capsys.readouterr().out
    assert store.read_bytes() == tracked and list_run_folders("recipe.json") == [tmp_path / "run"]
    write_bindings(tmp_path / "node1", Bindings())
    assert main(words) == 2 and "has no data" in capsys.readouterr().err
