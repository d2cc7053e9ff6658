"""The writer's turns, their checks, and their targets."""

import random

import numpy as np
import pytest
import torch
from chat_models import save_chat_model
from pretrained import smollm2_or_skip

from symphony_fl.learning.model.adapters import get_policy
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.demonstrations import compute_episode_losses
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.sources.tools.checks import find_fault
from symphony_fl.sources.tools.cues import Cue, Fact, Wording
from symphony_fl.sources.tools.starter.dialogues import Dialogue
from symphony_fl.sources.tools.starter.examples import derive_examples, read_plain_examples
from symphony_fl.sources.tools.targets import MARGIN, encode_targets
from symphony_fl.sources.tools.writing import Attempt, Writer, _list_rivals
from symphony_fl.tools.episode import Target
from symphony_fl.tools.messages import Message
from symphony_fl.tools.tool import build_signature

PROPERTIES = {"place": {"type": "string"}, "state": {"enum": ["open", "shut"]}, "hours": {"type": "integer"}}
DOOR = build_signature("set_door", "Set a door.", {"properties": PROPERTIES, "required": ["place"]})
GATE = build_signature("set_gate", "Set a gate.", {"properties": PROPERTIES})
ATTIC = Fact("place", "Attic", "Attic")
SHUT = Fact("state", "shut", "shut", ("open", "shut"))
HOURS = Fact("hours", 3, "3")


@pytest.fixture(scope="module")
def policy(tmp_path_factory):
    model = save_chat_model(tmp_path_factory.mktemp("model"), "smollm2")
    policy = get_policy(model, "none", "float32", "cpu", "lora", 4, 8.0, "all-linear")
    policy.set(np.random.default_rng(0).normal(0, 0.2, policy.layout.size).astype(np.float32))
    return policy


@pytest.mark.parametrize(
    ("facts", "text", "fault"),
    [
        ([ATTIC, SHUT], "shut the attic door", ""),
        ([ATTIC, SHUT], "close the attic", ""),  # the writer's odds decide on other words
        ([ATTIC, SHUT], "shut the door", "missing_value"),
        ([ATTIC, SHUT], "open or shut the attic", "extra_value"),
        ([ATTIC], "shut the attic", "extra_value"),
        ([ATTIC], "set the attic and the east wing", "extra_value"),
        ([ATTIC], "set the attic door for Maria", "extra_value"),
        ([ATTIC], "set the attic door tomorrow", "extra_value"),
        ([ATTIC], 'set_door(place="Attic")', "copied"),
        ([ATTIC], "Attic", "ambiguous"),
        ([HOURS], "set the door for three hours", ""),
        ([HOURS], "set the door for 30 hours", "missing_value"),
        ([HOURS], "set the door for 3.5 hours", "missing_value"),
        ([HOURS], "set the door for 3 or 4 hours", "extra_value"),
        ([], "", "unfinished"),
    ],
)
def test_a_turn_must_state_exactly_its_values(facts, text, fault):
    assert find_fault(Wording(text), Cue(DOOR, facts), ["Attic", "East Wing"]) == fault


@pytest.mark.parametrize(
    ("question", "fault"), [("Which?", ""), ("", "unfinished"), ("The attic?", "copied")]
)
def test_an_answer_needs_a_question_that_does_not_give_it_away(question, fault):
    assert find_fault(Wording("Attic", question), Cue(DOOR, [ATTIC], ["place"], is_answer=True), []) == fault


@pytest.mark.parametrize(
    ("facts", "text", "tools", "fault"),
    [
        ([ATTIC], "set the attic", [DOOR], ""),
        ([ATTIC], "set the attic", [DOOR, GATE], "ambiguous"),
        ([SHUT], "shut the door", [DOOR], ""),
        ([SHUT], "close the door", [DOOR], "ambiguous"),
        ([ATTIC, Fact("key", "Loft", "Loft")], "attic door, loft", [DOOR], "ambiguous"),
    ],
)
def test_a_writer_without_preferences_keeps_only_turns_without_a_rival(tmp_path, facts, text, tools, fault):
    model = save_chat_model(tmp_path, "smollm2", says=[" yes"])
    policy = get_policy(model, "none", "float32", "cpu", "lora", 4, 8.0, "all-linear")
    writer = Writer(policy, np.zeros_like(policy.get()))
    (attempt,) = writer.reject_unclear(
        [Attempt(Cue(DOOR, facts), Wording(text), "")], {one["name"]: one for one in tools}
    )
    assert attempt.fault == fault


