"""A round of self-play on documents (eq. 5 to 7), with one adapter in three roles.

 1. Proposer. The curriculum draws passages. For each, the model writes questions and quotes their answers.
 2. Judge. A question is accepted if it passes the text checks, the model recovers the span from the passage
    (round-trip consistency), and it does not recover the span without the passage.
 3. Solver. Accepted questions are the round's supervised targets, and the hardest are its GRPO prompts. Cloze
    questions fill the remaining places.

The proposer is rewarded for acceptance and for learnability, in the round's first optimizer step. Labels are spans of
the user's text, never the model's own words. Questions stay in the agent's memory and are not shared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import torch

from symphony_fl.learning.prompts.context import readable
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.selfplay.label_check import ROUND_TRIP, confirm_labels
from symphony_fl.learning.selfplay.scoring import ProposalScoring, record_proposals
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skipped import PromptTooLong
from symphony_fl.learning.tasks.task_sampler import Sampler
from symphony_fl.sources.documents.grounded.questions import (
    MAX_PROPOSAL_TOKENS,
    Question,
    build_proposer_prompt,
    build_task,
    find_text_fault,
    parse_proposal,
)

MATCH = 0.8  # F1 from which a sample counts as the proposed answer
NO_CONTEXT = "(none)"
_STREAM = 0x444F4353  # separates this random stream from others of the same seed


@dataclass(frozen=True)
class GroundedProposer(ProposalScoring):
    """Write and check questions about an agent's passages.

    Attributes
    ----------
    sampler : draws the cloze tasks whose passages are used.
    passages, group : passages per round, and proposals per passage.
    checks : whether questions are judged; otherwise every answer that is a span is accepted.
    agreement : share of the solver's samples that must give the answer.
    """

    sampler: Sampler
    passages: int
    group: int
    checks: bool
    agreement: float
    weight: float
    anchor: Anchor | None
    shared: Mapping[str, float]
    shared_weight: float
    seed: int

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Scored]]:
        """Have the model write questions about sampled passages, check them, and record the verdicts in `meter`.

        Returns the accepted questions, hardest first, and the proposer's scored rollout unless `weight` is 0. Raises
        PromptTooLong if no passage fits the model's context.
        """
        write_seed, solve_seed = (
            np.random.SeedSequence([self.seed, _STREAM, round]).generate_state(2).tolist()
        )
        base = gradient.policy.base
        drawn = self.sampler.sample(self.passages, round, 0)
        sources = [(task, str(task.example.columns["context"])) for task in drawn if task.example is not None]
        prompts = [build_proposer_prompt(base, gradient.settings.form, context) for _, context in sources]
        fitting = readable(prompts, base.tokenizer, base.context, MAX_PROPOSAL_TOKENS)
        if not fitting:
            raise PromptTooLong("the passages exceed the model's context; lower tasks.rows.passage_words")
        with meter.clock("generate"):
            rollout = gradient.sample(
                [prompts[i] for i in fitting], self.group, write_seed, MAX_PROPOSAL_TOKENS
            )
        meter.tokens += int(rollout.completion_mask.sum())
        written: list[Task | None] = []
        questions: dict[Task, Question] = {}
        for row, text in enumerate(rollout.texts):
            source, context = sources[fitting[row // self.group]]
            if (question := parse_proposal(context, text)) is None:
                meter.record_verdict(context, text, "no_span")
                written.append(None)
                continue
            task = build_task(source.skill, question, source.difficulty)
            questions[task] = question
            written.append(task)
        rates = dict.fromkeys(questions, 1.0)
        faults = dict.fromkeys(questions, "")
        if self.checks:
            rates, faults = judge_questions(gradient, questions, self.agreement, solve_seed, meter)
        for task in filter(None, written):
            meter.record_verdict(task.prompt, task.answer, faults[task])
        record_proposals(meter, drawn, written)
        advantages = group_advantages(self.compute_rewards(written, rates).view(-1, self.group))
        accepted = sorted(rates, key=rates.__getitem__)
        return accepted, self.score_rollouts(gradient.digest(), [rollout], advantages)

    def compute_rewards(self, written: Sequence[Task | None], rates: Mapping[Task, float]) -> torch.Tensor:
        """Return each proposal's reward: (0.5 + 2 p (1 - p)) / sqrt(repetitions), or 0 unless it is in `rates`.

        p is the solver's success rate in `rates`, moved towards the skill's shared reward by `shared_weight`.
        """
        times = Counter(written)
        mixed = {task: self.mix_rate(task, rate) for task, rate in rates.items()}
        rewards = {
            task: (0.5 + 2 * p * (1 - p)) / times[task] ** 0.5 for task, p in mixed.items() if times[task]
        }
        return torch.tensor([rewards.get(task, 0.0) if task else 0.0 for task in written])


def judge_questions(
    gradient: PolicyGradient, questions: Mapping[Task, Question], agreement: float, seed: int, meter: Meter
) -> tuple[dict[Task, float], dict[Task, str]]:
    """Return the solver's success rate on each accepted question, and every question's fault (empty if none).

    A question must pass the text checks, and a share `agreement` of the solver's samples must give its answer with the
    passage, but not without it.
    """
    faults = {task: find_text_fault(question) for task, question in questions.items()}
    clean = [task for task in questions if not faults[task]]
    rates = confirm_labels(gradient, clean, agreement, seed, meter, MATCH)
    faults |= {task: ROUND_TRIP for task in clean if task not in rates}
    blind = {task: build_task(task.skill, questions[task]._replace(context=NO_CONTEXT)) for task in rates}
    guessable = confirm_labels(gradient, list(blind.values()), agreement, seed, meter, MATCH)
    faults |= {task: "needs_no_passage" for task in rates if blind[task] in guessable}
    return {task: rate for task, rate in rates.items() if not faults[task]}, faults


class GroundedSelfPlay(GRPO):
    """GRPO and supervised targets on the proposer's questions."""

    def compose_step(self, proposals: Sequence[Task], round: int, step: int) -> tuple[list[Task], list[Task]]:
        """Return a step's GRPO prompts and supervised targets: `proposals` first, filled up with cloze questions.

        `proposals` come hardest first. The prompts take them in that order, and the targets in reverse.
        """
        others, cloze = super().compose_step([], round, step)
        return [*proposals, *others][: len(others)], [*reversed(proposals), *cloze][: len(cloze)]
