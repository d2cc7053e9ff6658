"""Checked turns through every interface. The model is real, but what it wants to write is scripted."""

import csv
import io
import json
import sys
from datetime import date
from pathlib import Path

import openai
import pytest
from chat_models import save_chat_model
from episodes import call, plan_episodes, script_turns
from fastapi.testclient import TestClient
from in_this_process import play
from pretrained import encoder_or_skip
from tool_runs import define_tool

import symphony_fl as sf
from symphony_fl.cli.main import main
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.skills import SKILLS
from symphony_fl.tools.formats import Turn, choose_tool_format

SHELF = '''
READ_ONLY = ["list_boxes"]


class Shelf:
    def __init__(self):
        self._boxes = []

    def store_box(self, label: str, day: str = ""):
        """Store a box."""
        self._boxes.append(label)
        return "Stored"

    def list_boxes(self):
        """List the boxes."""
        return self._boxes
'''
STORE = call("store_box", label="tea")
DONE = Turn("Done.")
ASK = Turn("Which label?")


class Run:
    def __init__(self, folder, model, tools):
        self.folder = str(folder / "run")
        play(plan_episodes(model, [], "rounds=0", tools=[tools]), folder / "run")
        self.format = choose_tool_format(load_text_model(model, "").tokenizer, False)
        self.prompts = []

    def script(self, *turns, **options):
        self.prompts.clear()
        return script_turns(self.format, turns, self.prompts, **options)

    def ask(self, item, *turns, **options):
        with self.script(*turns, **options):
            return sf.load(self.folder)(item)

    @property
    def last_prompt(self):
        return self.format.tokenizer.decode(self.prompts[-1])


