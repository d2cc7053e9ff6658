"""The hooks of the bundled toy, used by a user's plug-in."""

from contextlib import closing

import pytest

import symphony_fl as sf
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.feedback import open_store
from symphony_fl.registry import RegistryError
from symphony_fl.requests.interpretation import graph_of
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.simulation.device_profiles import weight_bytes

PLUGIN = """
from typing import Literal
import symphony_fl as sf
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.requests.skill_cards import SkillCard
from symphony_fl.requests.whole_text import WholeTextInterpreter

class Polite(sf.ComponentOptions):
    name: Literal["polite"] = "polite"
    word: str = sf.option("please", "the preferred answer")

class Raters:
    def __init__(self, options):
        self.word = options.word

    def generate(self, kind, seed):
        return [Preference(f"question {index}", self.word, "no") for index in range(4)]

model = sf.ModelSpec(lambda: "owner/sums", can_read=lambda text: "+" in text, pretrained=False, parameters=10)
card = SkillCard("nq", "answer", "text", ("Trivia: {0}",))
sf.register("models", model, name="sums")
sf.register("feedback_sources", Raters, options=Polite)
sf.register("request_parsers", sf.RequestParser("trivia", [card], lambda cards, reader: WholeTextInterpreter(cards)))
"""


@pytest.fixture
def load(tmp_path):
    (tmp_path / "hooks.py").write_text(PLUGIN)
    common = [f"plugins=[{tmp_path / 'hooks.py'}]", "agents=2", "tasks.split=all"]
    return lambda *overrides: check_recipe(sf.load_recipe("given_tasks", [*common, *overrides]))


def test_model_properties_are_checked_before_loading(load):
    assert weight_bytes(load("model.name=sums", "tasks.skills=[add]")) == 40
    with pytest.raises(sf.RecipeError, match="'sums': cannot tokenize the tasks of skill 'sort'"):
        load("model.name=sums", "tasks.skills=[add,sort]")
    with pytest.raises(sf.RecipeError, match="'few_shot' for model.name = 'sums'"):
        load("model.name=sums", "tasks.skills=[add]", "tasks.prompt=chat")


def test_raters_fill_the_feedback_store(load, tmp_path):
    recipe = load("feedback=lessons", "feedback.source=polite", "feedback.source.word=thanks")
    with closing(open_store(recipe, 1, tmp_path / "feedback.db")) as store:
        records = {(record.content.prompt, record.content.chosen) for record in store}
    assert records == {("question 1", "thanks"), ("question 3", "thanks")}


def test_a_parser_handles_only_runs_with_its_skills(load):
    load()
    (step,) = graph_of(interpreter_of(["nq"], "phrases").clauses("who wrote Emma")).steps
    assert (step.skill, step.question) == ("nq", ("Trivia: who wrote Emma",))
    assert interpreter_of(["reverse"], "phrases").name == "phrases"


def test_bundled_names_are_reserved():
    with pytest.raises(RegistryError, match="'tiny' is already registered by symphony-fl"):
        sf.register("models", lambda: "owner/model", name="tiny")
