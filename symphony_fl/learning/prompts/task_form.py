"""Task rendering: as plain few-shot lines, or as messages in the model's chat template.

Base models and small instruct models do better with lines that show the answer format; larger instruct models were
trained on their template. A reply to a message ends by the model's end of turn, so only a user's stop strings count.
Requests for proposals are lines to be continued in both forms.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, cast
from weakref import WeakKeyDictionary

from jinja2 import TemplateError

from symphony_fl.data.turns import THINK_END, THINK_START
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.text_model import TextModel
from symphony_fl.learning.model.tokenizer import with_plain_text
from symphony_fl.learning.prompts.markers import MARKERS, to_model_tags, to_think_tags
from symphony_fl.learning.prompts.prompt import Prompt, as_prompt, task_prompt
from symphony_fl.learning.prompts.targets import append_prefill, close_reasoning
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ChatSkill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.tools.formats import ToolFormat, choose_tool_format

Messages = list[dict[str, str]]
_PROBE = "SymphonyReply"
_TAG = re.compile(r"<[^<>\s]+>|\[[A-Za-z_]+\]")


class ConversationError(ModelError, TemplateError):
    """A chat template rejects a sequence of messages."""


@dataclass(frozen=True)
class TaskForm:
    """The form of all tasks of a run.

    Attributes
    ----------
    chat : by the chat template; else in few-shot lines, and the rest has no meaning.
    system : a system prompt that precedes the skill's instruction.
    thinking : a model whose template can switch that off may think before it answers.
    native_tools : rows offer their tools in the template's own format, if it has one.
    short_tools : they offer them in our short format.
    """

    chat: bool = False
    system: str = ""
    thinking: bool = False
    native_tools: bool = False
    short_tools: bool = False

    def prompt(self, base: Base | TextModel, task: Task, history: Sequence[tuple[str, str]] = ()) -> Prompt:
        """Render a task, after the (role, text) messages of `history`.

        System messages follow the run's and the skill's. Without a chat template, the history is a transcript.

        Raises
        ------
        ModelError
            The model has no chat template, or its template rejects the messages.
        """
        skill = get_skill(task.skill)
        if isinstance(skill, PromptAnswer) and (rendered := skill.render(self, base, task, history)):
            return cast(Prompt, rendered)
        vote = skill.build_vote(task) if isinstance(skill, PromptAnswer) else None
        if not self.chat:
            *earlier, last = (
                skill.chat(task) if isinstance(skill, PromptAnswer) else [{"content": task.prompt}]
            )
            turns = [*history, *((message["role"], message["content"]) for message in earlier)]
            lines = [text if role == "system" else f"{role.title()}: {text}" for role, text in turns]
            return replace(task_prompt(task), text="\n\n".join([*lines, last["content"]]), vote=vote)
        assert isinstance(skill, ChatSkill)  # check_recipe sees to it
        if isinstance(skill, PromptAnswer) and (written := self.read_rendered(base, task)):
            return Prompt(written, skill.chat_stop, whole=True)
        prompt = self._render_row(base, self.add_context(skill.chat(task), history))
        if not isinstance(skill, PromptAnswer):
            return prompt
        text = prompt.text
        prefill = task.example.prefill if task.example else ""
        if prefill:
            prefill = with_plain_text(
                prefill, [token for token in _list_special(base) if token not in MARKERS]
            )
            if (
                own := to_model_tags(base.tokenizer, prefill)
            ) != prefill:  # replaces the template's empty block
                text = text.removesuffix(to_model_tags(base.tokenizer, f"{THINK_START}\n{THINK_END}"))
            text = append_prefill(text, own)
        elif skill.skips_reasoning:
            text = close_reasoning(text)
        return replace(prompt, text=text, stop=skill.chat_stop, prefill=prefill, vote=vote)

    def _render_row(self, base: Base | TextModel, messages: Messages) -> Prompt:
        """Render messages. Their tools stay text unless a format is set and the template accepts them."""
        tool_format = self.native_tools and choose_tool_format(base.transformers_tokenizer(), self.thinking)
        if self.short_tools:
            tool_format = ToolFormat(base.transformers_tokenizer(), self.thinking)
        if tool_format and (tool_format.is_native or self.short_tools):
            converted, tools = tool_format.convert_messages(messages)
            with suppress(ConversationError, TypeError):  # such as for a signature without parameters
                if tools:
                    prompt = self.render_messages(base, *tool_format.offer_tools(converted, tools))
                    return replace(prompt, tools=tools, tool_format=tool_format)
        return self.render_messages(base, messages)

    def read_rendered(self, base: Base | TextModel, task: Task) -> str:
        """Return the prompt of a dataset row that is already in this model's chat template, or else an empty string.

        A missing BOS token is added. Only a file's own rows qualify: requests and proposals are always escaped and
        rendered.
        """
        skill = get_skill(task.skill)
        row = task.example
        if not (self.chat and isinstance(skill, PromptAnswer) and skill.layout == "auto"):
            return ""
        if row is None or row.messages or row.prompt != task.prompt or not _TAG.match(row.prompt):
            return ""
        opening = self._rendered(base, [{"role": "user", "content": _PROBE}]).partition(_PROBE)[0]
        start = base.transformers_tokenizer().bos_token or ""
        start = start if opening.startswith(start) else ""
        tags = tuple(_TAG.findall(opening))
        body = row.prompt.removeprefix(start)
        return start + body if body.startswith(tags) or (start and body != row.prompt) else ""

    def question(self, base: Base | TextModel, text: str) -> Prompt:
        """Render a user's free text: as a chat message, or unchanged in few-shot form.

        Raises
        ------
        ModelError
            The model has no chat template.
        """
        if not self.chat:
            return as_prompt(text)
        return self.render_conversation(base, [("user", text)])

    def render_conversation(self, base: Base | TextModel, turns: Sequence[tuple[str, str]]) -> Prompt:
        """Render (role, text) messages that belong to no skill. Raises ModelError as `prompt` does."""
        if not self.chat:
            return Prompt("\n\n".join([*(f"{role.title()}: {text}" for role, text in turns), "Assistant:"]))
        *history, (role, text) = turns
        return self.render_messages(base, self.add_context([{"role": role, "content": text}], history))

    def add_context(self, messages: Messages, history: Sequence[tuple[str, str]]) -> Messages:
        """Return the messages after the run's system prompt and the (role, text) messages of `history`."""
        return _insert_history(_prepend_system(messages, self.system), history)

    def render_messages(self, base: Base | TextModel, messages: Messages, tools: Any = None) -> Prompt:
        """Escape messages and apply the chat template with its `tools`. Raises ModelError as `prompt` does."""
        roles = ", ".join(message["role"] for message in messages[:12]) + (
            ", ..." if len(messages) > 12 else ""
        )
        special = _list_special(base)  # only the template may end a message and begin another
        messages = [one | {"content": with_plain_text(one["content"], special)} for one in messages]
        if tools and any(map(str([messages, tools]).__contains__, special)):  # tools and calls are text too
            messages, tools = with_plain_text([messages, tools], special)
        if messages[0]["role"] == "system" and not self._supports_system(base, messages):
            messages = _merge_system(messages)
        try:
            text = self._rendered(base, messages, tools)
        except TemplateError as error:
            raise ConversationError(f"the chat template rejects the roles {roles}: {error}") from None
        return Prompt(text, whole=True, thinks=self.thinking and can_think(base))

    def _supports_system(self, base: Base | TextModel, messages: Messages) -> bool:
        """Return whether the template renders the system prompt.

        Some templates reject it (Gemma's), and some silently drop it (Phi-3's first).
        """
        try:
            return messages[0]["content"].strip() in self._rendered(base, messages)
        except TemplateError:
            return False

    def _rendered(self, base: Base | TextModel, messages: Messages, tools: Any = None) -> str:
        """Apply the chat template with a generation prompt, without escaping. Raises ModelError if there is none."""
        tokenizer = base.transformers_tokenizer()
        if tokenizer.chat_template is None:
            raise ModelError(
                f"model.name = {base.name!r}: has no chat template; tasks.prompt must be 'few_shot'"
            )
        text = tokenizer.apply_chat_template(
            messages, tools, tokenize=False, add_generation_prompt=True, enable_thinking=self.thinking
        )
        return str(text)


