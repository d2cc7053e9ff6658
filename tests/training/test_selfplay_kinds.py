"""Votes on unlabelled rows, written prompts for rewards, the gate, and the defaults among them."""

import csv
from dataclasses import replace

import numpy as np
import pytest
import torch
from in_this_process import play

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.build.preflight import preflight
from symphony_fl.build.proposers import choose_places
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.grpo import Places
from symphony_fl.learning.rl.supervised import measure_loss
from symphony_fl.learning.selfplay.gate import MIN_SHARE, compute_share
from symphony_fl.learning.selfplay.row_selfplay import parse_proposal
from symphony_fl.learning.skills import get_skill
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import summary_table
from symphony_fl.sources.rows.votes import choose_labels, score_labels
from symphony_fl.storage.folders import home_folder
from symphony_fl.storage.validation_scores import read_validation_scores, store_validation_score

KINDS = [("parcel", "late"), ("refund", "money"), ("login", "account")]
FLAT = ["curriculum=uniform", "reward=local"]


def write_table(path, header, rows):
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([header, *rows])
    return str(path)


@pytest.fixture
def few(tmp_path):
    """Two labelled rows per label and 60 without, and a test file that repeats three of those."""
    rows = [(f"{n} {KINDS[n % 3][0]}", KINDS[n % 3][1] if n < 6 else "") for n in range(66)]
    test = [(text, KINDS[n % 3][1]) for n, (text, _) in enumerate(rows[-3:])]
    return [
        write_table(tmp_path / name, ("text", "label"), one)
        for name, one in (("few.csv", rows), ("test.csv", test))
    ]


def build_learner(recipe, folder=None):
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0))
    return recipe_learner(recipe, policy, 0, folder and recipe_memory(recipe, folder / "memory"), {})


def test_self_play_is_on_only_where_it_gains(plan, write_tickets, few, tmp_path):
    (tmp_path / "docs").mkdir()
    for number in range(8):
        (tmp_path / f"docs/{number}.md").write_text(f"the mill{number} was sold in {1900 + number}.")
    assert plan(write_tickets()).selfplay.name == "none"
    assert plan(write_tickets(), "selfplay.group=2").selfplay.name == "cells"
    assert plan(few[0], test=few[1]).selfplay.name == "votes"
    for overrides, passages, targets in (
        ([], 0, 0),
        (["selfplay.passages=0"], 0, 0),
        (["selfplay=grounded"], 8, 4),
    ):
        recipe = plan(tmp_path / "docs", *overrides)
        assert (recipe.selfplay.passages, recipe.learner.supervised) == (passages, targets)
    assert (
        build_learner(
            plan(tmp_path / "docs", "selfplay.passages=0", "selfplay.bootstrap=0"), tmp_path
        ).proposer
        is None
    )


def test_agents_divide_the_unlabelled_rows_and_never_draw_a_test_row(plan, few, tmp_path):
    more = write_table(tmp_path / "more.csv", ["Message"], [[f"{n} parcel"] for n in (0, 100, 101, 102, 103)])
    recipe, lines = plan(few[0], "agents=2", test=few[1], unlabelled=more), []
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(2)]
    drawn = [
        skill.extract_input(task.prompt)
        for skill in skills
        for task in skill.draw_unlabelled(np.random.default_rng(0), 99)
    ]
    assert sorted(int(text.split()[0]) for text in drawn) == [*range(6, 63), 100, 101, 102, 103]
    preflight(recipe, lines.append, local=True)
    assert "65 unlabelled rows" in str(lines) and "no answer" not in str(lines)


def test_a_text_file_holds_one_input_per_line_and_blank_answers_are_divided_at_random(plan, few, tmp_path):
    (tmp_path / "more.txt").write_text("Hello, my parcel\n\nrefund; please\n")
    recipe = plan(
        few[0], "agents=2", partition="column:label", test=few[1], unlabelled=str(tmp_path / "more.txt")
    )
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(2)]
    assert [skill.count_unlabelled() for skill in skills] == [31, 31]
    assert skills[0].own_unlabelled[1][0].examples.column("text") == ["Hello, my parcel", "refund; please"]


def test_a_few_unlabelled_rows_get_few_places(plan, write_tickets, tmp_path):
    more = write_table(tmp_path / "more.csv", ["text"], [[f"{n} box"] for n in range(40)])
    assert choose_places(plan(write_tickets(), unlabelled=more), 0) == Places(0, 2)


def test_label_scores_are_the_models_probabilities_of_the_distinguishing_tokens(plan, few):
    learner = build_learner(plan(few[0], *FLAT, test=few[1]))
    tasks, settings = get_skill("few").test_tasks(), replace(learner.settings, max_new_tokens=2)
    scores = score_labels(learner.gradient, tasks, ["late", "lost", "money"])
    for column, (label, tokens) in enumerate((("late", 2), ("lost", 2), ("money", 1))):
        target = [replace(tasks[1], answer=label)]
        loss, _ = measure_loss(learner.gradient.policy, replace(settings, max_new_tokens=tokens), target)
        assert float(scores[1, column]) == pytest.approx(-loss, abs=1e-4)


