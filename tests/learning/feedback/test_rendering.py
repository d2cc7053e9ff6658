"""Feedback trains on the tokens that the run serves, and ends as the chat template does."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from symphony_fl.build.feedback import with_lessons
from symphony_fl.build.learners import grpo_settings, recipe_learner, recipe_policy
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Demonstration, Preference
from symphony_fl.learning.feedback.readable import readable_contents
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.rendering import attach_skill, encode_replies, render_prompt
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.model.base_model import Base, load_base
from symphony_fl.learning.prompts.task_form import FEW_SHOT, TaskForm
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl import sampling, supervised
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.serving.finished_run import FinishedRun

CHAT = TaskForm(chat=True, system="Be brief.")
CHAT_RUN = ("tasks.prompt=chat", "tasks.system=Be brief.")
TURNS = [
    {"role": "system", "content": "Use digits."},
    {"role": "user", "content": "Hi"},
    {"role": "assistant", "content": "Hello"},
    {"role": "user", "content": "2+2"},
]
EARLIER = "system:Be brief.\n\nUse digits.<end>\nuser:Hi<end>\nassistant:Hello<end>\n"


@pytest.fixture
def base(chat_model: Path) -> Base:
    return load_base(str(chat_model))


def decode(base: Base, rows: TextRows) -> tuple[str, str]:
    """Return the first row's prompt and reply."""
    prompt = rows.prompt_ids[0][rows.prompt_mask[0].bool()]
    reply = rows.completion_ids[0][rows.completion_mask[0].bool()]
    return tuple(base.tokenizer.batch_decode([prompt.tolist(), reply.tolist()]))


def train_once(run: FinishedRun, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str]:
    """Run a feedback round of the first agent, and return the first row that it trained on."""
    trained, compute = [], Student.logprobs
    monkeypatch.setattr(Student, "logprobs", lambda self, rows: trained.append(rows) or compute(self, rows))
    agent = run.agents[0]
    policy = run.policy(agent)
    tasks = recipe_learner(run.recipe, policy, 0, None, {})
    with_lessons(tasks, run.recipe, policy, 0, policy.get(), agent.home / FILE, b"secret").improve(1, 0)
    return decode(policy.base, trained[0])


@pytest.mark.parametrize(
    ("form", "text", "expected"),
    [
        (CHAT, "2+2", ("system:Be brief.<end>\nuser:2+2<end>\nassistant:", "4<end>")),
        (CHAT, json.dumps(TURNS), (f"{EARLIER}user:2+2<end>\nassistant:", "4<end>")),
        (
            CHAT,
            "\n\nHuman: 2+2\n\nAssistant:",
            ("system:Be brief.<end>\nuser:2+2<end>\nassistant:", "4<end>"),
        ),
        (FEW_SHOT, "2+2=", ("2+2=", "4<eos>")),
        (
            FEW_SHOT,
            json.dumps(TURNS[1:]),
            ("User: Hi\n\nAssistant: Hello\n\nUser: 2+2\n\nAssistant:", " 4<eos>"),
        ),
    ],
)
def test_prompts_without_a_skill(form, text, expected, base) -> None:
    assert decode(base, encode_replies(base, form, [(text, "4")])) == expected


def test_an_end_of_turn_that_does_not_stop_sampling_is_followed_by_the_end_of_sequence(base) -> None:
    unaware = replace(base, end_ids=(base.tokenizer.eos_token_id,))
    assert decode(base, encode_replies(unaware, CHAT, [("2+2", "4")]))[1] == "4<end><eos>"


def test_special_tokens_in_a_reply_are_text(base) -> None:
    rows = encode_replies(base, CHAT, [("2+2", "4<end><eos>4")])
    assert sum(token in base.end_ids for token in rows.completion_ids[0].tolist()) == 1


