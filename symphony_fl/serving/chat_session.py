"""The state of `symphony chat`. With checked tool calls, it keeps the messages and the tools' objects."""

from __future__ import annotations

from typing import Any

from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.serving.predictor import Prediction, Predictor


class ChatSession:
    """Answers a user's lines in turn."""

    def __init__(self, predictor: Predictor, *, constrain: bool) -> None:
        self._predictor = predictor
        self._constrain = constrain
        self._messages: list[dict[str, Any]] = []
        if isinstance(predictor.skill, PromptAnswer):
            predictor.skill.begin_conversation()

    def answer(self, text: str) -> Prediction:
        """Return the answer to the next line. If the context is full, the oldest messages are left out."""
        messages = [*self._messages, {"role": "user", "content": text}]
        starts = [index for index, message in enumerate(messages) if message["role"] == "user"]
        for start in starts:
            is_alone = start == starts[-1]
            prediction = self._predictor(text if is_alone else messages[start:], constrain=self._constrain)
            if prediction.confidence is not None:
                self._messages = prediction.messages
                break
        return prediction