@pytest.mark.integration
def test_a_request_not_to_use_a_tool_is_rejected():
    policy = get_policy(str(smollm2_or_skip()), "none", "float32", "cpu", "lora", 4, 8.0, "all-linear")
    tool = build_signature("cancel_order", "Cancel an order.", {"properties": {"id": {"type": "integer"}}})
    texts = ["cancel order 42", "Please cancel order 42", "do not cancel order 42", "Don't cancel order 42"]
    attempts = [Attempt(Cue(tool, [Fact("id", 42, "42")]), Wording(text), "") for text in texts]
    checked = Writer(policy, None).reject_unclear(attempts, {"cancel_order": tool})
    assert [one.fault for one in checked] == ["", "", "ambiguous", "ambiguous"]


def test_a_similar_tool_is_a_rival_with_each_choice_that_it_needs():
    move = build_signature("move_door", "Move one.", {"properties": PROPERTIES, "required": ["state"]})
    tools = {name: build_signature(name, "", {}) for name in ("set_lamp", "set_bell")} | {"move_door": move}
    attempt = Attempt(Cue(DOOR, [ATTIC, HOURS]), Wording("three hours for the attic"), "")
    _, *rivals = (cue for cue, _ in _list_rivals(attempt, tools, lambda name: list(tools)))
    assert [(cue.tool, [fact.words for fact in cue.facts]) for cue in rivals] == [
        (move, ["Attic", state, "3"]) for state in ("open", "shut")
    ]


@pytest.mark.parametrize(("missing", "fault"), [("hours", ""), ("state", "ambiguous")])
def test_a_turn_must_not_imply_a_choice_that_it_leaves_out(tmp_path, missing, fault):
    model = save_chat_model(tmp_path, "smollm2", says=[" yes"])
    policy = get_policy(model, "none", "float32", "cpu", "lora", 4, 8.0, "all-linear")
    attempt = Attempt(Cue(DOOR, [ATTIC], [missing]), Wording("close the attic"), "")
    writer = Writer(policy, np.zeros_like(policy.get()))
    assert writer.reject_unclear([attempt], {"set_door": DOOR})[0].fault == fault


def test_the_writer_leaves_the_solver_as_it_was(policy):
    before = policy.get()
    values = Writer(policy, None).write_values([DOOR], random.Random(0))
    assert list(values) == [("set_door", "place")]
    np.testing.assert_array_equal(policy.get(), before)


def test_the_writers_examples_are_single_lines_after_their_prompts():
    examples = [*read_plain_examples(), *derive_examples()]
    assert len(examples) > 3000
    for prompt, completion in examples:
        assert completion.count("\n") == completion.count("\nUser: ") == prompt.endswith("Assistant:")


def test_an_unlearned_question_teaches_the_known_values_and_not_to_call(policy):
    call = {"name": "set_door", "arguments": {"hours": 3}}
    messages = [
        Message("user", "3 hours"),
        Message("assistant", "Which?"),
        Message("user", "no"),
        Message("assistant", ""),
    ]
    dialogue = Dialogue(None, messages, {1: call}, unlearned={1})
    pending, reply = encode_targets(policy.base, TaskForm(chat=True), [DOOR], dialogue)
    assert policy.base.tokenizer.batch_decode([pending.ids])[0].startswith("set_door(hours=3)")
    assert pending.weights[0] < 0 < min(pending.weights[1:])
    assert (reply.ids, reply.weights[0] < 0, reply.margin) == (pending.ids[:1], True, 0)
    (declined,) = encode_targets(policy.base, TaskForm(chat=True), [DOOR], Dialogue(None, messages[2:]))
    assert declined.margin == MARGIN


def test_a_choice_teaches_the_name_without_arguments(policy):
    call = {"name": "set_door", "arguments": {"hours": 3}}
    dialogue = Dialogue(None, [Message("user", "3 hours"), Message("assistant", "", [call])], is_choice=True)
    (target,) = encode_targets(policy.base, TaskForm(chat=True), [DOOR], dialogue)
    assert policy.base.tokenizer.batch_decode([target.ids])[0].rstrip("(") == "set_door"
    assert len(target.weights) == len(target.ids) and min(target.weights) > 0


def test_the_loss_weighs_targets_and_avoided_tokens(policy):
    targets = [Target([5, 6], [7, 8], [2.0, 1.0]), Target([5, 9, 6], [7], [-3.0], 4.0)]
    chances = []
    loss = sum(compute_episode_losses(PolicyGradient(policy, GRPOSettings(1, 2, 0.1, 8)), targets, chances))

    first, second = (
        policy.model(torch.tensor([ids])).logits[0].softmax(dim=1) for ids in ([5, 6, 7], [5, 9, 6])
    )
    avoided = torch.nn.functional.softplus(second[2, 7].logit() + 4)
    expected = (-2 * first[1, 7].log() - first[2, 8].log() + 3 * avoided) / 6
    torch.testing.assert_close(loss, expected)
    torch.testing.assert_close(*(torch.autograd.grad(one, policy.parameters()) for one in (loss, expected)))
    assert chances == pytest.approx([first[2, 8].item(), 1], rel=1e-3)
