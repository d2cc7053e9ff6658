"""DPO with differential privacy (DP-SGD), so that an agent's updates reveal little about any single preference.

The step is that of `privacy/mechanism.py`, and `epsilon_spent` does the accounting.

The RNG is seeded from the agent's secret, the adapter and the records. Knowing the recipe's seed therefore
does not reveal the noise, an interrupted round repeats with the same noise, and different records get
different noise. NumPy's generator is not cryptographically secure.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

import numpy as np
import torch

from symphony_fl.exchange.flat import digest
from symphony_fl.learning.feedback.algorithms.dpo import dpo_loss
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Preference
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.model.forward import BudgetedForward
from symphony_fl.learning.privacy import mechanism
from symphony_fl.learning.rl.batches import TextRows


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
            total = mechanism.compute_noisy_sum(
                lambda drawn: self._sum_clipped_gradients(student, [pairs[index] for index in drawn]),
                len(pairs),
                rate,
                self.noise * self.clip,
                rng,
            )
            student.descend([gradient_sum / student.batch for gradient_sum in total])

    def _sum_clipped_gradients(self, student: Student, pairs: Sequence[Preference]) -> list[torch.Tensor]:
        """Return the sum of the records' clipped gradients, one tensor per parameter."""
        gradients = self._compute_gradients(student, pairs) if pairs else ()
        return mechanism.sum_clipped_gradients(student.policy.parameters(), gradients, self.clip)

    def _compute_gradients(
        self, student: Student, pairs: Sequence[Preference]
    ) -> Iterator[mechanism.Gradient]:
        """Yield the gradients of as many records at a time as fit one pass. Each record has two rows."""
        rows = student.encoded(
            [(pair.prompt, text) for pair in pairs for text in (pair.chosen, pair.rejected)]
        )
        policy = student.policy
        ref_logprobs = student.logprobs_by(student.reference, rows)
        size = 2 * mechanism.count_records(policy, rows.tokens.widths, 2)
        for start in range(0, len(rows), size):
            part = rows[start : start + size]
            loss = partial(self._compute_loss, part, ref_logprobs[start : start + size])
            yield mechanism.compute_record_gradients(policy, policy.parameters(), len(part) // 2, loss)

    def _compute_loss(
        self, rows: TextRows, ref_logprobs: torch.Tensor, forward: BudgetedForward
    ) -> torch.Tensor:
        """Compute the summed DPO loss of rows that alternate chosen and rejected."""
        logprobs = (rows.logprobs_apart(forward) if len(rows) > 2 else rows.logprobs(forward)).sum(dim=1)
        mean = dpo_loss(logprobs[::2], logprobs[1::2], ref_logprobs[::2], ref_logprobs[1::2], beta=self.beta)
        return len(rows) // 2 * mean

    def _create_rng(self, student: Student, pairs: Sequence[Preference]) -> np.random.Generator:
        """Seed the sampling and noise generator with an HMAC of the current adapter and the pairs, under the secret."""
        records_digest = hashlib.sha256(b"".join(Record(pair).digest for pair in pairs)).digest()
        message = b"symphony-fl/noise\0" + digest(student.policy.get()) + records_digest
        return np.random.default_rng(int.from_bytes(hmac.digest(self.secret, message, hashlib.sha256), "big"))