@pytest.fixture(scope="module", params=["smollm2", "qwen3"])
def run(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("shelf")
    (folder / "shelf.py").write_text(SHELF)
    yield Run(folder, save_chat_model(folder / "model", request.param), f"{folder}/shelf.py:Shelf")
    SKILLS.pop("shelf", None)


def test_a_guessed_value_is_asked_for_and_the_answer_is_used(run):
    first = run.ask("Store a box.", [STORE, call("store_box", label="jam")], doubt=0.1)
    assert (first.answer, first.calls) == ("Could you tell me the label?", [])
    second = run.ask([*first.messages, {"role": "user", "content": "tea"}], STORE)
    assert second.calls == STORE.calls and second.confidence > 0.9
    assert "Could you tell me the label?" in run.last_prompt
    assert [one["role"] for one in second.messages] == ["user", "assistant", "user", "assistant", "tool"]


def test_only_offered_names_and_parameters_are_possible(run):
    wanted = [call("burn_box", label="tea"), call("store_box", label="tea", colour="red")]
    assert run.ask("Store the red tea.", wanted, doubt=1.0).calls == STORE.calls


def test_a_complete_call_outweighs_a_likelier_question(run):
    assert run.ask("Store the tea.", [ASK, STORE], doubt=2.0).calls == STORE.calls
    assert run.ask("Store the tea.", [ASK, STORE], doubt=20.0).answer == ASK.text


def test_after_results_the_model_decides(run):
    turns = call("list_boxes"), [DONE, STORE]
    assert run.ask("Is there tea?", *turns, doubt=2.0).answer == DONE.text


def test_a_skipped_value_is_written_after_all(run):
    assert run.ask("Store the tea.", [call("store_box"), STORE], doubt=1.0).calls == STORE.calls


def test_the_date_is_the_rows_or_this_machines(run):
    row = {"request": "Store the tea tomorrow.", "today": "2020-02-28"}
    (stored,) = run.ask(row, call("store_box", label="tea", day="2020-03-01")).calls
    assert stored["arguments"]["day"] == "2020-02-29" and "Friday, 2020-02-28" in run.last_prompt
    assert "YYYY-MM-DD" in run.ask(row | {"today": "28.2.2020"}, DONE).problem
    before = date.today()
    run.ask("Hello", DONE)
    assert str(before) in run.last_prompt or str(date.today()) in run.last_prompt
    run.ask([{"role": "system", "content": "It is 3 May 2021."}, {"role": "user", "content": "Hello"}], DONE)
    assert "Today is" not in run.last_prompt


def test_a_call_without_its_result_is_named(run):
    called = {"role": "assistant", "content": "", "tool_calls": STORE.calls}
    user = {"role": "user", "content": "Go"}
    assert "needs a message with the role tool" in run.ask([user, called, user], DONE).problem


def test_chat_keeps_the_messages_and_the_tools_state(run, monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.StringIO("Store a box.\ntea\ny\nWhat is stored?\n"))
    with run.script(ASK, STORE, DONE, call("list_boxes"), DONE):
        assert main(["chat", "--run", run.folder]) == 0
    assert "result: ['tea']" in capsys.readouterr().out
    assert all(text in run.last_prompt for text in ("Store a box.", ASK.text, "Stored", "What is stored?"))
    sf.load(run.folder).skill.load_toolkit().close()


def test_a_long_chat_forgets_its_start(run, monkeypatch, capsys):
    lines = [f"{letter * 80}\n" for letter in "qrstuvwxyz"]
    monkeypatch.setattr(sys, "stdin", io.StringIO("".join(lines)))
    with run.script(DONE):
        assert main(["chat", "--run", run.folder]) == 0
    assert capsys.readouterr().out.count("reply: Done.") == len(lines)
    assert "z" * 80 in run.last_prompt and "q" * 80 not in run.last_prompt


def test_predict_and_eval_read_conversations(run, tmp_path, capsys):
    messages = [
        {"role": "user", "content": "Store a box tomorrow."},
        {"role": "assistant", "content": ASK.text},
        {"role": "user", "content": "tea"},
    ]
    arguments = {"label": "tea", "day": "2020-02-29"}
    row = {"messages": messages, "today": "2020-02-28", "tool": "store_box", "arguments": arguments}
    (file := tmp_path / "rows.jsonl").write_text(json.dumps(row))
    wanted = call("store_box", label="tea", day="2020-03-01")
    with run.script(wanted):
        assert main(["predict", str(file), "--run", run.folder, "--to", str(tmp_path / "out.csv")]) == 0
    (answered,) = csv.DictReader((tmp_path / "out.csv").open(encoding="utf-8-sig", newline=""))
    assert json.loads(answered["calls"]) == call("store_box", **arguments).calls
    for options, subject in (([], "agent 0"), (["--base"], "the base model")):
        with run.script(wanted, DONE):
            assert main(["eval", str(file), "--run", run.folder, *options]) == 0
        assert f"{subject}: 100.0 % of 1 tasks" in capsys.readouterr().out
    file.write_text(json.dumps(row | {"today": "soon"}))
    assert main(["eval", str(file), "--run", run.folder]) == 2
    assert "line 1" in capsys.readouterr().err.replace("row", "line")


def test_the_gateway_checks_the_same_prompt(run):
    guesses = [STORE, call("store_box", label="jam")]
    answer = run.ask("Store a box.", guesses, doubt=0.1).answer
    prompt = run.last_prompt
    signatures = sf.load(run.folder).skill.load_toolkit().signatures[""]
    request = {
        "model": "symphony",
        "messages": [{"role": "user", "content": "Store a box."}],
        "tools": [{"type": "function", "function": one} for one in signatures],
    }
    parts = parts_of(Path(run.folder))
    with TestClient(create_app(parts, "http://testserver")) as http, run.script(guesses, doubt=0.1):
        token = parts.access.issue(parts.access.did, ["requester"])
        client = openai.OpenAI(base_url="http://testserver/v1", api_key=token, http_client=http)
        assert client.chat.completions.create(**request).choices[0].message.content == answer
        assert run.last_prompt == prompt
        assert client.chat.completions.create(**request, tool_choice="required").choices[0].message.tool_calls


def test_a_large_catalogue_shows_one_tool(tmp_path):
    encoder_or_skip()
    tools = [define_tool(f"read_sensor_{number}", unit="string") for number in range(199)]
    tools += [define_tool(f"open_gate_{letter}") for letter in "xy"]
    (file := tmp_path / "plant.json").write_text(
        json.dumps([*tools, define_tool("water_ferns", litres="integer")])
    )
    run = Run(tmp_path, save_chat_model(tmp_path / "model", "smollm2"), str(file))
    wanted = call("water_ferns", litres=3)
    assert run.ask("Water the ferns with 3 litres.", wanted).calls == wanted.calls
    assert "read_sensor" not in run.last_prompt
    for wanted in (call("open_gate_x"), call("open_gate_y")):  # the retrieval cannot tell them apart
        assert run.ask("Open the gate.", wanted).calls == wanted.calls
        assert run.last_prompt.count("open_gate") == 1
    assert sf.load(run.folder)("Read a sensor.").confidence is not None  # with the model's own readings
    SKILLS.pop("plant")


def test_retrieval_decides_between_tools_that_the_model_confuses(run):
    encoder_or_skip()
    assert run.ask("Store the tea.", [call("list_boxes"), STORE], doubt=0.1).calls == STORE.calls
