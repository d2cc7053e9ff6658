"""Runs with composed questions and a vote among candidate queries."""

from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from random_models import random_model
from shop_database import write_shop

import symphony_fl as sf
from clients.agents import validation
from clients.agents.greedy_answers import Answers
from symphony_fl.build.components import build_row_skill, list_validation_tasks
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.examples import DATA
from symphony_fl.learning.model.forward_choice import forward_of
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.sampling import GreedyAnswer, generate, generate_answers
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.rl.supervised import Supervision
from symphony_fl.learning.skills import get_skill
from symphony_fl.serving.modelfile import build_modelfile
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.skill import LEVELS, DatabaseSkill

SHOP, OPTIONS = DATA / "shop.sqlite", ("tasks.rows.candidates=3",)


def test_composed_queries_need_candidates(plan):
    with pytest.raises(sf.RecipeError, match="candidates=8"):
        plan(SHOP, "tasks.rows.candidates=0")


def test_the_short_and_the_plain_query_are_both_right(plan, tmp_path):
    recipe = plan(write_shop(tmp_path / "shop.sqlite"), *OPTIONS, "tasks.held_out=8")
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    tasks = (skill.generate(np.random.default_rng(seed), LEVELS["join"]) for seed in range(100))
    task = next(task for task in tasks if " JOIN " in task.answer)
    plain = resolve_query(skill.schema, task.answer).sql
    assert " ON " in plain and " ON " not in task.answer
    assert skill.verify(task, plain) == skill.verify(task, task.answer) == 1
    untrained = sf.Predictor(recipe, None).predict(["How many?"], max_new_tokens=3)[0]
    assert untrained.unsure and untrained.error and untrained.confidence == 0


def test_the_search_finds_distinct_allowed_candidates_whatever_the_batch(plan, write_tickets):
    policy, seen = recipe_policy(plan(write_tickets())), []
    model = policy.forward(train=False), policy.base.tokenizer
    options = {"max_new_tokens": 6, "temperature": 0, "seed": None}
    vote = SimpleNamespace(
        candidates=4,
        allows=lambda text, has_ended: text.isascii() and text.isalnum() and not has_ended,
        choose=lambda texts, logprobs: seen.append((texts, logprobs)) or (2, "winner", 0.75),
    )
    plain, voted = Prompt("a longer prompt"), Prompt("two", vote=vote)
    greedy, answers = (
        generate(*model, [plain], **options),
        generate_answers(*model, [plain, voted], **options),
    )
    alone = generate_answers(*model, [voted], **options)
    assert answers.texts == [greedy.texts[0], "winner"]
    assert answers.confidences() == pytest.approx([greedy.confidences()[0], 0.75], rel=1e-3)
    texts, logprobs = seen[0]
    assert texts == seen[1][0] and len(set(texts)) == 4 and all(map(str.isalnum, texts))
    with torch.no_grad():
        exact = completion_logprobs(
            model[0], alone.prompt_ids, alone.prompt_mask, alone.completion_ids, alone.completion_mask
        )
    assert logprobs == sorted(logprobs, reverse=True) and logprobs[2] == pytest.approx(
        float(exact.sum()), abs=1e-3
    )
    assert generate_answers(
        *model, [voted], **options, observe=lambda row, ids: len(ids) == 2
    ).logprobs.shape == (1, 2)


@pytest.mark.parametrize("stop", [(), ("\n",)])
def test_a_vote_gets_the_models_scores_of_its_proposals(plan, write_tickets, stop):
    policy = recipe_policy(plan(write_tickets()))
    forward = policy.forward(train=False)
    tokenizer = policy.base.tokenizer
    texts = ["one", "one more"]
    scores = []

    def judge(completions, logprobs, score):
        scores.extend([*score(texts), *score(["x " * forward.context])])
        return 0, "winner", 1.0

    vote = SimpleNamespace(candidates=1, allows=lambda *_: True, choose=judge, judge=judge)
    prompt = Prompt("Say:\n", stop=stop, vote=vote)
    generate_answers(forward, tokenizer, [prompt], max_new_tokens=1, temperature=0, seed=None)
    exact = encoded(tokenizer, [(prompt, text) for text in texts], forward.device).logprobs(forward)
    assert scores == pytest.approx([*exact.sum(1).tolist(), -np.inf], abs=1e-3)


