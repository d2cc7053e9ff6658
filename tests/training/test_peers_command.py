"""`symphony train --peers` and `symphony up --join`: the agreement on a task, and a run of real commands."""

import csv
import io
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.cli import peers
from symphony_fl.cli.alone import plan_control
from symphony_fl.cli.main import main
from symphony_fl.cli.members import _list_required_options
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.device import Device, Needs
from symphony_fl.edge.invitations import split_invitation
from symphony_fl.edge.lobby import Lobby, borrow_endpoint
from symphony_fl.edge.member import RunMember
from symphony_fl.examples import DATA
from symphony_fl.mesh.invitations import issue_invitation
from symphony_fl.mesh.joining import InvitationRejectedError, Joiner
from symphony_fl.storage.private import private_folder
from symphony_fl.training import shared_task
from symphony_fl.training.plan import TrainRequest

pytest.importorskip("iroh")
pytestmark = pytest.mark.loopback
LOCAL = ["--direct", "127.0.0.1:0"]
KEY = bytes(32)


@pytest.fixture
def folder(tmp_path_factory, monkeypatch):
    from symphony_fl.build import resources

    monkeypatch.setattr(resources, "_local", resources._local)  # the commands set it
    monkeypatch.chdir(path := tmp_path_factory.mktemp("p"))  # a socket's path is limited to 100 bytes
    return path


def write_rows(name, *labels, header=("text", "label"), count=60):
    with open(name, "w", newline="") as file:
        csv.writer(file).writerows(
            [header, *((f"{name} {n}", labels[n % len(labels)]) for n in range(count))]
        )
    return name


@pytest.fixture
def task(folder, chat_model):
    return TrainRequest([write_rows("mine.csv", "late", "money")], chat_model, 3)


@pytest.fixture
def open_endpoint(folder):
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(
            borrow_endpoint(Device(private_folder(folder / name), 0, "", None, False, direct=LOCAL[1]), "")
        )


@pytest.fixture
def lobby(task, open_endpoint):
    lines = []
    lobby = Lobby(KEY, "run", shared_task.plan_shared_task(task, lambda line: None)[0], lines.append)
    lobby.invitations, lobby.lines = lobby.serve(*open_endpoint("founder")), lines
    return lobby


@pytest.mark.parametrize(
    ("options", "typed", "message"),
    [
        ("--data theirs.csv", None, "add --yes"),
        ("--data theirs.csv", "n\n", "not joined"),
        ("--data theirs.csv", "y\nn\n", "'secret'. To keep one private"),
        ("--yes", None, "--data: is required"),
        ("--yes --data lost.csv", None, "--data lost.csv: no such file"),
        ("--yes --data other=theirs.csv", None, "the task is named 'mine'"),
        ("--yes --data theirs.csv --model smollm2", None, "the run trains"),
        ("--yes --data columns.csv", None, "needs the columns of the task"),
        ("--yes --data columns.csv --prompt body --prompt kind", None, "one column for each"),
        (
            "--data columns.csv --prompt body --answer kind --label late=new",
            "y\nn\n",
            "adds the labels 'new'",
        ),
        ("--data spell.csv", "y\nn\n", "add --label la-te=late --label mony=money"),
        ("--data numbers.csv", "y\nn\n", "none of the task's labels; if '0', '1' stand"),
        ("--yes --data spell.csv", None, "--label mony=money. To add a label as it is"),
        ("--yes --data numbers.csv --label 0=0", None, "none of the task's labels; if '1' stand"),
        ("--data numbers.csv --label 2=late", "y\nn\n", "'2=late' matches no row"),
        ("--yes --data numbers.csv --label 0", None, "must be FROM=TO"),
        ("--yes --data long.csv", None, "cannot add the answer"),
    ],
)
def test_nothing_is_shared_without_consent_and_usable_data(
    lobby, options, typed, message, monkeypatch, capsys
):
    write_rows("theirs.csv", "late", "secret"), write_rows("long.csv", "late", "x" * 65)
    write_rows("columns.csv", "late", header=("body", "kind"))
    write_rows("spell.csv", "la-te", "mony")
    write_rows("numbers.csv", "0", "1")
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    sys.stdin.isatty = lambda: typed is not None
    assert (
        main(["up", "--join", f"peers.{lobby.invitations[0]}", "--device", "d", *LOCAL, *options.split()])
        == 2
    )
    assert message in "".join(capsys.readouterr()) and not lobby.lines


