"""The server of an autonomous run, with scripted devices and a simulated clock."""

import itertools
import json
from collections import Counter, defaultdict
from contextlib import suppress

import pytest
from flwr.app import ConfigRecord, Message, RecordDict
from loopback import Loopback, Scripted

from clients.protocol.autonomy import number_report
from clients.protocol.messages import CONFIG, MAIL, OUTBOX, pack_envelopes, unpack_envelopes
from strategies import autonomous, server_app
from strategies.roster import RosterError
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.edge.stop_order import reserve_network
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import check_stop
from symphony_fl.launch.run_directory import load_resumed_recipe, lock_run, prepare_folder
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import summary
from symphony_fl.storage.private import EdgeError
from symphony_fl.tracking.delivery import SpoolDelivery
from symphony_fl.tracking.spool import Spool


class Network:
    """A grid and a clock. Each of two devices trains one round per sync; `edit` may change or drop a sync's reply."""

    def __init__(self, folder, *overrides):
        self.folder, self.now = folder, 1000.0
        self.recipe = load_recipe("autonomous", ["agents=2", "rounds=3", "tracking.plots=false", *overrides])
        self.scripted = Scripted(self.recipe.tasks.skills)
        Loopback(self.scripted)  # sets Flower's task identity
        self.connected, self.launches, self.replies, self.names = {0, 1}, {}, {}, itertools.count()
        self.rounds, self.backlogs, self.mail = Counter(), defaultdict(list), defaultdict(list)
        self.edit = lambda agent, content: content

    def time(self):
        return self.now

    monotonic = time

    def sleep(self, seconds):
        self.now += seconds

    def get_node_ids(self):
        return [agent + 10 for agent in self.connected]

    def push_messages(self, messages):
        for message in messages:
            name = message.metadata.__dict__["_message_id"] = str(next(self.names))
            self.replies[name] = self.answer(message.metadata.dst_node_id - 10, message)
        return [message.metadata.message_id for message in messages]

    def pull_messages(self, names):
        return [self.replies.pop(name) for name in names if self.replies.get(name)]

    def send_and_receive(self, messages, timeout):
        return self.pull_messages(self.push_messages(messages))

    def answer(self, agent, message):
        kind, content = message.metadata.message_type, RecordDict({CONFIG: ConfigRecord()})
        if kind == "query.launch":
            self.launches[agent] = message.content[CONFIG]
        elif kind != "query.sync":
            return self.scripted(agent, message)
        elif agent in self.launches:
            self.mail[agent] += unpack_envelopes(message.content, MAIL).values()
            content = self.edit(agent, self.sync(agent, message.content[CONFIG]))
        return content and Message(content, reply_to=message)

    def sync(self, agent, config):
        ended = "rounds" if self.rounds[agent] >= self.recipe.rounds and not self.recipe.open_ended else ""
        if "stop" in config:
            run = hash_run(self.folder.name, self.recipe.identity)
            check_stop(config["stop"], run, self.launches[agent]["operator"])
            ended = "stop"
        if not ended:
            self.rounds[agent] += 1
            self.backlogs[agent].append(self.rounds[agent])
        backlog = [
            round for round in self.backlogs[agent] if number_report("train", round) > config["confirmed"]
        ]
        self.backlogs[agent], round = backlog, self.rounds[agent]
        trained = {"reward/local": 0.5, f"direct/{1 - agent}": 100}
        evaluated = {f"accuracy/{skill}": 0.75 for skill in ("mean", *self.recipe.tasks.skills)}
        progress = {
            "phase": "finished" if ended else "training",
            "round": round,
            "ended_by": ended,
            "state": "ab",
        }
        progress |= {"backlog": len(backlog), "dropped": 0, "missing": 0, "server_seconds": 0, "peers": {}}
        reply = {
            "progress": json.dumps(progress),
            "reports": [json.dumps({"kind": "train", "round": own, "metrics": trained}) for own in backlog],
            "final": json.dumps({"kind": "evaluate", "round": round, "metrics": evaluated, "adapter": "ff"}),
        }
        return RecordDict({CONFIG: ConfigRecord(reply)})

    def serve(self):
        prepare_folder(self.recipe, self.folder)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(autonomous, "time", self)
            patch.setattr(SpoolDelivery, "_deliver", lambda self, closing: None)
            server_app.run_rounds(self, server_app.Run(self.recipe, self.folder.name, self.folder))
        return json.loads((self.folder / "result.json").read_text())

    def read_lines(self, name):
        return [json.loads(line) for line in (self.folder / name).read_text().splitlines()]

    def list_steps(self, run, metric="reward/local"):
        entries = self.read_lines("tracking.jsonl")
        return [
            entry["step"]
            for entry in entries
            if entry.get("run") == run and metric in entry.get("values", ())
        ]

    def assert_complete(self):
        for run in ("parent", "0", "1"):
            assert self.list_steps(run) == [1, 2, 3]
            assert self.list_steps(run, "accuracy/mean") == [0, 3]
        kinds = Counter(line["kind"] for line in self.read_lines("history.jsonl"))
        assert (kinds["train"], kinds["evaluate"]) == (6, 4)


@pytest.fixture
def network(tmp_path):
    return Network(tmp_path / "run")


def change_progress(content, **changes):
    content[CONFIG]["progress"] = json.dumps(json.loads(content[CONFIG]["progress"]) | changes)
    return content


def interrupt_at_write(patch, number):
    writes = itertools.count()

    def wrap(write):
        def write_and_exit(self, entry):
            write(self, entry)
            if (isinstance(self, History) or "once" in entry) and next(writes) == number:
                raise KeyboardInterrupt

        return write_and_exit

    patch.setattr(History, "add", wrap(History.add))
    patch.setattr(Spool, "append", wrap(Spool.append))