def test_only_unsolved_tasks_are_taught(plan, tmp_path, monkeypatch):
    recipe = plan(
        SHOP, "learner.supervise=unsolved", "learner.steps=1", "learner.prompts=4", "learner.samples=2"
    )
    learner = recipe_learner(recipe, recipe_policy(recipe), 0, recipe_memory(recipe, tmp_path / "memory"), {})
    learner.gradient.settings = replace(learner.settings, max_new_tokens=2)
    attempted, taught = set(), set()
    # The random model solves nothing.
    monkeypatch.setattr(
        DatabaseSkill, "verify", lambda _, task, text: attempted.add(task) or task.difficulty % 2
    )
    monkeypatch.setattr(
        Supervision, "compute_losses", lambda _, gradient, tasks, meter: taught.update(tasks) or ()
    )
    learner.improve(1, 1)
    assert len(attempted) == 4 + recipe.learner.supervised > len(taught) > 0
    assert taught == {task for task in attempted if not task.difficulty % 2}


def test_control_questions_have_results_whatever_the_owner_excludes(plan):
    recipe = plan(SHOP, "tasks.rows.exclude=['*.age']", "tasks.held_out=2")
    tasks, skill = list_validation_tasks(recipe), get_skill("shop")
    assert (len(tasks), recipe.tasks.validate_every, recipe.tasks.patience) == (32, recipe.rounds, 0)
    for task in tasks:
        with skill.find_expected(task).schema.open() as database:
            assert database.query(task.answer)


def test_control_questions_keep_the_last_adapter_that_is_not_clearly_worse(plan, tmp_path, monkeypatch):
    recipe, best = plan(SHOP), []
    tasks, home = list_validation_tasks(recipe), tmp_path / "agents/0000"
    home.mkdir(parents=True)
    for round, right in enumerate([16, 13, 30, 14, 13]):
        replies = {
            row: GreedyAnswer("x", float(row < right), float(row < right), 1.0) for row in range(len(tasks))
        }
        answers = Answers(tasks, replies, Counter(), None)
        monkeypatch.setattr(validation, "answer_tasks", lambda *_, answers=answers, **options: answers)
        best.append(
            validation.validate_adapter(recipe_policy(recipe), recipe, round, home)["validation/best_round"]
        )
    assert best == [0, 0, 2, 3, 3]
    replies.update({row: replace(replies[row], confidence=0.4) for row in range(16, 32)})
    assert answers.describe_completions().items() >= {"sure": 0.5, "right_if_sure": 13 / 16}.items()


def test_a_model_that_leaves_out_joins_gets_no_modelfile(plan):
    with pytest.raises(sf.RecipeError, match="leaves out joins"):
        build_modelfile(plan(SHOP), "", print)
    assert build_modelfile(plan(SHOP, "tasks.rows.grammar=templates", "tasks.rows.candidates=0"), "", print)


def test_a_model_whose_cache_cannot_be_copied_searches_with_one_beam(plan):
    tokenizer, forward = recipe_policy(plan(SHOP)).base.tokenizer, forward_of(random_model("lfm2").eval())
    vote = SimpleNamespace(
        candidates=4, allows=lambda *_: True, choose=lambda texts, _: (0, "|".join(texts), 1.0)
    )
    prompts, options = (
        [Prompt(text, vote=vote) for text in ("a", "b c")],
        {"max_new_tokens": 4, "temperature": 0, "seed": None},
    )
    greedy = [generate(forward, tokenizer, [prompt], **options).texts[0] for prompt in prompts]
    assert (
        not forward.forks_cache and generate_answers(forward, tokenizer, prompts, **options).texts == greedy
    )
