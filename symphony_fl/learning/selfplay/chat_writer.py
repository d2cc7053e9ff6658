"""One-line replies of the model that `tasks.rows.writer` names."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.learning.chat_endpoint import ChatEndpoint, EndpointError
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.forward import LlamaForward
from symphony_fl.learning.prompts.task_form import Messages, TaskForm
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.skills.text import answer_line

TEMPERATURE = 0.7
ENDPOINT_SECONDS = 120.0  # per reply; enough for reasoning, and for a rate limit's minute

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class ChatWriter:
    """A chat model at `URL#MODEL`, or on this machine with the run's `device` and `dtype`."""

    name: str
    key_variable: str  # the environment variable with an endpoint's key
    device: str = "cpu"
    dtype: str = "float32"

    def reply(self, chats: Sequence[Messages], max_tokens: int, seed: int) -> list[str]:
        """Return a line for each chat. An endpoint's failure is logged, and leaves the remaining ones empty."""
        if "://" in self.name:
            return self._ask_endpoint(chats, max_tokens, seed)
        base = load_base(self.name, dtype=self.dtype, device=self.device)
        rollout = generate(
            base.model if base.weights is None else LlamaForward(base.weights.with_adapters({})),
            base.tokenizer,
            [TaskForm(chat=True).render_messages(base, chat) for chat in chats],
            max_new_tokens=max_tokens,
            temperature=TEMPERATURE,
            seed=seed,
            end_ids=base.end_ids,
        )
        return list(map(answer_line, rollout.texts))

    def _ask_endpoint(self, chats: Sequence[Messages], max_tokens: int, seed: int) -> list[str]:
        endpoint = ChatEndpoint(self.name, self.key_variable)
        texts = [""] * len(chats)
        settings = {"temperature": TEMPERATURE, "max_tokens": max_tokens, "seed": seed}
        try:
            for index, chat in enumerate(chats):
                texts[index] = answer_line(
                    endpoint.complete({"messages": chat, **settings}, ENDPOINT_SECONDS)
                )
        except EndpointError as error:
            logger.warning("tasks.rows.writer: %s; using templates in this round", error)
        return texts
