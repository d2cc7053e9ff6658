"""Render feedback for training: prompts as in serving, and replies with the same ending as sampled ones."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from symphony_fl.data.conversations import decode_conversation, parse_transcript
from symphony_fl.data.values import Messages
from symphony_fl.learning.feedback.contents import Content, Judged
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import ending
from symphony_fl.learning.prompts.targets import fit_reasoning
from symphony_fl.learning.prompts.task_form import TaskForm, find_reply_end
from symphony_fl.learning.rl.batches import TextRows, encoded
from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.questions import QuestionSkill


class SkillText(str):
    """A prompt's text with the name of the skill that renders it. Algorithms pass it on like any other text."""

    skill: str


def attach_skill(text: str, domain: str, skills: Sequence[str]) -> str:
    """Return the prompt as a `SkillText` that names the skill whose template renders it.

    That skill is ``domain`` if it is in ``skills``, or else the only skill if it accepts free text. Otherwise the
    text is returned unchanged.
    """
    if domain not in skills:
        if len(skills) != 1 or not isinstance(get_skill(skills[0]), PromptAnswer | QuestionSkill):
            return text
        domain = skills[0]
    marked = SkillText(text)
    marked.skill = domain
    return marked


def extract_content(record: Record, skills: Sequence[str]) -> Content:
    """Return a record's content, with its prompt, if any, tagged with the skill that renders it (`attach_skill`)."""
    content = record.content
    if not isinstance(content, Judged):
        return content
    return replace(content, prompt=attach_skill(content.prompt, record.provenance.domain, skills))


def render_prompt(base: Base, form: TaskForm, text: str) -> Prompt:
    """Render a stored prompt: a question, a skill's complete prompt, or a conversation that ends with either."""
    messages = _read_messages(text, form)
    history = [(message["role"], message["content"]) for message in messages[:-1]]
    question = messages[-1]["content"]
    if isinstance(text, SkillText) and messages[-1]["role"] == "user":
        with suppress(SkillError):  # the skill's chat form accepts only its own prompts
            return form.prompt(base, _build_task(text.skill, question), history)
    if not history:
        return form.question(base, question)
    return form.render_conversation(base, [*history, (messages[-1]["role"], question)])


def encode_replies(base: Base, form: TaskForm, texts: Sequence[tuple[str, str]]) -> TextRows:
    """Tokenize (stored prompt, reply) pairs. A chat reply ends with the template's end-of-turn token."""
    pairs = []
    for text, reply in texts:
        prompt = render_prompt(base, form, text)
        if prompt.whole:
            reply = fit_reasoning(prompt, re.sub(r"\A (?=\S)", "", reply))
            prompt = replace(prompt, stop=())
        elif isinstance(text, SkillText) or prompt.text != text:
            if reply[:1].strip() and prompt.text[-1:].strip():  # the reply continues the prompt's last line
                reply = ending(base.tokenizer, [" "]) + reply
        pairs.append((prompt, reply))
    return encoded(base.tokenizer, pairs, base.device, end_ids=find_reply_end(base, form))


def _read_messages(text: str, form: TaskForm) -> Messages:
    """Parse a stored prompt as JSON messages, as an HH transcript (chat forms only), or else as one user message."""
    if messages := decode_conversation(text):
        return messages
    if form.chat and (turns := parse_transcript(text))[-1:] == ({"role": "assistant", "content": ""},):
        return turns[:-1]
    return ({"role": "user", "content": str(text)},)


def _build_task(name: str, text: str) -> Task:
    """Put a question into its skill's template, unless it is a complete prompt already."""
    skill = get_skill(name)
    if isinstance(skill, PromptAnswer):
        return skill.request(text)
    if isinstance(skill, QuestionSkill) and not text.endswith("\nA:"):
        text = skill.form.prompt(f"Q: {text}")
    return Task(name, text, "", origin="requested")
