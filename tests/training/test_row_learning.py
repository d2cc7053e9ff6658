"""Partitions, supervised targets, self-play and the shared reward on a user's rows."""

import math
from collections import Counter
from dataclasses import replace

import pytest
from in_this_process import play

from symphony_fl.build.components import (
    count_partitions,
    held_out_tasks,
    install_sources,
    list_validation_tasks,
)
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.build.samplers import build_row_sampler
from symphony_fl.learning.memory.episodes import Counts
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.label_skew import compute_offsets
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.selfplay.row_selfplay import build_proposal_prompt, parse_proposal
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.tasks.curriculum import Curriculum
from symphony_fl.metrics.history import History


def draw_numbers(recipe, agent):
    install_sources(recipe, agent)
    held_out_tasks(recipe)  # an evaluation in between must not change the agent's rows
    return list_numbers(build_row_sampler(recipe, agent, 0, {}).sample(1200, 1, 0))


def list_numbers(tasks):
    return {int(task.example.columns["text"].split()[0]) for task in tasks}


@pytest.fixture
def make_learner(tmp_path):
    memories = []

    def make(recipe):
        policy = recipe_policy(recipe)
        policy.set(policy.initial(0))
        memories.append(recipe_memory(recipe, tmp_path / f"memory{len(memories)}"))
        return recipe_learner(recipe, policy, 0, memories[-1], {})

    yield make
    for memory in memories:
        if memory is not None:
            memory.close()


@pytest.mark.parametrize("partition", ["iid", "dirichlet:0.5", "column:shop"])
def test_agents_divide_all_rows_except_test_and_validation_rows(plan, write_tickets, partition):
    recipe = plan(
        write_tickets(), partition=partition, test=write_tickets("test.csv", [*range(100, 130), 129])
    )
    shares = [draw_numbers(recipe, agent) for agent in range(4)]
    validation = list_numbers(list_validation_tasks(recipe))
    assert sorted([*validation, *(number for share in shares for number in share)]) == list(range(100))
    assert [sum(counts.values()) for counts in count_partitions(recipe)["tickets"]] == list(map(len, shares))
    assert len(held_out_tasks(recipe)) == 31


def test_each_agent_trains_on_its_own_file(plan, write_tickets):
    recipe = plan([write_tickets("a.csv", range(40)), write_tickets("b.csv", range(40, 120))])
    held_out = list_numbers([*held_out_tasks(recipe), *list_validation_tasks(recipe)])
    assert draw_numbers(recipe, 0) == set(range(40)) - held_out
    assert draw_numbers(recipe, 1) == set(range(40, 120)) - held_out


def test_a_changed_file_is_read_again(plan, write_tickets):
    plan(write_tickets())
    assert min(draw_numbers(plan(write_tickets(numbers=range(200, 300))), 0)) >= 200


@pytest.mark.integration
@pytest.mark.parametrize(("supervised", "learns"), [(0, False), (12, True)])
def test_supervised_targets_teach_labels_that_are_never_sampled(
    plan, write_tickets, make_learner, supervised, learns
):
    recipe = plan(
        write_tickets(), "learner.prompts=2", f"learner.supervised={supervised}", "learner.learning_rate=0.01"
    )
    learner = make_learner(recipe)
    learner.improve(1, 60 if learns else 20)
    solved = {attempt.task.answer for attempt in learner.improve(2, 12).attempts if attempt.reward == 1}
    assert solved == ({"late", "money", "account"} if learns else set())


def test_the_curriculum_and_the_shared_reward_choose_among_labels(plan, write_tickets):
    recipe = plan(write_tickets(), "reward.weight=0.9", "tasks.order=random", partition="none")
    shared = {"0.1": 1.0, "0.2": 0.0, "0.3": 1.0}
    assert (
        Counter(task.answer for task in build_row_sampler(recipe, 0, 0, shared).sample(300, 1, 0))["late"]
        > 230
    )
    counts = {("tickets", level): Counts(80, 40, 20, mixed) for level, mixed in ((1, 0), (2, 0), (3, 20))}
    assert (
        Counter(task.answer for task in Curriculum(["tickets"], counts, 0).sample(300, 1, 0))["money"] > 230
    )


def test_proposals_take_the_label_of_their_seed_and_must_be_new(plan, write_tickets):
    plan(write_tickets(), test=write_tickets("test.csv", [300]))
    skill = get_skill("tickets")
    seed = skill.get_task(0)
    assert (
        build_proposal_prompt([skill.get_task(3), seed]).text
        == "Answer: late\nInput: 3 parcel\nInput: 0 parcel\nInput:"
    )
    task = parse_proposal(seed, " 999 parcel")
    assert (task.prompt, task.answer, task.origin) == (seed.prompt.replace("0", "999"), "late", "proposed")
    assert [parse_proposal(seed, text) for text in (" ", "Late", "6 parcel", "300 parcel")] == [None] * 4