def test_balance_corrects_a_biased_solver_but_invents_no_label_for_a_skewed_agent():
    def count(scores, balance):
        return [label for label, _ in choose_labels(torch.tensor(scores), "abc", balance)]

    biased = [[9.0, 0, 0], [1, 0, -9], [1, -9, 0]] * 5
    assert count(biased, 0) == ["a"] * 15 and count(biased, 1) == list("abc") * 5
    skewed = [[6.0 + row, row % 2, 0] for row in range(15)]
    assert count(skewed, 1) == ["a"] * 15 and set(count(skewed, 100)) == set("abc")


def test_votes_keep_a_rare_label_rare(plan, write_tickets, monkeypatch, tmp_path):
    rows = write_tickets("rare.csv", [1, 4, *range(0, 102, 3)])  # with the added rows, a tenth is `money`
    unlabelled, test = write_tickets("more.csv", range(200, 260)), write_tickets("test.csv", [300, 301])
    options = "selfplay.confidence=0", "selfplay.warmup=0", "tasks.validation=0", "agents=1"
    learner = build_learner(plan(rows, *options, unlabelled=unlabelled, test=test), tmp_path)
    monkeypatch.setattr("symphony_fl.sources.rows.votes.pool_votes", lambda *arguments: None)

    def count_rare(margins):
        scores = torch.tensor([[0.0, margin] for margin in margins])
        monkeypatch.setattr("symphony_fl.sources.rows.votes.score_labels", lambda *arguments: scores)
        proposer = replace(learner.proposer, pool=len(margins), wanted=20)
        return [task.answer for task in proposer.propose(learner.gradient, 1, Meter())[0]].count("money")

    assert (
        count_rare([-1.0, -6.0, -6.0, -6.0] * 10) == 0
    )  # a shift towards equal use would turn the close votes
    assert count_rare([-20.0, 20.0] * 20) == 2


def test_similar_rows_pool_their_votes_unless_words_are_unrelated_to_them():
    rng, labels = np.random.default_rng(0), ["a", "b", "c"]
    truth = np.arange(300) % 3
    texts = [" ".join(f"word{label}x{n}" for n in rng.choice(8, 3)) for label in truth]
    scores = torch.tensor(4 * np.eye(3)[truth[:48]] + rng.normal(0, 3, (48, 3)))

    def count_right(votes):
        return sum(label == labels[index] for (label, _), index in zip(votes, truth, strict=False))

    alone = choose_labels(scores, labels, 1.0)
    assert count_right(alone) < 40 and count_right(choose_labels(scores, labels, 1.0, texts)) == 48
    for unrelated in (list(rng.permutation(texts)), ["?"] * 300):
        assert choose_labels(scores, labels, 1.0, unrelated) == alone