def test_reports_are_stored_once_whichever_write_is_the_last(tmp_path):
    for number in itertools.count():
        network = Network(tmp_path / f"run{number}")
        with pytest.MonkeyPatch.context() as patch, suppress(KeyboardInterrupt):
            interrupt_at_write(patch, number)
            network.serve()
            break
        assert network.serve()["bytes_sent_per_agent"] == 300
        network.assert_complete()
    assert number > 30
    network.serve()
    network.assert_complete()


def test_silent_agent_is_named_and_completes_the_history_when_it_returns(network):
    network.edit = lambda agent, content: None if agent else change_progress(content, dropped=2)
    lines = dict(summary(network.serve()))
    assert (lines["missing agents"], lines["dropped reports"]) == ("1", "agent 0: 2")
    network.edit, network.connected = lambda agent, content: content, {1}
    result = network.serve()
    assert (result["missing_agents"], result["bytes_sent_per_agent"]) == ([], 300)
    assert network.list_steps("0") == network.list_steps("1") == [1, 2, 3]


def test_resume_rejects_another_key_for_a_known_agent(network):
    network.serve()
    network.scripted.keys[1] = bytes([9]) * 32
    network.launches.clear()
    network.serve()
    assert set(network.launches) == {0}


def test_agent_that_lost_its_launch_is_launched_again(network):
    def forget(agent, content):
        if network.rounds[agent] == 1:
            del network.launches[agent]
        return content

    network.edit = forget
    network.serve()
    network.assert_complete()


@pytest.mark.parametrize(
    "changes",
    [{"state": "cd"}, {"peers": {"0": {"round": 2, "alive": True, "contact_seconds": 1, "route": "direct"}}}],
)
def test_disagreement_or_training_peer_delays_the_end_until_the_timeout(tmp_path, changes):
    network = Network(tmp_path / "run", "limits.round_timeout=100")
    network.edit = lambda agent, content: change_progress(content, **changes) if agent else content
    assert network.serve()["states_agree"] == ("state" not in changes)
    assert network.now > 1100


def test_silence_of_all_devices_fails_the_server(tmp_path):
    network = Network(tmp_path / "run", "limits.round_timeout=100")
    network.edit = lambda agent, content: None
    with pytest.raises(RosterError, match="may still be training"):
        network.serve()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("progress", "[" * 1000),
        ("reports", [1]),
        ("reports", ["[]"]),
        ("reports", ['{"kind": "train", "round": 4}']),
        ("reports", ['{"kind": "train", "round": 1, "metrics": {"direct/128": 1}}']),
        ("reports", ['{"kind": "evaluate", "round": 1, "metrics": {"accuracy/mean": NaN}}']),
    ],
    ids=range(6),
)
def test_invalid_reply_is_counted_and_the_run_continues(network, key, value):
    def corrupt(agent, content):
        if agent and network.rounds[agent] == 1:
            content[CONFIG][key] = value
        return content

    network.edit = corrupt
    result = network.serve()
    assert (result["refused"], result["missing_agents"]) == ({"message": 1}, [])


def test_mailbox_keeps_the_newest_packets_within_its_bound(network):
    def send(agent, content):
        if agent and network.rounds[agent] == 1:
            content[OUTBOX] = pack_envelopes({f"{index}>0": bytes([index]) * 2**20 for index in range(10)})
        return content

    network.edit = send
    assert network.serve()["bytes_sent_per_agent"] == 300 + 4 * 2**20
    assert [packet[0] for packet in network.mail[0]] == list(range(2, 10))


def test_stop_ends_an_open_ended_run_whose_agents_are_in_different_rounds(tmp_path, capsys):
    network = Network(tmp_path / "run", "strategy.open_ended=true")

    def stop(agent, content):
        if network.rounds[agent] == 5:
            with lock_run(network.folder), pytest.raises(EdgeError, match="still serving"):
                reserve_network(tmp_path, tmp_path / "next", autonomous=False)
            assert main(["stop", str(network.folder)]) == 0
        return content

    network.edit = stop
    reserve_network(tmp_path, network.folder, autonomous=True)
    result = network.serve()
    assert network.rounds == {0: 5, 1: 4}
    assert (result["ended_by"], result["rounds"], len(result["adapter_digests"])) == ("stop", 5, 2)
    assert (network.folder / "stop.order").read_bytes().hex() in capsys.readouterr().out
    with pytest.raises(RecipeError, match="is final"):
        prepare_folder(load_resumed_recipe(network.folder, ["rounds=9"]), network.folder)


def test_resume_does_not_restart_the_time_limit(tmp_path):
    network = Network(tmp_path / "run", "strategy.seconds=500")
    network.serve()
    network.now = 1400.0
    network.serve()
    assert network.launches[0]["seconds"] == 100


def test_report_needs_no_adapters(network):
    network.serve()
    (network.folder / "tracking.json").unlink()
    assert main(["report", "--run", str(network.folder)]) == 0
    assert "the adapters are on the devices" in (network.folder / "report.html").read_text()


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("run autonomous", "needs devices"),
        ("stop", "either a run directory or --token"),
        ("stop {}", "is not a run directory"),
        ("stop --device {} --token xyz", "is malformed"),
        ("stop --device {} --token ab", "is not running"),
    ],
)
def test_usage_errors(tmp_path, capsys, command, message):
    assert main(command.format(tmp_path).split()) == 2
    assert message in capsys.readouterr().err
