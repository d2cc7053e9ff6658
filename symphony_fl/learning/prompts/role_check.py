"""A check of conversations against a model's chat template, so that the reader can skip the rows it rejects."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache

_ALTERNATING = re.compile(r"(?:system )?user(?: assistant user)*")


@dataclass(frozen=True)
class TemplateCheck:
    """The chat template of a model. Its tokenizer is loaded only for roles that do not simply alternate."""

    model: str
    revision: str = ""

    def __call__(self, roles: tuple[str, ...]) -> str | None:
        """Return why the template cannot render messages of these roles, or None if it can."""
        return None if _ALTERNATING.fullmatch(" ".join(roles)) else _render_roles(self, roles)


@lru_cache(maxsize=1024)
def _render_roles(check: TemplateCheck, roles: tuple[str, ...]) -> str | None:
    """Render placeholder messages with these roles; return why the template rejects or drops one, or None."""
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch
    from symphony_fl.learning.prompts.task_form import ConversationError, TaskForm

    turns = [(role, f"(message {index})") for index, role in enumerate(roles)]
    try:
        text = (
            TaskForm(chat=True)
            .render_messages(
                load_text_model(check.model, check.revision),
                [{"role": role, "content": text} for role, text in turns],
            )
            .text
        )
    except ConversationError as error:
        return str(error)
    dropped = [role for role, content in turns if content not in text]
    return f"the chat template leaves out a {dropped[0]} message" if dropped else None
