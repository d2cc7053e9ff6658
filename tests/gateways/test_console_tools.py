"""Conversations with a run's own tools in a real browser. Before `teach`, the model's turns are scripted."""

import pytest
from browsing import needs_browser, serve
from empty_store import empty_store
from episodes import call, script_turns
from pretrained import smollm2_or_skip

from examples import THOROUGH
from symphony_fl.build.components import build_row_skill
from symphony_fl.cli.main import main
from symphony_fl.gateways.app import parts_of
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.tools.formats import Turn, choose_tool_format

expect = pytest.importorskip("playwright.sync_api").expect
pytestmark = [pytest.mark.integration, needs_browser]

TOOLS = """
from pathlib import Path
from typing import Literal

READ_ONLY = ["count_rings"]
LOG = Path(__file__).with_name("rings.txt")

def count_rings():
    "Count the rings so far."
    return f"<b>{len(LOG.read_text())} rings"

def ring(bell: str, times: int = 1, tone: Literal["high", "low"] = "high"):
    "Ring a bell."
    LOG.write_text(LOG.read_text() + "x" * times)
    return "rung"
"""
RING = call("ring", bell="tower", times=2)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("bells")
    (folder / "bells.py").write_text(TOOLS)
    model = str(smollm2_or_skip())
    words = [
        "--tools",
        str(folder / "bells.py"),
        "--model",
        model,
        "--run-dir",
        str(folder / "run"),
        "--rounds",
        "0",
    ]
    small = ["tasks.rows.warm_start=0", "tasks.rows.writer=", "tasks.held_out=2", "learner.steps=1"]
    assert main(["train", *words, *small, "learner.supervised=4", f"tracking.uri={empty_store(folder)}"]) == 0
    yield folder / "run"
    SKILLS.pop(FinishedRun(folder / "run").skills[0], None)


@pytest.fixture
def parts(run):
    return parts_of(run)


@pytest.fixture
def log(run):
    (file := run.with_name("rings.txt")).write_text("")
    return file


def script(parts, *turns):
    tokenizer = parts.run.policy(parts.run.agents[0]).base.transformers_tokenizer()
    return script_turns(choose_tool_format(tokenizer, False), turns)


def say(page, text):
    page.fill("#text", text)
    page.get_by_role("button", name="Send").click()
    expect(page.locator("article.user").last).to_have_text(text)


def test_a_reader_runs_at_once_and_an_effect_once_after_consent(open_page, parts, log):
    owner = open_page("owner", "core")
    with script(parts, call("count_rings"), RING, Turn("Done.")):
        say(owner, "count, then ring the tower 2 times")
        expect(owner.locator(".result")).to_have_text("<b>0 rings")
        expect(owner.locator(".call dd")).to_have_text(["tower", "2"])
        assert log.read_text() == ""
        waiting = owner.url
        owner.get_by_role("button", name="Run it").click()
        expect(owner.locator("article").last).to_contain_text("Done.")
    assert owner.request.post(f"{waiting}/run").status == 409
    assert log.read_text() == "xx"
    owner.reload()
    expect(owner.locator(".result")).to_have_text(["<b>0 rings", "rung"])


def test_another_message_declines_a_call(open_page, parts, log):
    owner = open_page("owner", "core")
    with script(parts, RING, Turn("Fine.")):
        say(owner, "ring the tower 2 times")
        waiting = owner.url
        say(owner, "no, leave it")
    assert owner.request.post(f"{waiting}/run").status == 409
    assert log.read_text() == ""


def test_other_people_run_no_tool_and_see_no_conversation(open_page, parts, log):
    ann = open_page("ann")
    owner = open_page("owner", "core")
    with script(parts, call("count_rings")):
        say(ann, "count the rings")
    expect(ann.locator("article").last).to_contain_text("needs the role core")
    assert ann.request.post(f"{ann.url}/run").status == 409
    assert owner.request.get(ann.url).status == owner.request.post(f"{ann.url}/run").status == 404


def test_a_corrected_call_is_taught(open_page, parts, browser, run, log, tmp_path, capsys):
    teach = ["teach", "--run", str(run), "--run-dir", str(tmp_path / "taught"), "--in-process", "rounds=1"]
    teach += [
        "selfplay.fraction=0",
        f"learner.steps={16 if THOROUGH else 1}",
        "learner.supervised=1",
        "learner.learning_rate=5e-4",
    ]
    assert main(teach) == 2 and "no corrected calls" in capsys.readouterr().err
    ann = open_page("ann")
    with script(parts, call("count_rings")):
        say(ann, "three low rings of the tower")
    ann.get_by_role("button", name="correct it").click()
    ann.get_by_label("The right tool").select_option("ring")
    ann.get_by_label("times").fill("2.5")
    ann.get_by_label("bell").fill("tower")
    ann.get_by_role("button", name="Save").click()
    expect(ann.get_by_role("alert")).to_contain_text("times")
    ann.get_by_label("times").fill("3")
    ann.get_by_label("tone").select_option(label="low")
    ann.get_by_role("button", name="Save").click()
    expect(ann.locator(".thanks dd")).to_have_text(["tower", "3", "low"])

    assert main(teach) == 0 and "a program worded" not in capsys.readouterr().out
    taught = parts_of(tmp_path / "taught")
    (dialogue,) = build_row_skill(taught.run.recipe, taught.run.recipe.tasks.rows[0]).load_examples()
    assert dialogue.messages[0].text == "three low rings of the tower"
    assert dialogue.messages[1].calls == call("ring", bell="tower", times=3, tone="low").calls
    with serve(taught) as url:
        if THOROUGH:  # one step is too little to learn it
            bob = open_page("bob")
            bob.goto(f"{url}/chat")
            say(bob, "three low rings of the tower")
            expect(bob.locator(".call dd")).to_have_text(["tower", "3", "low"])
        ann.goto(ann.url.replace(ann.url.partition("/chat")[0], url))
        ann.get_by_role("button", name="withdraw it").click()
        expect(ann.locator(".thanks")).to_have_count(0)
    assert log.read_text() == ""