def test_a_label_that_its_owner_names_is_no_mismatch(task):
    recipe, bindings = shared_task.plan_shared_task(task, print)
    own = replace(bindings, data={"mine": write_rows("spell.csv", "mony")}, label_map={"mine": ["mony=mony"]})
    local = shared_task.bind_recipe(recipe, own)
    assert shared_task.find_new_labels(local) == ["mony"]
    assert not shared_task.describe_label_mismatch(local, ["mony"])


def test_a_large_file_gets_a_note_before_the_consent(lobby, capsys):
    data = write_rows("theirs.csv", "late", count=1200)
    assert (
        main(["up", "--join", f"peers.{lobby.invitations[0]}", "--device", "d", *LOCAL, "--data", data]) == 2
    )
    assert "at most 336 of your 1,200 rows; with --share-count" in capsys.readouterr().out
    assert not lobby.rows


def test_yes_is_no_consent_to_real_cells(folder, chat_model, open_endpoint, monkeypatch, capsys):
    database = str(DATA / "shop.sqlite")
    request = TrainRequest([database], chat_model, 2, overrides=["tasks.held_out=2", "tasks.rows.cells=real"])
    lobby = Lobby(KEY, "run", shared_task.plan_shared_task(request, print)[0], print)
    (invitation,) = lobby.serve(*open_endpoint("founder"))
    command = ["up", "--join", f"peers.{invitation}", "--device", "d", *LOCAL, "--data", database]
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    for option, message in (("--yes", "symphony up --real-cells"), ("--real-cells", "add --yes")):
        assert main([*command, option]) == 2
        shown, error = capsys.readouterr()
        assert "the real ones of your database" in shown and message in error


def test_a_member_joins_with_tools_alone(folder, chat_model, open_endpoint, monkeypatch, capsys):
    (folder / "bell.py").write_text('def ring():\n    """Ring."""')
    request = TrainRequest([], chat_model, 2, rows={"tools": [str(folder / "bell.py")]})
    lobby = Lobby(KEY, "run", shared_task.plan_shared_task(request, print)[0], print)
    (invitation,) = lobby.serve(*open_endpoint("founder"))
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    assert main(["up", "--join", f"peers.{invitation}", "--device", "d", *LOCAL, "--tools", "bell.py"]) == 2
    shown, error = capsys.readouterr()
    assert "made-up ones under your schema" in shown and "add --yes" in error


def test_the_lobby_bounds_labels_and_admits_each_invitation_once(lobby, open_endpoint):
    (ann, ann_did), (bob, bob_did), (first, second) = (
        open_endpoint("a"),
        open_endpoint("b"),
        lobby.invitations,
    )
    many = [f"{n:060}" for n in range(198)]
    assert Joiner(ann, first, ann_did).accept_draft(many) == 2
    for invitation, labels, message in [
        (first, [], "already used"),
        (second, ["one more"], "too many labels"),
        (second, ["two\nlines"], "not valid"),
        (issue_invitation(KEY, "run", first.run, 2, -5, dict(first.sponsors)), [], "expired"),
        (issue_invitation(b"x" * 32, "run", first.run, 2, 60, dict(first.sponsors)), [], "not valid"),
    ]:
        with pytest.raises(InvitationRejectedError, match=message):
            Joiner(bob, invitation, bob_did).accept_draft(labels)
    assert Joiner(bob, second, bob_did).accept_draft([]) == 3
    assert lobby.wait() == ["late", "money", *many]


def test_a_shared_count_sets_the_weights_and_the_length(task, lobby, open_endpoint):
    endpoint, did = open_endpoint("friend")
    joiner = Joiner(endpoint, lobby.invitations[0], did)
    for count in (0, 10**10):
        with pytest.raises(InvitationRejectedError):
            joiner.share_rows(count)
    joiner.share_rows(1200)
    assert lobby.rows == {1: 1200}
    draft, _ = shared_task.plan_shared_task(task, print)
    final, _ = shared_task.plan_shared_task(replace(task, member_rows=(60, 1200, 60)), print)
    assert (final.learner.weights, final.rounds, final.identity) == ([1, 4, 1], 25, draft.identity)
    assert shared_task.describe_task(final)["weights"].startswith("17%, 67%, 17%")


