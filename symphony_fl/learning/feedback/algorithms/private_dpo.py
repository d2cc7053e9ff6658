"""DPO with differential privacy: what an agent sends tells little of any single comparison that it learnt from.

Abadi et al., "Deep Learning with Differential Privacy", arXiv 1607.00133, algorithm 1: a step takes every record with
the same small probability, clips each record's gradient to a norm, and adds Gaussian noise to the sum. All that follows
from the noisy sum (moments, adapter, updates, other agents' adapters) is as private as it. `epsilon_spent` accounts.

Chance comes from the agent's secret, the adapter and the records: who knows the recipe's seed cannot subtract the
noise, a killed round is repeated with the same noise, and other records get other noise. Two limits: numpy's generator
is no cryptographic one, and noise in floating point is known to leak a little (Mironov, CCS 2012).
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch

from symphony_fl.exchange.flat import digest
from symphony_fl.learning.feedback.algorithms.dpo import dpo_loss
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Preference
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.model.forward import LlamaForward, RecordGradients
from symphony_fl.learning.model.memory_budget import plan_memory
from symphony_fl.learning.rl.batches import TextRows

AT_ONCE, ENTRIES = 64, 1 << 24  # records of one pass, and entries of all their gradients


@dataclass(frozen=True)
class PrivateDPO:
    """`dpo_loss` on preferences, of which each may be in each step.

    Attributes
    ----------
    clip : the largest norm of a record's gradient.
    noise : standard deviation of what is added to each entry of the sum, in units of ``clip``.
    """

    beta: float
    clip: float
    noise: float
    secret: bytes
    kinds: ClassVar[tuple[str, ...]] = ("preference",)

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """A round on these records."""
        pairs = [content for content in contents if isinstance(content, Preference)]
        rate = student.batch / max(len(pairs), student.held)  # of all records, as `epsilon_spent` is told
        rng = self._chance(student, pairs)
        for _ in range(student.steps):
            drawn = (rng.random(len(pairs)) < rate).nonzero()[0]
            total = self._summed(student, [pairs[place] for place in drawn])
            for entries in total:
                noise = rng.normal(0.0, self.noise * self.clip, tuple(entries.shape)).astype(np.float32)
                entries += torch.from_numpy(noise).to(entries.device)
            student.descend([entries / student.batch for entries in total])

    def _summed(self, student: Student, pairs: Sequence[Preference]) -> list[torch.Tensor]:
        """The clipped gradients of these records, added up: one part for each of the policy's parameters."""
        total = [torch.zeros_like(parameter) for parameter in student.policy.parameters()]
        if not pairs:
            return total
        rows = student.encoded(
            [(pair.prompt, text) for pair in pairs for text in (pair.chosen, pair.rejected)]
        )
        known = student.logprobs_by(student.reference, rows)
        records = _count_records(student, rows)
        for start in range(0, len(rows), 2 * records):
            part = slice(start, start + 2 * records)
            found = self._clipped(self._gradients(student, rows[part], known[part]))
            for entries, gradient in zip(total, found, strict=True):
                entries += gradient
        return total

    def _gradients(self, student: Student, rows: TextRows, known: torch.Tensor) -> list[torch.Tensor]:
        """Of the loss of every record, which has two of the rows: for each parameter float32 [N, *shape]."""
        forward, parameters = student.policy.forward(train=True), student.policy.parameters()
        if isinstance(forward, LlamaForward) and len(rows) > 2:
            records = RecordGradients(forward.llama, len(rows) // 2)
            now = rows.logprobs_apart(records.forward).sum(dim=1)
            return records.of(len(rows) // 2 * self._loss(now, known), parameters)
        loss = self._loss(rows.logprobs(forward).sum(dim=1), known)
        return [gradient.unsqueeze(0) for gradient in torch.autograd.grad(loss, parameters)]

    def _loss(self, now: torch.Tensor, known: torch.Tensor) -> torch.Tensor:
        return dpo_loss(now[::2], now[1::2], known[::2], known[1::2], beta=self.beta)

    def _clipped(self, gradients: Sequence[torch.Tensor]) -> list[torch.Tensor]:
        """The sum over the records, each clipped. What is not finite is left out, which tells less than a step that is
        not made."""
        squares = [gradient.flatten(1).square().sum(dim=1) for gradient in gradients]
        norms_N = torch.stack(squares).sum(dim=0).sqrt()
        share_N = torch.where(norms_N.isfinite(), (self.clip / norms_N.clamp(min=1e-12)).clamp(max=1.0), 0.0)
        whole = [gradient.nan_to_num(0.0, 0.0, 0.0) for gradient in gradients]
        return [torch.tensordot(share_N, gradient, dims=1) for gradient in whole]

    def _chance(self, student: Student, pairs: Sequence[Preference]) -> np.random.Generator:
        told = hashlib.sha256(b"".join(Record(pair).digest for pair in pairs)).digest()
        message = b"symphony-fl/noise\0" + digest(student.policy.get()) + told
        return np.random.default_rng(int.from_bytes(hmac.digest(self.secret, message, hashlib.sha256), "big"))


def _count_records(student: Student, rows: TextRows) -> int:
    """Return the number of records whose separate gradients fit one pass."""
    forward = student.policy.forward(train=True)
    if not isinstance(forward, LlamaForward) or forward.trains_head:
        return 1
    plan = plan_memory(forward.shape, sum(rows.tokens.widths))
    records = min(AT_ONCE, 1 + ENTRIES // student.policy.layout.size)
    while records > 1 and not plan.fits("train", 2 * records, 2 * records, *rows.tokens.widths):
        records //= 2
    return records