FEW_SHOT = TaskForm()
_TURN_ENDS: WeakKeyDictionary[Base, tuple[int, ...]] = WeakKeyDictionary()


def can_think(base: Base | TextModel) -> bool:
    """Return whether the model's chat template has reasoning blocks."""
    tokenizer = base.transformers_tokenizer()
    return THINK_END in to_think_tags(tokenizer, str(tokenizer.chat_template))


def find_reply_end(base: Base, form: TaskForm) -> tuple[int, ...]:
    """Return the tokens that end a reply.

    Templates such as Gemma's end a turn with another token than the tokenizer's end of sequence. If sampling does not
    stop at that token, the end of sequence follows it.
    """
    if not form.chat:
        return (base.tokenizer.eos_token_id,)
    if base not in _TURN_ENDS:
        _TURN_ENDS[base] = _find_turn_end(base)
    return _TURN_ENDS[base]


def _find_turn_end(base: Base) -> tuple[int, ...]:
    """Return the special token that ends an assistant turn, followed by EOS unless it stops sampling itself."""
    eos = base.tokenizer.eos_token_id
    tokenizer = base.transformers_tokenizer()
    turns = [{"role": "user", "content": "Hello"}, {"role": "assistant", "content": _PROBE}]
    tail = str(tokenizer.apply_chat_template(turns, tokenize=False)).rpartition(_PROBE)[2]
    (ids,) = tokenizer([tail], add_special_tokens=False, split_special_tokens=False)["input_ids"]
    stops = {eos, *base.end_ids}
    special = stops | {index for index, token in tokenizer.added_tokens_decoder.items() if token.special}
    end = next((token for token in ids if token in special), eos)
    return (end,) if end in stops else (end, eos)


def _list_special(base: Base | TextModel) -> list[str]:
    """Return the texts of the tokenizer's special tokens."""
    return [
        token.content
        for token in base.transformers_tokenizer().added_tokens_decoder.values()
        if token.special
    ]


def _prepend_system(messages: Messages, system: str) -> Messages:
    """Prepend the run's system prompt to the skill's, which specifies the answer format."""
    if not system or messages[0] == {"role": "system", "content": system}:
        return messages
    if messages[0]["role"] != "system":
        return [{"role": "system", "content": system}, *messages]
    return [{"role": "system", "content": f"{system}\n\n{messages[0]['content']}"}, *messages[1:]]


def _insert_history(messages: Messages, history: Sequence[tuple[str, str]]) -> Messages:
    """Return all distinct system texts merged into one message, then the (role, text) history, then `messages`.

    Without a history, `messages` is returned unchanged.
    """
    if not history:
        return messages
    earlier = [{"role": role, "content": text} for role, text in history]
    systems = dict.fromkeys(one["content"] for one in (*messages, *earlier) if one["role"] == "system")
    system = [{"role": "system", "content": "\n\n".join(systems)}] if systems else []
    return system + [one for one in (*earlier, *messages) if one["role"] != "system"]


def _merge_system(messages: Messages) -> Messages:
    """Fold the system prompt into the first message."""
    system, first, *others = messages
    return [{"role": first["role"], "content": f"{system['content']}\n\n{first['content']}"}, *others]
