"""DPO with differential privacy (DP-SGD), so that an agent's updates reveal little about any single preference.

Abadi et al., "Deep Learning with Differential Privacy", arXiv 1607.00133, algorithm 1: each step samples
every record with the same small probability, clips each record's gradient, and adds Gaussian noise to the
sum. Everything derived from the noisy sum (moments, adapter, updates, other agents' adapters) has the same
guarantee. `epsilon_spent` does the accounting.

The RNG is seeded from the agent's secret, the adapter and the records. Knowing the recipe's seed therefore
does not reveal the noise, an interrupted round repeats with the same noise, and different records get
different noise. Two limits: numpy's generator is not cryptographically secure, and floating-point noise is
known to leak a little (Mironov, CCS 2012).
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

AT_ONCE, ENTRIES = 64, 1 << 24  # per pass: maximum records, and total elements of their gradients


@dataclass(frozen=True)
class PrivateDPO:
    """DPO with Poisson sampling, per-record gradient clipping and Gaussian noise.

    Attributes
    ----------
    clip : maximum norm of a record's gradient.
    noise : standard deviation of the noise on each coordinate of the sum, in units of ``clip``.
    """

    beta: float
    clip: float
    noise: float
    secret: bytes
    kinds: ClassVar[tuple[str, ...]] = ("preference",)

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round of DP-SGD steps on the preferences."""
        pairs = [content for content in contents if isinstance(content, Preference)]
        # Relative to all stored records, as `epsilon_spent` assumes.
        rate = student.batch / max(len(pairs), student.held)
        rng = self._create_rng(student, pairs)
        for _ in range(student.steps):
            drawn = (rng.random(len(pairs)) < rate).nonzero()[0]
            total = self._sum_clipped_gradients(student, [pairs[index] for index in drawn])
            for gradient_sum in total:
                noise = rng.normal(0.0, self.noise * self.clip, tuple(gradient_sum.shape)).astype(np.float32)
                gradient_sum += torch.from_numpy(noise).to(gradient_sum.device)
            student.descend([gradient_sum / student.batch for gradient_sum in total])

    def _sum_clipped_gradients(self, student: Student, pairs: Sequence[Preference]) -> list[torch.Tensor]:
        """Return the sum of the records' clipped gradients, one tensor per parameter."""
        total = [torch.zeros_like(parameter) for parameter in student.policy.parameters()]
        if not pairs:
            return total
        rows = student.encoded(
            [(pair.prompt, text) for pair in pairs for text in (pair.chosen, pair.rejected)]
        )
        ref_logprobs = student.logprobs_by(student.reference, rows)
        records = _count_records(student, rows)
        for start in range(0, len(rows), 2 * records):
            part = slice(start, start + 2 * records)
            clipped = self._clip_and_sum(
                self._compute_record_gradients(student, rows[part], ref_logprobs[part])
            )
            for gradient_sum, gradient in zip(total, clipped, strict=True):
                gradient_sum += gradient
        return total

    def _compute_record_gradients(
        self, student: Student, rows: TextRows, ref_logprobs: torch.Tensor
    ) -> list[torch.Tensor]:
        """Return per-record gradients, float32 [N, *shape] per parameter. Each record has two rows."""
        forward, parameters = student.policy.forward(train=True), student.policy.parameters()
        if isinstance(forward, LlamaForward) and len(rows) > 2:
            records = RecordGradients(forward.llama, len(rows) // 2)
            logprobs = rows.logprobs_apart(records.forward).sum(dim=1)
            return records.of(len(rows) // 2 * self._compute_loss(logprobs, ref_logprobs), parameters)
        loss = self._compute_loss(rows.logprobs(forward).sum(dim=1), ref_logprobs)
        return [gradient.unsqueeze(0) for gradient in torch.autograd.grad(loss, parameters)]

    def _compute_loss(self, logprobs: torch.Tensor, ref_logprobs: torch.Tensor) -> torch.Tensor:
        """Compute the mean DPO loss from sequence log-probabilities [2 N] that alternate chosen and rejected."""
        return dpo_loss(logprobs[::2], logprobs[1::2], ref_logprobs[::2], ref_logprobs[1::2], beta=self.beta)

    def _clip_and_sum(self, gradients: Sequence[torch.Tensor]) -> list[torch.Tensor]:
        """Clip each record's gradient and sum over the records.

        Non-finite gradients are dropped, which leaks less than skipping the step would.
        """
        squares = [gradient.flatten(1).square().sum(dim=1) for gradient in gradients]
        norms_N = torch.stack(squares).sum(dim=0).sqrt()
        scale_N = torch.where(norms_N.isfinite(), (self.clip / norms_N.clamp(min=1e-12)).clamp(max=1.0), 0.0)
        finite = [gradient.nan_to_num(0.0, 0.0, 0.0) for gradient in gradients]
        return [torch.tensordot(scale_N, gradient, dims=1) for gradient in finite]

    def _create_rng(self, student: Student, pairs: Sequence[Preference]) -> np.random.Generator:
        """Seed the sampling and noise generator with an HMAC of the current adapter and the pairs, under the secret."""
        records_digest = hashlib.sha256(b"".join(Record(pair).digest for pair in pairs)).digest()
        message = b"symphony-fl/noise\0" + digest(student.policy.get()) + records_digest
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
