"""New feedback on an agent's own answers: from a person (section 5.5) or from a judge model (section 5.3.2)."""

from __future__ import annotations

import logging
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.feedback.contents import Content, Demonstration, FeedbackError, Judged, Preference
from symphony_fl.learning.feedback.conversions import ideals
from symphony_fl.learning.feedback.elicitation import PairSelector
from symphony_fl.learning.feedback.measures import score_replies
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.rendering import attach_skill, render_prompt
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.generation import Generated
from symphony_fl.learning.judges.dual_evaluation import build_known_pairs, evaluate
from symphony_fl.learning.judges.examination import FEWEST, QUESTIONS
from symphony_fl.learning.judges.reliability import better_than_chance
from symphony_fl.learning.judges.verdicts import Choice, Pair, PairwiseJudge, ScoringJudge
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.learning.prompts.context import readable
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.skipped import PromptTooLong

logger = logging.getLogger(__name__)

SAMPLES = 3  # answers per prompt
CHOICE_TOKENS = 2  # a space and a letter or digit
POOL = 3  # candidate prompts per question to a person

Ask = Callable[[Pair], Choice | None]
"""Shows a pair to a person and returns their choice, or None to stop."""


class JudgeGeneration(PolicyGeneration):
    """Raises `PromptTooLong` for a prompt beyond the model's context, where a choice would mean nothing."""

    def _choose(self, prompts: Sequence[str], choices: Sequence[str]) -> list[Generated]:
        """Return each prompt's most probable choice. Raises `PromptTooLong` if any prompt leaves no space for one."""
        base = self.policy.base
        if len(readable(list(map(Prompt, prompts)), base.tokenizer, base.context, CHOICE_TOKENS)) < len(
            prompts
        ):
            raise PromptTooLong(f"a prompt exceeds the judge's context of {base.context} tokens")
        return super()._choose(prompts, choices)


@dataclass(frozen=True)
class Answerer:
    """An agent that answers with its run's prompt rendering. `adapter` is float32 [P]."""

    policy: Policy
    adapter: np.ndarray
    form: TaskForm
    skills: Sequence[str]
    max_new_tokens: int

    def sample_answers(self, prompt: str, domain: str) -> list[str]:
        """Draw `SAMPLES` answers at temperature 1, seeded by the prompt, and return the distinct non-empty ones.

        ``domain`` selects the skill that renders the prompt. A prompt that exceeds the context gives no answers.
        """
        base = self.policy.base
        rendered = render_prompt(base, self.form, attach_skill(prompt, domain, self.skills))
        if not readable([rendered], base.tokenizer, base.context, self.max_new_tokens):
            return []
        with self.policy.holding(self.adapter):
            rollout = generate(
                self.policy.forward(train=False),
                base.tokenizer,
                [rendered] * SAMPLES,
                max_new_tokens=self.max_new_tokens,
                temperature=1.0,
                seed=zlib.crc32(prompt.encode()),
                end_ids=base.end_ids,
            )
        return list(dict.fromkeys(filter(None, map(str.strip, rollout.texts))))

    def compute_features(self, prompt: str, domain: str, answers: Sequence[str]) -> np.ndarray:
        """Return each answer's mean log-probability, its gain over the base model, and its log length, [A, 3]."""
        texts = [(attach_skill(prompt, domain, self.skills), answer) for answer in answers]
        with self.policy.holding(self.adapter):
            logprobs, lengths = score_replies(self.policy, self.form, texts)
        with self.policy.holding(np.zeros_like(self.adapter)):
            initial, _ = score_replies(self.policy, self.form, texts)
        return np.stack([logprobs / lengths, (logprobs - initial) / lengths, np.log(lengths)], axis=1)


