import pytest
from pretrained import smollm2_or_skip
from random_models import save_random_model

from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.report import Meter
from symphony_fl.learning.skills import get_skill
from symphony_fl.storage.verdicts import MAX_STORED, Verdict, read_verdicts, store_verdicts

PEARS = " Mira has 12 pears and eats 5. How many pears are left?\nE: 12 * 5"
TOWN = " Anka lives in Rodelburg. Tilo works for Varex. Mona is the friend of Anka.\nQ: Where does Anka live?\nA: "


def check_labels(folder, model, proposals):
    small = "learner.samples=4 learner.max_new_tokens=40 learner.temperature=0.2 selfplay.bootstrap=0".split()
    recipe = load_recipe(
        "selfplay", [f"model.name={model}", "tasks.skills=[gsm8k,nq,sort]", "tasks.split=all", *small]
    )
    policy, memory, meter = recipe_policy(recipe), recipe_memory(recipe, folder / "memory"), Meter()
    policy.set(policy.initial(0))
    tasks = [get_skill(skill).parse_proposal(text, 1) for skill, text in proposals]
    checked = recipe_learner(recipe, policy, 0, memory, {}).check_labels(tasks, 0, meter)
    memory.close()
    return [task and task.answer for task in checked], meter.report(1).figures


def test_unconfirmed_labels_are_dropped(tmp_path):
    model = save_random_model(tmp_path / "model", "llama", max_position_embeddings=2048)
    answers, metrics = check_labels(tmp_path, model, [("gsm8k", PEARS), ("nq", f"{TOWN}Varex")])
    assert answers == [None, None]
    assert metrics == {"proposals/accepted": 0, "proposals/rejected_round_trip": 1}


@pytest.mark.slow
def test_pretrained_solver_confirms_only_the_right_label(tmp_path):
    smollm2_or_skip()
    proposals = [("gsm8k", PEARS), ("nq", f"{TOWN}Varex"), ("nq", f"{TOWN}Rodelburg")]
    assert check_labels(tmp_path, "smollm2", proposals)[0] == [None, None, "Rodelburg"]


def test_rejections_do_not_displace_the_accepted_sample(tmp_path):
    accepted = Verdict("question", "answer", "")
    store_verdicts(tmp_path, [accepted, accepted])
    rejected = [Verdict(str(n), "answer", "invalid") for n in range(2 * MAX_STORED)]
    store_verdicts(tmp_path, rejected)
    assert read_verdicts(tmp_path) == [accepted, *rejected[MAX_STORED:]]
