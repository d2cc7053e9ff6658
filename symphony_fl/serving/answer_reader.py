"""The step from a completion to its answer, for `eval`, `predict`, `chat`, `load`, requests and MLflow's model.

    classifier   the label that the run's metric reads in the completion; without one, the answer is replaced
    reward run   the result that the metric compares with the answer column, such as 5 for "1 + 4 = 5"
    environment  the final reply of the episode, or its calls that need consent; the completion is its transcript
    other runs   the completion itself

A reward run has `labels` if its answers recur. They give a result its spelling but never replace it: the model was not
trained to write a bare label, so their probabilities mean little, and a right answer need not be among them.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from typing import Any

import torch

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.data.labels import fold_label
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import find_reply_end
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.skills.answers import METRIC_NAMES, extract_answer, score_answer
from symphony_fl.learning.skills.base import Skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.tools.episode import Transcript
from symphony_fl.tools.messages import format_messages
from symphony_fl.tools.short_calls import Call, format_call

_SHORTLIST = 8  # labels that are scored before the others


@dataclass(frozen=True)
class Prediction:
    """The model's answer to one input.

    Attributes
    ----------
    answer : a classifier's label, a reward run's final result, or else the completion; empty if there is a `problem`.
    confidence : the model's probability of a label, of a checked decision to call a tool or not, or else the
        geometric mean probability of the tokens.
    problem : the reason why the input has no answer, such as an empty cell or an episode's limit; otherwise empty.
    completion : the text that the model wrote; with tools, the transcript of the episode.
    replaced : whether the completion gave no label, so that `answer` is the most probable one.
    sql : for a database, the query as it was run: in the server's dialect, and with any conversion of columns.
    columns, rows : its result. `rows` is None if no query ran.
    error : the reason why the query failed.
    unsure : whether a vote chose the answer, and `confidence`, its estimate of being right, is under 0.75.
    calls : the tool calls that were not executed, because they may write or cannot run; each has `name` and
        `arguments`. The episode ends there, and `answer` shows them.
    messages : with checked tool calls, the whole conversation. Add the user's next message to continue it.
    """

    answer: str
    confidence: float | None
    problem: str = ""
    completion: str = ""
    replaced: bool = False
    sql: str = ""
    columns: tuple[str, ...] = ()
    rows: list[tuple[Any, ...]] | None = field(default=None, hash=False)
    error: str = ""
    unsure: bool = False
    calls: list[Call] = field(default_factory=list, hash=False)
    messages: list[dict[str, Any]] = field(default_factory=list, hash=False, repr=False)


class AnswerReader:
    """Reads the answers in the completions of one skill.

    Attributes
    ----------
    is_classifier : whether every answer is one of the skill's labels.
    is_verbatim : whether every answer is its completion.
    """

    def __init__(self, recipe: Recipe, skill: Skill | None) -> None:
        self._form = task_form(recipe)
        rows = skill if isinstance(skill, PromptAnswer) and skill.metric in METRIC_NAMES else None
        self._metric = rows.metric if rows else ""
        self._labels = rows.labels if rows and rows.metric != "set" else ()
        has_rewards = rows is not None and rows.rewards is not None
        self.is_classifier = bool(self._labels) and not has_rewards
        self._actor = skill if isinstance(skill, PromptAnswer) and skill.runs_tools else None
        self.is_verbatim = not (self._labels or has_rewards or self._actor)

    def read(self, policy: Policy, prompt: Prompt, completion: str, confidence: float) -> Prediction:
        """Return the answer in a completion of `prompt`. `policy` must still hold the adapter that wrote it."""
        held = completion.episode.held if isinstance(completion, Transcript) else []
        raw = Prediction(completion.strip(), confidence, completion=str(completion), calls=held)
        if isinstance(completion, Transcript) and (earlier := completion.episode.scenario.earlier):
            raw = replace(raw, messages=format_messages([*earlier, *completion.episode.history]))
        if self.is_verbatim:
            return raw
        if held:
            return replace(raw, answer=f"not executed: {'; '.join(map(format_call, held))}")
        if self._actor is not None:
            reply, problem = self._actor.extract_reply(completion)
            return replace(raw, answer=reply, problem=problem)
        if label := self.find_label(completion, prompt.prefill):
            return replace(raw, answer=label)
        if not self.is_classifier:
            return replace(raw, answer=extract_answer(self._metric, completion))
        spelling = fold_label(extract_answer("match", completion))  # a variant that a strict metric rejects
        if not (label := next((one for one in self._labels if fold_label(one) == spelling), "")):
            label, confidence = self._choose_label(policy, prompt)
        return replace(raw, answer=label, confidence=confidence, replaced=True)

    def find_label(self, completion: str, prefill: str = "") -> str:
        """Return the label against which the metric gives a completion full credit, or an empty string."""
        if completion.strip() in self._labels:
            return completion.strip()
        for label in sorted(self._labels, key=len, reverse=True):  # "not urgent" contains "urgent"
            text = prefill + completion if label.startswith(prefill) else completion
            if score_answer(self._metric, [label], text) == 1:
                return label
        return ""

    def _choose_label(self, policy: Policy, prompt: Prompt) -> tuple[str, float]:
        """Return the most probable label and its probability.

        A label is at most as probable as its first token, which rules out most of a long list.
        """
        labels = list(self._labels)
        bounds = self._score_labels(policy, prompt, labels, 1) if len(labels) > _SHORTLIST else {}
        labels.sort(key=lambda label: -bounds.get(label, 0))
        totals = self._score_labels(policy, prompt, labels[:_SHORTLIST])
        if others := [label for label in labels[_SHORTLIST:] if bounds[label] > max(totals.values())]:
            totals |= self._score_labels(policy, prompt, others)
        best = max(totals, key=totals.__getitem__)
        return best, math.exp(totals[best])

    def _score_labels(
        self, policy: Policy, prompt: Prompt, labels: list[str], tokens: int | None = None
    ) -> dict[str, float]:
        """Return the log-probability of each label as the reply, or of its first `tokens`."""
        base = policy.base
        forward = policy.forward(train=False)
        pairs = [(prompt, format_target(base.tokenizer, prompt, label)) for label in labels]
        rows = encoded(base.tokenizer, pairs, base.device, end_ids=find_reply_end(base, self._form))
        if base.context and not tokens:  # the prompt fits with `max_new_tokens`, which a label may exceed
            tokens = base.context - rows.prompt_ids.shape[1]
        ids = rows.completion_ids[:, :tokens]
        mask = rows.completion_mask[:, :tokens]
        rows = replace(rows, completion_ids=ids, completion_mask=mask)
        with torch.no_grad():
            totals = torch.cat([part.logprobs(forward).sum(1) for part in rows.split(forward, "score")])
        return dict(zip(labels, totals.tolist(), strict=True))