def elicit_preferences(
    store: FeedbackStore,
    agent: Answerer,
    prompts: Sequence[str],
    provenance: Provenance,
    ask: Ask,
    count: int,
) -> tuple[int, int]:
    """Ask about the `count` most informative pairs of answers, and store each preference as it is given.

    Prompts that already have a preference are skipped. Returns the numbers of pairs shown and of preferences stored.
    """
    compared = {record.content.prompt for record in store if isinstance(record.content, Preference)}
    fresh = [prompt for prompt in dict.fromkeys(prompts) if prompt not in compared]
    rng = np.random.default_rng(len(compared))
    pool = [fresh[index] for index in rng.permutation(len(fresh))[: POOL * count]]
    sampled = [(prompt, agent.sample_answers(prompt, provenance.domain)) for prompt in pool]
    candidates = [(prompt, answers) for prompt, answers in sampled if len(answers) > 1]
    if not candidates:
        return 0, 0
    features = [agent.compute_features(prompt, provenance.domain, answers) for prompt, answers in candidates]
    selector = PairSelector(features, rng)
    shown = 0
    stored = 0
    while shown < count and (selected := selector.select_pair()):
        prompt, answers = candidates[selected[0]]
        first = answers[selected[1]]
        second = answers[selected[2]]
        choice = ask(Pair(prompt, first, second))
        shown += 1
        if choice is None:
            break
        if choice != "tie":
            selector.observe_label(selected, choice == "A")
            chosen, rejected = (first, second) if choice == "A" else (second, first)
            stored += store.add([Record(Preference(prompt, chosen, rejected), provenance)])
    return shown, stored


def screen_judge(store: FeedbackStore, judge: PairwiseJudge) -> None:
    """Raise `FeedbackError` unless a judge significantly prefers demonstrations to answers to other prompts."""
    rng = np.random.default_rng(0)
    records = [
        record
        for held_out in (False, True)
        for record in store.draw(["demonstration"], QUESTIONS, rng, held_out=held_out)
    ]
    pairs, truth = build_known_pairs(ideals(record.content for record in records[:QUESTIONS]))
    verdicts = []
    sides = []
    for pair, side in zip(pairs, truth, strict=True):
        with suppress(PromptTooLong):
            verdicts += judge.compare([pair])
            sides.append(side)
    if len(sides) < FEWEST:
        raise FeedbackError(
            f"{store.path}: screening a judge needs {FEWEST} demonstrations that fit its context and whose answers "
            "differ; import more, or pass --no-screening"
        )
    if not better_than_chance(verdicts, sides):
        right = sum(verdict.preferred == side for verdict, side in zip(verdicts, sides, strict=True))
        raise FeedbackError(
            f"the judge chose the expert's answer in {right} of {len(sides)} known pairs, which is no better than "
            "chance; nothing was stored. Name a stronger judge with --model"
        )


def list_unjudged(store: FeedbackStore) -> list[tuple[Demonstration, str]]:
    """Return the demonstrations, with their domains, whose prompts `judge_answers` has not covered."""
    newest: dict[tuple[str, str], Demonstration] = {}
    judged = set()
    for record in store:
        content = record.content
        provenance = record.provenance
        if isinstance(content, Demonstration):
            newest[content.prompt, provenance.domain] = content
        elif isinstance(content, Judged) and provenance.role == "judge" and not provenance.giver:
            judged.add((content.prompt, provenance.domain))
    return [(ideal, key[1]) for key, ideal in newest.items() if key not in judged]


def judge_answers(
    store: FeedbackStore, agent: Answerer, comparing: PairwiseJudge, grading: ScoringJudge
) -> Iterator[list[Content]]:
    """Judge the agent's answers against each unjudged demonstration; store and yield each prompt's new feedback.

    The list is empty if no answer differs from the demonstration, or the prompt exceeds a model's context.
    """
    for ideal, domain in list_unjudged(store):
        answers = [
            text for text in agent.sample_answers(ideal.prompt, domain) if text != ideal.completion.strip()
        ]
        try:
            contents = (
                evaluate(ideal.prompt, answers, ideal.completion, comparing, grading) if answers else []
            )
        except PromptTooLong:
            logger.warning("skipped a prompt that exceeds the judge's context")
            contents = []
        provenance = Provenance(role="judge", time=int(time.time()), domain=domain)
        store.add(Record(content, provenance) for content in contents)
        yield contents
