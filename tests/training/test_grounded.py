"""Self-play on documents, with a small model that memorizes the replies under test."""

import pytest

from clients.agents.agent import Agent
from clients.home.home import Home
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.report import Meter
from symphony_fl.sources.documents.grounded.learner import NO_CONTEXT, judge_questions
from symphony_fl.sources.documents.grounded.questions import (
    Question,
    build_task,
    find_text_fault,
    format_proposal,
    parse_proposal,
)
from symphony_fl.sources.documents.grounded.warm_start import load_seed_questions
from symphony_fl.storage.verdicts import read_verdicts

PASSAGE = "Anka Reiss moved to Rodelburg in 1999 and founded a bakery with 1,200 ovens."


@pytest.fixture
def documents(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path / "cache"))
    folder = tmp_path / "notes"
    folder.mkdir()
    for n in range(12):
        (folder / f"{n}.txt").write_text(
            f"The ferry {n} left Port Velmar in {1900 + n} with {30 + n} crates of tea."
        )
    return folder


@pytest.fixture
def learner(plan, documents, tmp_path):
    recipe = plan(
        documents,
        "selfplay=grounded",
        "learner.learning_rate=0.01",
        "learner.temperature=0.05",
        template="{context} {question}",
    )
    policy, memory = recipe_policy(recipe), recipe_memory(recipe, tmp_path / "memory")
    policy.set(policy.initial(0))
    yield recipe_learner(recipe, policy, 0, memory, {})
    memory.close()


@pytest.mark.parametrize("answer", ["Varex", "Rodel", "200", "1", "a", " ", "(.*"])
def test_answer_must_be_a_whole_span(answer):
    assert parse_proposal(PASSAGE, f"Where did Anka move? Answer: {answer}") is None


@pytest.mark.parametrize(
    ("answer", "question", "fault"),
    [
        ("rodelburg.", "Where did Anka move?", ""),
        ("Anka Reiss", "Who is Reiss?", "leaked_answer"),
        ("in 1999", "Which year did Anka move in?", ""),
        ("a bakery", "How many ovens did Anka have?", "wrong_type"),
        ("1999", "When was the railway station closed?", "off_topic"),
        (PASSAGE, "What happened?", "long_answer"),
    ],
)
def test_text_checks(answer, question, fault):
    proposal = parse_proposal(PASSAGE, f"{question} Answer: {answer}")
    assert proposal.answer in PASSAGE and find_text_fault(proposal) == fault


def test_seed_questions_have_the_proposers_format():
    for seed in load_seed_questions():
        assert parse_proposal(seed.context, format_proposal(seed)).answer.lower() == seed.answer.lower()


def test_judge_needs_the_answer_with_the_passage_and_not_without(learner):
    good, wrong, known = (
        Question("b c d rows", f"{word} is rows?", word[0]) for word in ("bbbb", "cccc", "dddd")
    )
    replies = {good: "b", wrong: "x", known: "d", good._replace(context=NO_CONTEXT): "x"}
    replies[known._replace(context=NO_CONTEXT)] = "d"
    gradient = learner.gradient
    form, base = gradient.settings.form, gradient.policy.base
    for _ in range(80):
        gradient.imitate(
            [(form.prompt(base, build_task("notes", asked)), text) for asked, text in replies.items()]
        )
    questions = {build_task("notes", asked): asked for asked in (good, wrong, known)}
    rates, faults = judge_questions(gradient, questions, 0.5, 0, Meter())
    assert list(faults.values()) == ["", "round_trip", "needs_no_passage"]
    assert rates == {build_task("notes", good): 1.0}


def test_proposer_rewards_and_batches(learner):
    hard, easy, rejected = (build_task("notes", Question(PASSAGE, text, "1999")) for text in "abc")
    rewards = learner.proposer.compute_rewards([hard, easy, easy, rejected, None], {hard: 0.5, easy: 1.0})
    assert rewards.tolist() == pytest.approx([1, 0.5 / 2**0.5, 0.5 / 2**0.5, 0, 0])
    prompts, targets = learner.compose_step([hard, easy], 1, 0)
    assert prompts == [hard] and targets[:2] == [easy, hard]
    assert [task.example is not None for task in targets] == [False, False, True, True]


def test_interrupted_round_repeats_exactly(plan, documents, tmp_path):
    recipe = plan(
        documents, "selfplay.bootstrap=2", "selfplay.passages=1", "learner.steps=1", "memory.replay=0.5"
    )

    def train(name, round, crash=False):
        agent = Agent(Home(tmp_path / name), 0, recipe, "run")
        if crash:
            agent.commit = lambda: None
        report = agent.train(round)
        agent.close()
        return report

    first, expected = train("calm", 1), train("calm", 2)
    train("killed", 1)
    train("killed", 2, crash=True)
    assert train("killed", 2).adapter == expected.adapter != first.adapter
    assert expected.metrics["proposals/accepted"] == 0 and len(expected.outbox) == 1
    assert read_verdicts(tmp_path / "killed") == read_verdicts(tmp_path / "calm") != []


def test_rows_are_not_documents(plan, write_tickets):
    with pytest.raises(RecipeError, match="documents: true"):
        plan(write_tickets(), "selfplay=grounded")


def test_rewards_on_documents_are_regularized(plan, documents, tmp_path):
    (tmp_path / "brief.py").write_text(
        "def score(completions, **_):\n    return [-len(c) for c in completions]\n"
    )
    learner = plan(documents, rewards=[f"{tmp_path}/brief.py:score"]).learner
    assert learner.kl > 0 and learner.truncation_penalty > 0
