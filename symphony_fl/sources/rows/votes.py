"""Unlabelled rows as tasks, labelled by the solver's confident votes.

The inputs are real, so they bring information that the model lacks. Each round the solver votes on a fresh pool.

With `labels`, a vote is the solver's distribution over them. A solver that has seen few rows favours some labels, and
training on its votes would deepen that. So each label's log-probability is shifted towards its share, by Sinkhorn
steps as in Asano et al., "Self-labelling via simultaneous clustering and representation learning", arXiv 1911.05371.
Departures: the shares are those of the labelled rows instead of equal ones, so that a rare label stays rare. And the
shift is bounded, because an agent's true shares may be far from these. It then decides close votes, and cannot create
a label that the agent's rows lack. Similar rows then pool their votes (`vote_clusters.py`), and each label contributes
its most confident rows in proportion to its share.

Without `labels`, a vote is the most frequent of several sampled answers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from os.path import commonprefix

import numpy as np
import torch

from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored, encoded
from symphony_fl.learning.rl.label_skew import estimate_prior
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import capture_logits
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.sources.rows.vote_clusters import pool_votes

UNSURE = "unsure"  # the reason recorded for a rejected vote
_SINKHORN_STEPS = 20
_VOTE_TEMPERATURE = 2.0  # a solver that has memorized a few rows is overconfident
_PRIOR_ROWS = 2  # added to each label's count, since a few labelled rows say little about its share
_ROWS_PER_PASS = 64
_CONTEXT_ROWS = 512  # that shape the clusters besides the pool; the solver does not read them
_STREAM = 0x564F5445  # separates this random stream from others of the same seed


@dataclass(frozen=True)
class VoteProposer:
    """Labels a pool of an agent's unlabelled rows.

    Attributes
    ----------
    pool : rows per skill that are voted on in a round.
    wanted : tasks per round, at most.
    confidence : the least probability, or share of the samples, of an accepted answer.
    balance : the largest shift of a label's log-probability.
    warmup : rounds without votes, in which the solver learns the labelled rows.
    """

    skills: Sequence[PromptAnswer]
    pool: int
    wanted: int
    confidence: float
    balance: float
    warmup: int
    seed: int

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Scored]]:
        """Pseudo-label a pool of unlabelled rows, and return up to `wanted` confident ones, shuffled, and no rollouts.

        The labels contribute their most confident rows by their shares. The first `warmup` rounds return none.
        """
        rng = np.random.default_rng([self.seed, _STREAM, round])
        queues: dict[tuple[str, int], list[Task]] = {}
        turns: dict[tuple[str, int], float] = {}  # of each label, where equal shares give 1
        for skill in self.skills if round > self.warmup else ():
            drawn = skill.draw_unlabelled(rng, self.pool + _CONTEXT_ROWS * bool(skill.labels))
            tasks = gradient.readable(drawn[: self.pool], meter)
            if not tasks:
                continue
            with meter.clock("generate"):
                if skill.labels:
                    scores_NL = score_labels(gradient, tasks, skill.labels)
                    texts = [task.prompt for task in (*tasks, *drawn[self.pool :])]
                    counts = [count and count + _PRIOR_ROWS for count in skill.pooled_counts]
                    turns_L = (estimate_prior(counts) * len(counts)).round(9).tolist()
                    turns |= {(skill.name, level): one for level, one in enumerate(turns_L, start=1)}
                    votes = choose_labels(scores_NL, skill.labels, self.balance, texts, turns_L)
                else:
                    votes = _vote_by_samples(gradient, skill, tasks, int(rng.integers(2**31)))
            for task, (answer, confidence) in sorted(
                zip(tasks, votes, strict=True), key=lambda pair: -pair[1][1]
            ):
                is_sure = bool(answer) and confidence >= self.confidence
                meter.record_verdict(task.prompt, answer, "" if is_sure else UNSURE)
                if is_sure:
                    labelled = _add_answer(skill, task, answer)
                    queues.setdefault((skill.name, labelled.difficulty), []).append(labelled)
        ranked = [
            (rank / turns.get(key, 1.0), task)
            for key, queue in queues.items()
            for rank, task in enumerate(queue, start=1)
        ]
        chosen = [task for _, task in sorted(ranked, key=lambda pair: pair[0])[: self.wanted]]
        return [chosen[index] for index in rng.permutation(len(chosen))], []


def score_labels(gradient: PolicyGradient, tasks: Sequence[Task], labels: Sequence[str]) -> torch.Tensor:
    """Return each label's log-probability [N, L], up to the token that tells it from the other labels.

    Only the tokens that labels share are read after a prompt, so labels with distinct first tokens cost one pass.
    """
    base = gradient.policy.base
    forward = gradient.policy.forward(train=False)
    prompts = [gradient.settings.form.prompt(base, task) for task in tasks]
    targets = [format_target(base.tokenizer, prompts[0], label) for label in labels]
    ids = encoded(base.tokenizer, [(prompts[0], one) for one in targets], base.device).completion_ids.tolist()
    shared = [
        max((len(commonprefix([label_ids, other])) for other in ids if other is not label_ids), default=0)
        for label_ids in ids
    ]
    readers: list[int] = []  # the labels that are read; each covers those whose shared tokens it starts with
    slots = {}
    for label in sorted(range(len(ids)), key=lambda label: -shared[label]):
        prefix = ids[label][: shared[label]]
        slots[label] = next(
            (n for n, one in enumerate(readers) if ids[one][: len(prefix)] == prefix), len(readers)
        )
        readers += [label] * (slots[label] == len(readers))
    size = max(1, _ROWS_PER_PASS // len(readers))
    width = max(shared) + 1
    scores_NL = torch.zeros(len(tasks), len(labels))
    for start in range(0, len(prompts), size):
        pairs = [(prompt, targets[one]) for prompt in prompts[start : start + size] for one in readers]
        rows = encoded(base.tokenizer, pairs, base.device)
        rows.completion_mask[:, width:] = 0
        tokens = rows[:].tokens
        read_logits = capture_logits(forward, tokens)
        firsts_N = torch.arange(0, len(pairs), len(readers))
        for slot, position in dict.fromkeys((slots[one], n) for one in slots for n in range(shared[one] + 1)):
            indices_N = (firsts_N + slot) * tokens.widths[1] + position
            logprobs_NV = read_logits(indices_N.to(base.device)).float().log_softmax(dim=1).cpu()
            label_ids = [label for label in slots if slots[label] == slot and position <= shared[label]]
            scores_NL[start : start + size, label_ids] += logprobs_NV[
                :, [ids[label][position] for label in label_ids]
            ]
    return scores_NL


def choose_labels(
    scores_NL: torch.Tensor,
    labels: Sequence[str],
    balance: float,
    texts: Sequence[str] = (),
    weights: Sequence[float] = (),
) -> list[tuple[str, float]]:
    """Return each row's label and its probability, after shifts of at most `balance` towards its share.

    The shares follow the labels' `weights`, and are equal by default. With `texts`, those of the N rows followed by
    others of the agent, similar rows pool their votes.
    """
    prior_L = torch.tensor(weights or [1.0] * len(labels)) / (sum(weights) or len(labels))
    votes_NL = _balance_votes(scores_NL / _VOTE_TEMPERATURE, prior_L, balance)
    if texts and (pooled_NL := pool_votes(texts, votes_NL.double().numpy())) is not None:
        # A mean of many votes is not overconfident.
        votes_NL = _VOTE_TEMPERATURE * _balance_votes(torch.from_numpy(pooled_NL), prior_L, balance)
    confidence_N, label_N = votes_NL.softmax(dim=1).max(dim=1)
    return [
        (labels[label], value) for label, value in zip(label_N.tolist(), confidence_N.tolist(), strict=True)
    ]


def _balance_votes(logits_NL: torch.Tensor, prior_L: torch.Tensor, bound: float) -> torch.Tensor:
    """Return log-probabilities, with each label's shifted by at most `bound` towards its share in `prior_L`."""
    shift_L = torch.zeros(logits_NL.shape[1])
    for _ in range(_SINKHORN_STEPS):
        shares_L = (logits_NL + shift_L).softmax(dim=1).mean(dim=0)
        shift_L = (shift_L - (shares_L / prior_L).log()).clamp(-bound, bound)
    return (logits_NL + shift_L).log_softmax(dim=1)


def _vote_by_samples(
    gradient: PolicyGradient, skill: PromptAnswer, tasks: Sequence[Task], seed: int
) -> list[tuple[str, float]]:
    """Return each row's most frequent finished answer, and the mean score of all its samples against that answer."""
    samples = gradient.settings.samples
    limit = gradient.settings.max_new_tokens
    rollout = gradient.answers(tasks, samples, seed)
    lengths = rollout.completion_mask.sum(dim=1).tolist()
    votes = []
    for index, task in enumerate(tasks):
        group = range(index * samples, (index + 1) * samples)
        texts = [rollout.texts[row].strip() for row in group if lengths[row] < limit]
        answer = Counter(texts).most_common(1)[0][0] if texts else ""
        voted = _add_answer(skill, task, answer)
        votes.append((answer, sum(skill.verify(voted, text) for text in texts) / samples if answer else 0.0))
    return votes


def _add_answer(skill: PromptAnswer, task: Task, answer: str) -> Task:
    """Return an unlabelled row's task with this pseudo-label, the label's level and the origin "proposed"."""
    assert task.example is not None
    level = skill.labels.index(answer) + 1 if skill.labels else 1
    return Task(skill.name, task.prompt, answer, level, "proposed", replace(task.example, answers=(answer,)))