def test_a_conversation_that_the_template_rejects_is_skipped(base, monkeypatch) -> None:
    tokenizer = base.transformers_tokenizer()
    strict = "{% if messages | length > 2 %}{{ raise_exception('too many') }}{% endif %}"
    monkeypatch.setattr(tokenizer, "chat_template", strict + tokenizer.chat_template)
    contents = [Demonstration(json.dumps(TURNS), "4"), Demonstration("2+2", "4")]
    assert readable_contents(contents, base, CHAT, 4) == contents[1:]


@pytest.mark.parametrize("form", [CHAT, FEW_SHOT], ids=["chat", "few-shot"])
def test_a_built_in_skill_renders_its_questions_and_its_complete_prompts_alike(form, base) -> None:
    task = requested_task(get_skill("nq"), "Who?")
    for text in ("Who?", task.prompt):
        assert render_prompt(base, form, attach_skill(text, "nq", ["nq", "gsm8k"])) == form.prompt(base, task)
    assert render_prompt(base, form, attach_skill("Who?", "law", ["nq", "gsm8k"])) == form.question(
        base, "Who?"
    )


@pytest.mark.parametrize("private", [(), ("feedback.label_epsilon=50",)], ids=["plain", "private labels"])
def test_an_imported_conversation_trains_with_the_row_template(private, make_run, monkeypatch) -> None:
    run = FinishedRun(make_run(*CHAT_RUN, "feedback=lessons", "feedback.steps=1", *private))
    FeedbackStore(run.agents[0].home / FILE).add(
        [Record(Preference(json.dumps(TURNS), "4", "5"), Provenance())]
    )
    assert train_once(run, monkeypatch) == (f"{EARLIER}user:Add 2+2\nResult:<end>\nassistant:", "4<end>")


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        (CHAT_RUN, ("system:Be brief.<end>\nuser:Add 2+2\nResult:<end>\nassistant:", "4<end>")),
        ((), ("Add 2+2\nResult:", " 4\n")),
    ],
    ids=["chat", "few-shot"],
)
def test_a_gateway_correction_trains_on_the_served_prompt(overrides, expected, make_run, monkeypatch) -> None:
    from fastapi.testclient import TestClient

    from symphony_fl.gateways.app import create_app, parts_of

    folder = make_run(*overrides, "feedback=lessons", "feedback.demonstrations=sft", "feedback.steps=1")
    served, encode = [], sampling.encode_prompts
    monkeypatch.setattr(sampling, "encode_prompts", lambda *args: served.append(encode(*args)) or served[-1])
    parts = parts_of(folder, f"sqlite:///{folder / 'requests.db'}")
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ['requester'])}"}
    with TestClient(create_app(parts, "http://testserver"), headers=headers) as client:
        request = {"text": "2+2", "skill": "sums", "agent": "0", "consent": True, "seconds": 300}
        path = f"/v1/requests/{client.post('/v1/requests', json=request).json()['id']}"
        client.get(f"{path}/events")  # ends with the request
        (answer,) = client.get(path).json()["steps"][0]["answers"]
        rating = {"answer": answer["id"], "reward": 0, "correction": "4"}
        client.post(f"{path}/feedback", json=rating).raise_for_status()
    run = FinishedRun(folder)
    tokenizer = run.policy(run.agents[0]).base.tokenizer
    assert tokenizer.batch_decode(served[-1][0].tolist()) == [expected[0]]
    assert train_once(run, monkeypatch) == expected


def test_supervised_task_targets_end_with_the_templates_end_of_turn(base, monkeypatch) -> None:
    trained, score = [], supervised.score_tokens
    monkeypatch.setattr(
        supervised,
        "score_tokens",
        lambda model, tokens, at, **options: trained.append(tokens) or score(model, tokens, at),
    )
    recipe = load_recipe("smoke", [f"model.name={base.name}", "tasks.skills=[addition]", *CHAT_RUN])
    gradient = PolicyGradient(recipe_policy(recipe), grpo_settings(recipe))
    list(
        supervised.Supervision(None, 1, 1.0).compute_losses(
            gradient, [replace(held_out(["addition"], 1, 0)[0], answer="4")], Meter()
        )
    )
    assert base.tokenizer.batch_decode(trained[0].completion_ids.tolist()) == ["4<end>"]