def test_pooling_does_not_give_a_missing_label_to_a_part_of_another():
    rng = np.random.default_rng(0)
    texts = [" ".join(f"word{row % 3}x{n}" for n in rng.choice(8, 3)) for row in range(300)]
    scores = torch.tensor(8 * np.eye(3)[np.arange(48) % 3 // 2] + rng.normal(0, 1, (48, 3)))
    assert [label for label, _ in choose_labels(scores, ["a", "b", "c"], 1.0, texts)] == ["a", "a", "b"] * 16


def test_votes_start_after_the_warmup_and_leave_places_to_labelled_rows(plan, few):
    learner = build_learner(
        plan(few[0], *FLAT, "selfplay.confidence=0", "selfplay.warmup=1", "agents=1", test=few[1])
    )
    assert learner.proposer.propose(learner.gradient, 1, Meter()) == ([], [])
    proposals, _ = learner.proposer.propose(learner.gradient, 2, Meter())
    _, targets = learner.compose_step(proposals[::3], 2, 0)
    assert [task.origin for task in targets] == ["generated"] * 2 + ["proposed"] * 6
    assert all(get_skill("few").verify(task, task.answer) == 1 for task in proposals)
    meter = Meter()
    assert replace(learner.proposer, confidence=1.0).propose(learner.gradient, 2, meter) == ([], [])
    assert {verdict.fault for verdict in meter.verdicts} == {"unsure"}


def test_free_answers_are_voted_by_agreement(plan, tmp_path):
    rows = [(f"say {n}", f"w{n}" if n < 30 else "") for n in range(40)]
    data = write_table(tmp_path / "free.csv", ("prompt", "answer"), rows)
    learner = build_learner(
        plan(data, *FLAT, "selfplay=votes", "selfplay.warmup=0", "agents=1", "learner.temperature=0.01")
    )
    learner.gradient.optimizer.rate, base = 0.02, learner.gradient.policy.base
    pairs = [(learner.settings.form.prompt(base, task), "ok") for task in get_skill("free").tasks[:8]]
    for _ in range(40):
        learner.gradient.imitate(pairs)
    proposals, _ = learner.proposer.propose(learner.gradient, 1, Meter())
    assert proposals and {task.answer for task in proposals} == {"ok"}


def write_reward(tmp_path, arguments, expression):
    (tmp_path / "pay.py").write_text(
        f"def pay(completions, {arguments}, **kwargs):\n    return {expression}\n"
    )
    return [f"{tmp_path}/pay.py:pay"]


def test_written_prompts_are_judged_by_the_users_reward(plan, tmp_path):
    data = write_table(
        tmp_path / "seeds.csv", ("prompt", "source"), [(f"tell of {n}", "web") for n in range(30)]
    )
    rewards = write_reward(tmp_path, "prompts", "[len(text) / 99 for text in completions]")
    recipe = plan(data, *FLAT, "selfplay=prompts", "learner.max_new_tokens=4", rewards=rewards)
    preflight(recipe, print, local=True)
    learner, skill = build_learner(recipe), get_skill("seeds")
    task = parse_proposal(skill.tasks[0], " tell of cats")
    assert task.example.columns == {"prompt": "tell of cats", "source": None}
    assert skill.score([task], ["abc"])[0] == [3 / 99] and learner.compose_step([task], 1, 0)[0][-1] == task
    first = Meter()
    learner.proposer.propose(learner.gradient, 1, first)
    learner.gradient.policy.set(learner.gradient.policy.get() + 0.5)
    second = Meter()
    learner.proposer.propose(learner.gradient, 1, second)
    assert first.verdicts and first.verdicts == second.verdicts  # the base model writes them


@pytest.mark.parametrize(
    ("argument", "expression"),
    [
        ("source", "[len(str(one)) for one in source]"),
        ("prompts", "[len(one) for one in kwargs['source']]"),
        ("prompts", "[one and 1.0 for one in kwargs['source']]"),
    ],
)
def test_a_reward_that_needs_other_columns_is_rejected_up_front(plan, tmp_path, argument, expression):
    data = write_table(
        tmp_path / "seeds.csv", ("prompt", "source"), [(f"tell of {n}", "web") for n in range(30)]
    )
    recipe = plan(data, "selfplay=prompts", rewards=write_reward(tmp_path, argument, expression))
    with pytest.raises(RecipeError, match="no values in 'source'"):
        preflight(recipe, print, local=True)


def test_proposals_for_rows_with_answers_keep_the_answer_column_for_the_reward(plan, write_tickets, tmp_path):
    plan(
        write_tickets(),
        "selfplay=cells",
        rewards=write_reward(tmp_path, "label", "[len(one) for one in label]"),
    )
    task = parse_proposal(get_skill("tickets").tasks[1], "my cash")
    assert task.example.columns == {"text": "my cash", "label": "money", "shop": None}


@pytest.mark.parametrize(
    ("scores", "share"),
    [
        ([], 1),
        ([0.2, 0.8, 0.77], 1),
        ([0.8, 0.7], 0.5),
        ([0.8, 0.7, 0.6, 0.78], 0.25),
        ([0.8, 0.6, 0.6, 0.9], 0.5),
        ([1] + [0] * 9, MIN_SHARE),
    ],
)
def test_the_gate_halves_at_a_fall_and_doubles_at_a_new_best(scores, share):
    assert compute_share(scores, 64) == share


def test_stored_scores_follow_their_rows_and_ignore_later_rounds(tmp_path):
    for round, score in ((0, 0.1), (2, 0.3), (1, 0.9), (1, 0.2)):
        store_validation_score(tmp_path, round, score, "a", 8)
    assert read_validation_scores(tmp_path).list_before(2) == [0.1, 0.2]
    store_validation_score(tmp_path, 3, 0.5, "b", 4)
    assert read_validation_scores(tmp_path).scores == {3: 0.5}
    (tmp_path / "validation.json").write_text("{")
    assert not read_validation_scores(tmp_path).scores


def test_a_fall_in_validation_shrinks_self_play_and_the_report_says_so(plan, write_tickets, tmp_path, caplog):
    more = write_table(tmp_path / "more.csv", ["text"], [[f"{n} box"] for n in range(400)])
    overrides = ["rounds=2", "agents=1", "learner.steps=1", "selfplay.warmup=0", "tracking.plots=false"]
    recipe = plan(write_tickets(), *overrides, "selfplay.pool=4", unlabelled=more)
    assert choose_places(recipe, 0) == Places(1, 6) and choose_places(recipe, 0, 0.5) == Places(0, 3)
    play(recipe.model_copy(update={"rounds": 1}), tmp_path / "run")
    home = home_folder(tmp_path / "run", 0)
    stored = read_validation_scores(home)
    store_validation_score(home, 0, 1.0, stored.rows, stored.count)  # the random model starts at 0
    result = play(recipe, tmp_path / "run")
    assert History(tmp_path / "run/history.jsonl").mean("train", "selfplay/share") == {1: 1.0, 2: 0.5}
    assert "50% in the last round" in summary_table(result) and "share shrinks from round 2" in caplog.text
