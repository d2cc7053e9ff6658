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
        predictor = self._predictor
        messages = [*self._messages, {"role": "user", "content": text}]
        for start in (index for index, message in enumerate(self._messages) if message["role"] == "user"):
            prediction = predictor(messages[start:], constrain=self._constrain)
            if prediction.confidence is not None:
                break
        else:
            (prediction,) = predictor.answer_all(
                [text], predictor.render_text, constrain=self._constrain, max_new_tokens=None
            )
        self._messages = prediction.messages or self._messages
        return prediction
