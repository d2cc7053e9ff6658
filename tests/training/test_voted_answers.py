"""Runs with composed questions and a vote among candidate queries."""

from dataclasses import replace

import numpy as np
import pytest
from shop_database import write_shop

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy
from symphony_fl.examples import DATA
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.sampling import generate, generate_answers
from symphony_fl.learning.skills.base import Vote
from symphony_fl.sources.databases.skill import LEVELS

SHOP, OPTIONS = DATA / "shop.sqlite", ("tasks.rows.grammar=composed", "tasks.rows.candidates=3")


def test_composed_queries_need_candidates(plan):
    with pytest.raises(sf.RecipeError, match="candidates=8"):
        plan(SHOP, OPTIONS[0])


def test_the_short_and_the_plain_query_are_both_right(plan, tmp_path):
    recipe = plan(write_shop(tmp_path / "shop.sqlite"), *OPTIONS, "tasks.held_out=8")
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    tasks = (skill.generate(np.random.default_rng(seed), LEVELS["join"]) for seed in range(100))
    task = next(task for task in tasks if " JOIN " in task.answer)
    _, plain, support = skill.build_vote(task).choose([task.answer])
    assert " ON " in plain and " ON " not in task.answer and support == 1
    assert skill.verify(task, plain) == skill.verify(task, task.answer) == 1
    untrained = sf.Predictor(recipe, None).predict(["How many?"], max_new_tokens=3)[0]
    assert untrained.unsure and untrained.error and untrained.confidence == 0


def test_candidates_start_with_the_greedy_one_whatever_the_batch(plan, write_tickets):
    policy, seen = recipe_policy(plan(write_tickets())), []
    model, options = (
        (policy.forward(train=False), policy.base.tokenizer),
        {"max_new_tokens": 6, "temperature": 0, "seed": None},
    )
    plain = [Prompt("one"), Prompt("two")]
    voted = replace(plain[1], vote=Vote(4, lambda texts: seen.append(texts) or (2, "winner", 0.75)))
    greedy, answers = (
        generate(*model, plain, **options),
        generate_answers(*model, [plain[0], voted], **options),
    )
    generate_answers(*model, [voted], **options)
    assert answers.texts == [greedy.texts[0], "winner"]
    assert answers.confidences() == pytest.approx([greedy.confidences()[0], 0.75], rel=1e-3)
    assert seen[0] == seen[1] and seen[0][0] == greedy.texts[1] and len(set(seen[0])) > 1
