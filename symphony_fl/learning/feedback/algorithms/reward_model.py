"""A reward model: what people would say of a completion, learnt from the pairs they compared.

Ouyang et al., "Training language models to follow instructions with human feedback", arXiv 2203.02155, eq. 1:
-log sigmoid(r(x, y_w) - r(x, y_l)), after Bradley and Terry, 1952.

It is the base model with a second adapter of the same layout and a linear head, both the agent's own; neither is sent.
Departure: r is the mean of the head over the completion's tokens, not its value at the last one. On the embedded model,
which has two layers, 800 pairs of `taste.py` gave 0.98 on held-out pairs against 0.76.

Shapes: N pairs, B rows, T completion tokens, H hidden size, P entries of the flat adapter.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import numpy as np
import torch
from torch.nn.functional import logsigmoid

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.adamw import AdamW
from symphony_fl.learning.rl.batches import TextRows


def reward_loss(chosen: torch.Tensor, rejected: torch.Tensor) -> torch.Tensor:
    """The mean over N pairs, from their rewards [N]."""
    return -logsigmoid(chosen - rejected).mean()


class RewardModel:
    """An adapter and a head in the agent's policy. Outside its methods the policy has the agent's adapter.

    Parameters
    ----------
    adapter : what the first training starts from, float32 [P].
    """

    def __init__(self, policy: Policy, adapter: np.ndarray) -> None:
        self.policy = policy
        self.adapter = adapter
        self.head = np.zeros(0, np.float32)  # [H], known with the first states

    def state(self) -> dict[str, np.ndarray]:
        """``adapter`` float32 [P] and ``head`` float32 [H]."""
        return {"adapter": self.adapter, "head": self.head}

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Take back what `state` gave."""
        self.adapter, self.head = state["adapter"], state["head"]

    def train(self, pairs: TextRows, batches: Iterable[torch.Tensor], rate: float) -> None:
        """A step on each batch of places among N pairs, whose chosen completions are the first N rows."""
        count = len(pairs) // 2
        with self.policy.holding(self.adapter):
            head = torch.nn.Parameter(self._head(pairs))
            parameters = [*self.policy.parameters(), head]
            optimizer = AdamW(parameters, rate=rate, betas=(0.9, 0.95), weight_decay=0.0)
            for batch in batches:
                rewards = self._rewards(pairs[torch.cat([batch, batch + count])], head).view(2, -1)
                optimizer.zero_grad()
                reward_loss(rewards[0], rewards[1]).backward()  # type: ignore[no-untyped-call]
                torch.nn.utils.clip_grad_norm_(parameters, 1.0)
                optimizer.step()
            self.adapter, self.head = self.policy.get(), head.detach().cpu().numpy()

    def rewards(self, rows: TextRows) -> torch.Tensor:
        """Of every completion, float32 [B], without gradient."""
        with torch.no_grad(), self.policy.holding(self.adapter):
            head = self._head(rows)
            parts = rows.split(self.policy.forward(train=False), "score", shares=False)
            return torch.cat([self._rewards(part, head) for part in parts])

    def _head(self, rows: TextRows) -> torch.Tensor:
        if not self.head.size:
            with torch.no_grad():
                size = rows[:1].states(self.policy.forward(train=False)).shape[2]
            self.head = np.zeros(size, np.float32)
        return torch.from_numpy(self.head.copy()).to(rows.prompt_ids.device)

    def _rewards(self, rows: TextRows, head: torch.Tensor) -> torch.Tensor:
        values = rows.states(self.policy.forward(train=True))[:, 1:] @ head  # [B, T]
        return (values * rows.completion_mask).sum(dim=1) / rows.completion_mask.sum(dim=1)
