"""`symphony teach` on the toy model."""

from contextlib import closing

import numpy as np
import pytest
from answering_run import answering_run

from clients.agents.greedy_answers import answer_tasks
from clients.agents.validation import score_uncorrected
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.feedback import list_corrected_prompts, open_store
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.feedback.contents import Demonstration, Reward
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.serving.teaching import teaching_of
from symphony_fl.storage.folders import home_folder


@pytest.fixture
def teach(tmp_path):
    """Return a function that gives the first of two agents feedback, and returns the recipe of `teach`."""
    answering_run(tmp_path, [{"reverse": 0.9}] * 2)

    def give(*contents):
        with closing(FeedbackStore(home_folder(tmp_path, 0) / FILE)) as store:
            store.add(list(map(Record, contents)))
        return load_recipe(str(tmp_path / "recipe.json"), teaching_of(tmp_path))

    return give


def test_every_agent_draws_from_all_corrections_and_only_its_own_rewards(teach, tmp_path):
    corrections = [Demonstration(f"question {number}", "answer") for number in range(40)]
    recipe = teach(*corrections, Reward("question", "answer", 1.0))
    with closing(open_store(recipe, 1, tmp_path / FILE)) as store:
        assert store.count("demonstration", held_out=True)
        kinds = ["demonstration", "reward"]
        drawn = store.draw(kinds, 99, np.random.default_rng(0), held_out=None)
        assert {record.content for record in drawn} == set(corrections)
        assert len(store.draw(kinds, 8, np.random.default_rng(0), held_out=None)) == 8


def test_corrected_tasks_do_not_count_for_keeping_the_start(teach):
    recipe = teach()
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0))
    answers = answer_tasks(policy, recipe, held_out_tasks(recipe), recipe.learner.max_new_tokens)
    assert 0 < score_uncorrected(answers, list_corrected_prompts(recipe)) < 1
    wrong = [task for task, score in zip(answers.tasks, answers.scores, strict=True) if score < 1]
    recipe = teach(*(Demonstration(task.prompt, task.answer) for task in wrong))
    assert score_uncorrected(answers, list_corrected_prompts(recipe)) == 1
