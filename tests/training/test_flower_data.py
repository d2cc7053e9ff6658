"""Flower's run config trains as `symphony train` does, also in an app of one's own."""

import io
import json
import logging
import tomllib
import zipfile

import pytest
from chat_models import save_chat_model
from empty_store import empty_store
from flwr.app import Context, RecordDict
from flwr.cli.build import build_fab_from_disk
from loopback import Loopback, real_agents
from own_app import FLOWERTUNE, write_own_app

from strategies import node_count, server_app
from strategies.run_config import resolve_recipe
from symphony_fl.cli.main import main


@pytest.fixture
def loop(tmp_path, monkeypatch):
    monkeypatch.setattr(node_count, "POLL_SECONDS", 0.0)
    loop = Loopback(real_agents(tmp_path / "run"))
    for node in range(2):
        loop.join(node)
    return loop


@pytest.fixture
def alpaca(tmp_path):
    with (tmp_path / "alpaca.jsonl").open("w") as file:
        for n in range(30):
            row = {"instruction": f"Clean pot {n}.", "input": "", "output": f"Rinse pot {n} well."}
            row["text"] = "Task: {instruction}\nReply: {output}</s>".format(**row)
            print(json.dumps(row), file=file)
    return file.name


def test_data_and_model_give_the_recipe_of_train(loop, plan, write_tickets, chat_model):
    data = write_tickets()
    recipe = resolve_recipe({"data": data, "model": chat_model, "density": 0.2}, loop.grid, on_devices=False)
    assert recipe == plan(data, "agents=2", "exchange.selection.density=0.2")


def test_files_and_rewards_are_lists(loop, plan, write_tickets, chat_model, tmp_path):
    (tmp_path / "r.py").write_text(
        "a = b = lambda completions, **row: [len(one) / 99 for one in completions]"
    )
    rewards = [f"{tmp_path}/r.py:{name}" for name in "ab"]
    files = [write_tickets(), write_tickets("b.csv", range(200, 300))]
    config = {"data": ",".join(files), "reward": ", ".join(rewards), "model": chat_model, "answer": "shop"}
    assert resolve_recipe(config, loop.grid, on_devices=False) == plan(files, rewards=rewards, answer="shop")


def test_tools_need_no_data(loop, tmp_path):
    (file := tmp_path / "bell.json").write_text(
        json.dumps([{"name": "ring", "description": "Ring the bell."}])
    )
    config = {"tools": str(file), "model": save_chat_model(tmp_path / "model", "smollm2")}
    recipe = resolve_recipe(config, loop.grid, on_devices=False)
    assert (recipe.selfplay.name, recipe.tasks.rows[0].tools) == ("requests", [str(file)])


def test_a_run_shows_its_plan_progress_and_summary(
    loop, write_tickets, chat_model, tmp_path, monkeypatch, caplog
):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    monkeypatch.setattr(logging.getLogger("flwr"), "filters", [])
    monkeypatch.setattr(server_app, "keep_private", lambda: None)  # it would set the umask of later tests
    empty_store(tmp_path)
    config = {
        "data": write_tickets(),
        "model": chat_model,
        "num-server-rounds": 5,
        "save-every-round": 2,
        "overrides": "learner.steps=1 tracking.checkpoints=2 tracking.plots=false tracking.agents=false",
        "run-dir": str(tmp_path / "run"),
        "rewards": "",
    }
    with loop.working() as grid:
        server_app.app(grid, Context(1, 0, {}, RecordDict(), config))
    for text in ("did you mean 'reward'", "example prompt", "round 5/5", "accuracy after"):
        assert text in caplog.text
    assert "symphony step" not in caplog.text
    saved = sorted(tmp_path.glob("run/agents/0001/checkpoints/*/adapter_model.safetensors"))
    assert [file.parent.name for file in saved] == ["round-000004", "round-000005"]
    assert saved[0].read_bytes() != saved[1].read_bytes()


def test_the_documented_app_bundles_no_data(tmp_path):
    app = write_own_app(tmp_path / "my-app", "/rows.csv", "tiny")
    (app / "rows.jsonl").write_text("private")
    names = zipfile.ZipFile(io.BytesIO(build_fab_from_disk(app))).namelist()
    assert [name for name in names if not name.startswith(".info/")] == ["pyproject.toml"]


def test_the_config_for_flowertune_gets_no_advice_to_show_the_answer(loop, alpaca, chat_model, caplog):
    config = tomllib.loads(FLOWERTUNE)["tool"]["flwr"]["app"]["config"] | {
        "data": alpaca,
        "model": chat_model,
    }
    recipe = resolve_recipe(config, loop.grid, on_devices=False)
    assert (recipe.learner.supervised, recipe.learner.schedule, recipe.tasks.evaluate_every) == (
        16,
        "linear",
        5,
    )
    assert "not in the prompt or answer: 'text'" in caplog.text
    assert "add {text}" not in caplog.text


def test_an_inferred_prompt_that_ends_with_the_answer_is_rejected(chat_model, tmp_path, capsys):
    file = tmp_path / "rows.csv"
    file.write_text("text,answer\n" + "".join(f"Double {n}. Answer: {2 * n},{2 * n}\n" for n in range(40)))
    words = ["train", str(file), "--model", chat_model, "--dry-run", "--run-dir", str(tmp_path / "run")]
    assert main(words) == 2
    assert "the column 'text' ends with the answer" in capsys.readouterr().err
    assert main([*words, "--prompt", "text"]) == 0


def test_a_template_with_the_answer_gets_a_warning(alpaca, chat_model, tmp_path, capsys):
    words = ["train", alpaca, "--model", chat_model, "--dry-run", "--run-dir", str(tmp_path / "run")]
    assert main([*words, "--template", "{instruction} {text}"]) == 0
    assert "the column 'text' ends with the answer" in capsys.readouterr().out