@pytest.mark.integration
def test_only_proposals_that_the_solver_agrees_with_are_trained_on(plan, write_tickets, make_learner):
    recipe = plan(
        write_tickets(),
        "selfplay=cells",
        "tasks.rows.template={text}",
        "selfplay.most=8",
        "learner.beta1=0.9",
        "learner.temperature=0.1",
        "selfplay.examples=1",
        "learner.learning_rate=0.01",
    )
    learner, skill = make_learner(recipe), get_skill("tickets")
    tasks = skill.tasks[:30]
    right = parse_proposal(tasks[0], "7 parcel")
    pairs = [
        (learner.settings.form.prompt(learner.gradient.policy.base, t), t.answer) for t in (*tasks, right)
    ]
    pairs += [(build_proposal_prompt([task]), " 7 parcel") for task in tasks]  # whatever label was asked for
    for _ in range(120):
        learner.gradient.imitate(pairs)
    assert list(
        learner.proposer.check_labels(
            learner.gradient, [right, parse_proposal(tasks[1], "7 parcel")], 0, Meter()
        )
    ) == [right]
    learner.settings = replace(learner.settings, learning_rate=1e-6)
    attempts = [attempt.task for round in range(1, 5) for attempt in learner.improve(round, 2).attempts]
    proposed = [task for task in attempts if task.origin == "proposed"]
    assert 0 < len(proposed) <= len(attempts) / 2
    assert {task.answer for task in proposed if task.prompt == right.prompt} == {"late"}


def test_reward_functions_give_the_advantage_and_the_metric_gives_the_score(plan, write_tickets, tmp_path):
    (tmp_path / "reward.py").write_text(
        "def pay(completions, label, **kwargs):\n"
        "    return [None if not c else 8.0 if c == a else -2.0 for c, a in zip(completions, label)]\n"
    )
    plan(write_tickets(), rewards=[f"{tmp_path}/reward.py:pay"])
    rewards, scores = score_groups(get_skill("tickets").tasks[:2], ["late", "no", "", "", "", ""])
    assert rewards.tolist() == [[8, -2, 3], [0, 0, 0]]
    assert scores.tolist() == [[1, 0, 0], [0, 0, 0]]


@pytest.mark.integration
def test_the_main_job_on_rows_shares_rewards_by_label_and_is_reproducible(plan, write_tickets, tmp_path):
    recipe = plan(
        write_tickets(), "selfplay=cells", "agents=2", "rounds=3", "memory.replay=0.3", "tracking.plots=false"
    )
    runs = []
    for name in "ab":
        assert play(recipe, tmp_path / name)["status"] == "completed"
        events = list(History(tmp_path / name / "history.jsonl").events("train"))
        runs.append({(event.round, event.agent): event.adapter for event in events})
    assert runs[0] == runs[1] and len(set(runs[0].values())) == 6
    assert {"reward_shared/0.1", "proposals/accepted", "supervised/loss", "memory/tasks"} <= events[
        -1
    ].metrics.keys()


def test_offsets_along_a_label_sum_to_its_log_prior_ratio():
    labels = [[1, 2, 9], [1, 3, 9], [4, 9]]
    offsets = compute_offsets(labels, [6, 0, 3], [12, 12, 6])
    sums = [sum(offsets[tuple(label[:n])][token] for n, token in enumerate(label)) for label in labels]
    assert sums == pytest.approx([math.log(1.6), math.log(0.1), math.log(1.6)], abs=1e-12)


@pytest.mark.parametrize(
    ("files", "ratios"),
    [
        ([(2, 0, 38), (2, 0, 38)], (1.0, 1.0)),  # equal frequencies need no correction
        ([(20, 0, 20), (0, 0, 160)], (4.6, 0.6)),  # the pooled share of the first label is a tenth
        ([(2, 0, 38)], (1.0, 1.0)),  # a device
    ],
)
def test_logit_adjustment_keeps_a_rare_label_rare(plan, write_tickets, make_learner, files, ratios):
    paths = [
        write_tickets(
            f"{agent}.csv",
            [3000 * (agent + 1) + 3 * n + kind for kind, rows in enumerate(counts) for n in range(rows)],
        )
        for agent, counts in enumerate(files)
    ]
    alone = ["learner.adjust_logits=true", "agents=1"] if len(files) == 1 else []
    test = write_tickets("test.csv", [0, 2, 3, 5])
    learner = make_learner(plan(paths, "tasks.validation=0", "tasks.rows.name=tickets", *alone, test=test))
    base = learner.gradient.policy.base
    prompt = learner.settings.form.prompt(base, get_skill("tickets").get_task(0))
    offsets = learner.supervision._compute_offsets(base.tokenizer, "tickets", prompt)[()]
    firsts = base.transformers_tokenizer().convert_tokens_to_ids(["l", "a"])
    assert [math.exp(offsets[token]) for token in firsts] == pytest.approx(ratios)


def test_a_device_corrects_only_for_the_labels_that_it_lacks():
    offsets = compute_offsets([[1], [2], [3]], [95, 5, 0], [95, 5, 0])[()]
    assert offsets[1] == pytest.approx(offsets[2]) and offsets[3] == pytest.approx(math.log(0.1))
