"""The plans of `train`: their snapshots, their reasons, and their independence of restated values."""

import json
import random

import pytest
from planned_jobs import CASES, SNAPSHOT, Jobs

from scripts.write_docs import DOCS, GENERATED, render_defaults
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import escape_references
from symphony_fl.tracking.datasets import hash_task
from symphony_fl.tracking.tracker import flat_items
from symphony_fl.training.alternatives import derive_alone, derive_fedavg, derive_pooled

PLANS = json.loads(SNAPSHOT.read_text())


@pytest.fixture(scope="module")
def jobs(tmp_path_factory):
    return Jobs(tmp_path_factory.mktemp("jobs"))


def restate(recipe):
    """Return an override for every option that the run reads."""
    values = recipe.model_dump(exclude=set(recipe.strategy.unread))
    (values["tasks"]["rows"],) = values["tasks"]["rows"]
    if not values["tasks"]["rows"]["source"]:  # a plan for devices hides its sample
        del values["tasks"]["rows"]["source"]
    items = escape_references(flat_items(values)).items()
    return [f"{key}={value if isinstance(value, str) else json.dumps(value)}" for key, value in items]


@pytest.mark.parametrize("case", CASES)
def test_a_plan_equals_its_snapshot_whichever_values_are_restated(jobs, case):
    recipe = jobs.plan(case)
    assert jobs.dump(recipe) == PLANS[case]
    if " " not in case:
        for derive in (derive_fedavg, derive_alone, derive_pooled):
            assert hash_task(check_recipe(derive(recipe))) == hash_task(recipe)
    overrides = restate(recipe)
    random.Random(case).shuffle(overrides)
    for part in (overrides[0::3], overrides[1::3], overrides[2::3]):
        assert flat_items(jobs.dump(jobs.plan(case, *part))) == flat_items(PLANS[case])


@pytest.mark.parametrize(
    ("case", "override"),
    [
        ("labels agents=12", "ledger=false"),
        ("reward", "selfplay=none"),
        ("many_labels", "selfplay=none"),
        ("sql", "tasks.validation=64"),
    ],
)
def test_conflicts_depend_on_values(jobs, case, override):
    assert jobs.dump(jobs.plan(case, override)) == PLANS[case]


def test_a_plan_explains_its_values(jobs):
    lines = []
    jobs.plan("labels --large agents=12 learner.steps=5", report=lines.append, explain=True)
    origins = {word: lines[index - 1] for index, line in enumerate(lines) for word in line.split()}
    assert origins["exchange.rule.name=tree"].startswith("preset general: Relays sum")
    assert origins["learner.supervised=8"].startswith("preset text")
    assert origins["learner.learning_rate=0.00058"].startswith("adjustment scale")
    assert origins["learner.steps=5"].startswith("your arguments") and "learner.steps=3" not in origins


def test_the_documented_defaults_are_the_presets():
    assert (DOCS / "defaults.md").read_text(encoding="utf-8") == GENERATED + render_defaults()
