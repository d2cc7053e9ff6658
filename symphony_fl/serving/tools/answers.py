"""The reply to a client's conversation with tools."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence

from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.sampling import build_sampler, open_reader
from symphony_fl.learning.skills.base import Skill
from symphony_fl.learning.skipped import Unusable
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.payload import Reply
from symphony_fl.requests.request import Chat
from symphony_fl.requests.tool_skills import accepts_tools
from symphony_fl.requests.tool_use import ToolUseError
from symphony_fl.serving.completions import choose_limit, derive_seed
from symphony_fl.serving.tools.prompts import build_conversation
from symphony_fl.serving.tools.turns import ToolTurn
from symphony_fl.tools.turn_writer import Decoding, TurnWriter, WrittenTurn

logger = logging.getLogger(__name__)


def answer_turn(
    policy: Policy,
    form: TaskForm,
    skill: Skill,
    chat: Chat,
    default_limit: int,
    deadline: float,
    report: Callable[[Reply], None],
) -> Reply | None:
    """Return the next turn, or the reply that rejects the conversation; None if it is late or generation fails."""
    assert chat.tools is not None
    if not form.chat or not accepts_tools(skill):
        return Reply((), problem=f"the skill {skill.name!r} cannot call tools")
    try:
        conversation = build_conversation(policy.base, form, skill, chat.tools)
        length = len(conversation.ids)
    except ToolUseError as error:
        return Reply((), problem=str(error))
    except Exception as error:  # templates raise anything
        return Reply((), problem=f"its chat template fails on them: {get_first_line(error)}")
    if (limit := choose_limit(policy, chat, default_limit, length)) < 1:
        return Reply((), prompt_tokens=length)
    turn = ToolTurn(conversation, chat.tools, chat.stop)
    ends = {policy.base.tokenizer.eos_token_id, *policy.base.end_ids, *conversation.format.end_ids}
    is_checked = skill.checks and chat.constrain
    drafts = [""] * chat.n
    written: list[WrittenTurn] = []

    def observe(ids: Sequence[int]) -> bool:
        if chat.stream and len(text := turn.read_draft(ids)) > len(drafts[len(written)]):
            drafts[len(written)] = text
            report(Reply(tuple(map(Completion, drafts))))
        return time.time() > deadline or turn.is_stopped(ids)

    try:
        with open_reader(policy.forward(train=False), length + limit) as reader:
            for choice in range(chat.n):
                sample = build_sampler(chat.temperature, chat.top_p, derive_seed(chat.seed, choice), limit)
                writer = TurnWriter(reader, conversation, Decoding(limit, ends, sample, observe))
                if chat.tools.choice == "required":
                    written.append(writer.write_required(chat.tools.allowed, is_checked=is_checked))
                else:
                    written.append(writer.write_checked() if is_checked else writer.write_freely())
    except Unusable as error:
        logger.warning("declined a request: %s", error)
        return None
    if time.time() > deadline:
        return None
    completions = (
        turn.read(ids, truncated=not (ids[-1] in ends or turn.is_stopped(ids))) for ids, _ in written
    )
    return Reply(tuple(completions), written[0].confidence, length)
