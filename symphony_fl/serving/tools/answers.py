"""Generation of a turn with tools. If it lacks a required call, the model continues the start of one."""

from __future__ import annotations

import logging
from dataclasses import replace
from os.path import commonprefix

import torch
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.skills.base import Skill
from symphony_fl.learning.skipped import Unusable
from symphony_fl.requests.payload import Reply
from symphony_fl.requests.request import Chat
from symphony_fl.requests.tool_skills import accepts_tools
from symphony_fl.requests.tool_use import ToolUseError
from symphony_fl.serving.completions import Job, complete_jobs
from symphony_fl.serving.tools.prompts import build_prompt
from symphony_fl.serving.tools.turns import ToolTurn
from symphony_fl.tools.formats import Signature, ToolFormat, Turn

MAX_START = 128  # given tokens of a required call

logger = logging.getLogger(__name__)


def prepare_turn(policy: Policy, form: TaskForm, skill: Skill, chat: Chat, limit: int) -> Job | Reply:
    """Return the job that writes a conversation's next turn, or the reply that rejects the conversation."""
    assert chat.tools is not None
    if not form.chat or not accepts_tools(skill):
        return Reply((), problem=f"the skill {skill.name!r} cannot call tools")
    try:
        prompt = build_prompt(policy.base, form, skill, chat.tools)
    except ToolUseError as error:
        return Reply((), problem=str(error))
    except Exception as error:  # templates raise anything, and other clients' requests share this batch
        return Reply((), problem=f"its chat template fails on them: {get_first_line(error)}")
    turn = ToolTurn(prompt, chat.tools, chat.stop)
    return Job(_describe_prompt(turn), limit, chat, turn=turn)


def require_calls(policy: Policy, job: Job, reply: Reply | None) -> Reply | None:
    """Return a job's reply with a second attempt in place of each completion that lacks a required call."""
    turn = job.turn
    if reply is None or not isinstance(turn, ToolTurn) or turn.use.choice != "required":
        return reply
    if all(completion.calls for completion in reply.completions):
        return reply
    try:
        forced = replace(turn, start=tuple(_choose_start(policy, turn)))
    except Unusable as error:
        logger.warning("declined a request: %s", error)
        return None
    if forced.start and forced.start[-1] in turn.end_ids:  # a call without parameters is complete
        whole = turn.read(forced.start, truncated=False)
        return replace(reply, completions=tuple(one if one.calls else whole for one in reply.completions))
    (second,) = complete_jobs(policy, [replace(job, prompt=_describe_prompt(forced), turn=forced)])
    if second is None or not second.completions:
        return second
    pairs = zip(reply.completions, second.completions, strict=True)
    return replace(second, completions=tuple(first if first.calls else other for first, other in pairs))


def _describe_prompt(turn: ToolTurn) -> Prompt:
    return Prompt(turn.prompt.format.tokenizer.decode(turn.prompt_ids), turn.stop, whole=True)


def _choose_start(policy: Policy, turn: ToolTurn) -> list[int]:
    """Return the most probable among the starts of the allowed calls."""
    prompt = turn.prompt
    allowed = turn.use.allowed
    starts = [_start_call(prompt.format, tool) for tool in prompt.signatures if tool["name"] in allowed]
    longest = max(starts, key=len)
    context = policy.base.context
    if len(starts) == 1 or (context is not None and len(prompt.ids) + len(longest) >= context):
        return longest  # `complete_jobs` rejects a prompt that fills the context
    forward = policy.forward(train=False)
    rows = [torch.tensor(start, dtype=torch.int64, device=forward.device) for start in starts]
    ids_BT = pad_sequence(rows, batch_first=True, padding_value=policy.base.tokenizer.pad_token_id)
    mask_BT = pad_sequence([torch.ones_like(row) for row in rows], batch_first=True)
    prompt_ids = torch.tensor(prompt.ids, device=forward.device).repeat(len(rows), 1)
    with torch.no_grad():
        logprobs_BT = completion_logprobs(forward, prompt_ids, torch.ones_like(prompt_ids), ids_BT, mask_BT)
    return starts[int((logprobs_BT * mask_BT).sum(dim=1).argmax())]


def _start_call(tool_format: ToolFormat, tool: Signature) -> list[int]:
    """Return the tokens of a call up to its first required value; after a bare name, prose could still follow."""

    def write(arguments: dict[str, object]) -> list[int]:
        return tool_format.write_turn(Turn("", [{"name": tool["name"], "arguments": arguments}]))

    if required := tool["parameters"].get("required"):
        name = tool_format.escape(required[0])
        return list(commonprefix([write({name: "text"}), write({name: 1})]))[:MAX_START]
    if tool["parameters"]["properties"]:
        return tool_format.start_call(tool["name"])
    return write({})