@pytest.fixture
def found(task, folder, open_endpoint, monkeypatch):
    """Found a run, whose invitation a friend with 1,200 rows accepts at once."""
    monkeypatch.setenv("SYMPHONY_HOME", str(folder))
    endpoint, did = open_endpoint("friend")
    device = Device(folder / "own", 0, "", None, False, direct=LOCAL[1])

    def read(line):
        print(line)
        if "symphony up --join" in line:
            joiner = Joiner(endpoint, split_invitation(line.split()[3])[1], did)
            joiner.share_rows(1200)
            joiner.accept_draft([])

    monkeypatch.setattr(peers, "_say", read)
    return lambda **changes: peers.found_run(replace(task, agents=2, **changes), device, None, dry_run=False)


def test_a_repeated_command_finds_its_unfinished_run(found, capsys):
    first = found()
    assert found(data=["./mine.csv"]) == first
    assert found(overrides=["seed=1"]) != first
    assert f"symphony resume {first}" in capsys.readouterr().out
    (first / "result.json").touch()
    assert found() != first


@pytest.mark.parametrize(("typed", "weights"), [(None, []), ("n\n", []), ("y\n", [1, 4])])
def test_weights_need_the_founders_consent(found, typed, weights, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    sys.stdin.isatty = lambda: typed is not None
    recipe = load_recipe(str(found() / "recipe.json"))
    assert recipe.learner.weights == weights and recipe.rounds > 14


def test_similar_labels_in_one_plan_can_be_mapped(task, capsys):
    request = replace(
        task, data=[write_rows("both.csv", "shipping", "shiping", "shopping", "tier 1", "tier 11")]
    )
    fix = 'tasks.rows.label_map=["shiping=shipping"]'
    shared_task.plan_shared_task(request, print)
    assert fix in capsys.readouterr().out
    recipe, bindings = shared_task.plan_shared_task(replace(request, overrides=[fix]), print)
    assert "shiping" not in recipe.to_json()
    assert not shared_task.find_new_labels(shared_task.bind_recipe(recipe, bindings))


def test_labels_are_merged_by_spelling_and_stay_text(task, folder):
    draft, bindings = shared_task.plan_shared_task(task, print)
    theirs = replace(
        bindings, data={"mine": str(folder / write_rows("b.csv", "Late", "${oc.env:HOME}", "no"))}
    )
    new = shared_task.find_new_labels(shared_task.bind_recipe(draft, theirs))
    assert new == ["${oc.env:HOME}", "no"]
    final, _ = shared_task.plan_shared_task(task, print, ["late", "money", *new, "No"])
    assert not shared_task.differs_beyond_labels(draft, final)
    assert shared_task.differs_beyond_labels(draft, final.model_copy(update={"requests": True}))
    member = RunMember("run", final.to_json(), Device(folder, 1, "", None, False), Needs())
    member.save(folder / "run", shared_task.bind_recipe(final, theirs))
    assert load_recipe("run/recipe.json").tasks.rows[0].labels == ["${oc.env:HOME}", "late", "money", "no"]


def test_a_founder_with_one_label_still_plans_a_classifier(task):
    request = replace(task, data=[write_rows("one.csv", "late")])
    assert shared_task.plan_shared_task(request, print)[0].tasks.rows[0].labels == ["late"]


def test_the_shared_recipe_names_no_private_path(task, folder, chat_model):
    Path("judge.py").write_text("def score(completions, **columns):\n    return [0.0] * len(completions)\n")
    rows = {"rewards": ["judge.py:score"], "test": write_rows("test.csv", "late")}
    request = replace(task, rows=rows, overrides=[f"tracking.uri=sqlite:///{folder}/own.db"])
    recipe, bindings = shared_task.plan_shared_task(request, print)
    assert str(folder) not in shared_task.reset_tracking(recipe).to_json()
    assert (bindings.test, bindings.rewards) == (
        {"mine": f"{folder}/test.csv"},
        {"mine": [f"{folder}/judge.py:score"]},
    )
    assert (
        _list_required_options(recipe)
        == f"--model {chat_model} --data mine=FILE --reward mine=FILE.py:FUNCTION "
    )


@pytest.mark.parametrize(
    "interrupts",
    [pytest.param(False, marks=pytest.mark.integration), pytest.param(True, marks=pytest.mark.slow)],
)
def test_one_command_each_leads_to_one_adapter(folder, chat_model, monkeypatch, capsys, interrupts):
    from empty_store import empty_store
    from mlflow import MlflowClient
    from safetensors.torch import load_file

    from symphony_fl.identity.did_key import did_from_public_key, public_key_of
    from symphony_fl.serving.finished_run import FinishedRun

    def start(home, *words):
        process = subprocess.Popen(
            ["timeout", "900", sys.executable, "-m", "symphony_fl.cli", *words, *LOCAL],
            env=os.environ | {"SYMPHONY_HOME": str(folder / home)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        stack.enter_context(process), stack.callback(process.terminate)
        return process

    def read_until(process, text):
        lines = []
        while text not in (line := process.stdout.readline()):
            assert line, "".join(lines)
            lines.append(line)
        return line

    (
        write_rows("mine.csv", "late", "money"),
        write_rows("theirs.csv", "0", "login", header=("text", "kind"), count=180),
    )
    for home in "ab":
        empty_store(private_folder(folder / home))
    with ExitStack() as stack:
        founding = ["train", "mine.csv", "--model", chat_model, "--peers=2", "--share-count"]
        founding += ["rounds=2", "tracking.plots=false"]
        founder = start("a", *founding)
        command = shlex.split(read_until(founder, "symphony up").replace(" FILE", " theirs.csv"))[1:]
        command += ["--yes", "--share-count", "--answer=kind", "--label=0=late"]
        members = [start("b", *command), founder]
        for process in members:
            read_until(process, "'late', 'login', 'money'")
            read_until(process, "25%, 75% of the work")
        if interrupts:
            read_until(members[0], "; members")
            for process in members:
                psutil.Process(process.pid).children()[0].send_signal(signal.SIGINT)
            assert [process.wait() for process in members] == [130, 130]
            members = [start("a", *founding), start("b", *command)]
        for process in members:
            output = process.stdout.read()
            assert process.wait() == 0, output
            assert "round 2/2" in output and "linear classifier" in output
    for home in "ab":
        monkeypatch.setenv("SYMPHONY_HOME", str(folder / home))
        assert main(["runs"]) == 0 and "completed" in capsys.readouterr().out
        assert (
            main(["predict", "mine.csv", "--to", f"{home}.csv"])
            == main(["export", "--to", f"{home}/out"])
            == 0
        )
        (file,) = Path(home).glob("runs/*/result.json")
        result = json.loads(file.read_text())
        assert (
            result["states_agree"]
            and result["accuracy_before"] is not None
            and result["bytes_sent_per_agent"]
        )
        assert [rounds["trained"] for rounds in result["member_rounds"].values()] == [2, 2]
        tracked = MlflowClient(f"sqlite:///{folder}/{home}/mlflow.db").get_run(result["mlflow_run"])
        assert tracked.data.metrics["result/rounds"] == 2 and command[2] not in str(tracked.data.tags)
    assert main(["report"]) == main(["status"]) == 0
    assert "Baselines: commonest label" in file.with_name("report.html").read_text()
    control, _ = plan_control(FinishedRun(file.parent))
    assert (check_recipe(control).rounds, control.learner.supervised) == (2, 12)
    (agent,) = FinishedRun(file.parent).agents
    assert did_from_public_key(public_key_of(agent.private_key)) == agent.did
    assert len({Path(home, "out/adapter_model.safetensors").read_bytes() for home in "ab"}) == 1
    assert all(weights.any() for weights in load_file("b/out/adapter_model.safetensors").values())


@pytest.mark.integration
def test_other_base_weights_are_rejected_at_the_join(task, folder):
    from device import fork_agent, health
    from safetensors.torch import load_file, save_file

    from symphony_fl.edge.bindings import write_bindings
    from symphony_fl.edge.membership import ask_device, start_run
    from symphony_fl.storage.private import EdgeError

    model = shutil.copytree(task.model, folder / "model")
    recipe, bindings = shared_task.plan_shared_task(replace(task, model=str(model)), print)
    with ExitStack() as stack:
        for number in range(2):
            write_bindings(device := private_folder(folder / str(number)), bindings)
            process = fork_agent(device, number, "--model", str(model), *LOCAL)
            stack.callback(process.wait)
            stack.callback(process.kill)
        run = start_run(recipe, folder / "run", folder / "0")
        request = {"invitation": str(run.invite(1, 1)), "recipe": recipe.to_json()}
        longer = recipe.model_copy(update={"rounds": recipe.rounds + 1})
        with pytest.raises(EdgeError, match="changed since they were confirmed"):
            ask_device(device, request | {"recipe": longer.to_json()})
        original = (file := model / "model.safetensors").rename(folder / "original")
        save_file({name: 2 * weights for name, weights in load_file(original).items()}, file)
        with pytest.raises(EdgeError, match="other base weights"):
            ask_device(device, request)
        assert not health(folder / "0")["autonomous"]["peers"]
        original.replace(file)
        ask_device(device, request)
        assert list(health(folder / "0")["autonomous"]["peers"]) == ["1"]
