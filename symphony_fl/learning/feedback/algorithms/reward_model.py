"""A Bradley-Terry reward model, trained on preference pairs.

Ouyang et al., "Training language models to follow instructions with human feedback", arXiv 2203.02155, eq. 1:
-log sigmoid(r(x, y_w) - r(x, y_l)), after Bradley and Terry, 1952.

The model is the base model with a second adapter of the same layout and a linear head. Both stay on the
agent. Departure: r is the mean of the head over the completion's tokens, not its value at the last one. On
the two-layer toy model, 800 pairs of `taste.py` gave a held-out accuracy of 0.98 with the mean and 0.76 with
the last token.

Shapes: N pairs, B rows, T completion tokens, H hidden size, P parameters of the flat adapter.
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
    """Compute the mean Bradley-Terry loss from the rewards [N] of chosen and rejected completions."""
    return -logsigmoid(chosen - rejected).mean()


class RewardModel:
    """An adapter and a head that borrow the agent's policy. Every method restores the agent's adapter.

    Parameters
    ----------
    adapter : the initial adapter, float32 [P].
    """

    def __init__(self, policy: Policy, adapter: np.ndarray) -> None:
        self.policy = policy
        self.adapter = adapter
        self.head = np.zeros(0, np.float32)  # [H]; allocated on the first forward pass

    def state(self) -> dict[str, np.ndarray]:
        """Return ``adapter`` (float32 [P]) and ``head`` (float32 [H])."""
        return {"adapter": self.adapter, "head": self.head}

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `state`."""
        self.adapter, self.head = state["adapter"], state["head"]

    def train(self, pairs: TextRows, batches: Iterable[torch.Tensor], rate: float) -> None:
        """Take one step per batch of pair indices. ``pairs`` holds N chosen rows, then N rejected rows."""
        count = len(pairs) // 2
        with self.policy.holding(self.adapter):
            head = torch.nn.Parameter(self._load_head(pairs))
            parameters = [*self.policy.parameters(), head]
            optimizer = AdamW(parameters, rate=rate, betas=(0.9, 0.95), weight_decay=0.0)
            for batch in batches:
                rewards = self._compute_rewards(pairs[torch.cat([batch, batch + count])], head).view(2, -1)
                optimizer.zero_grad()
                reward_loss(rewards[0], rewards[1]).backward()  # type: ignore[no-untyped-call]
                torch.nn.utils.clip_grad_norm_(parameters, 1.0)
                optimizer.step()
            self.adapter, self.head = self.policy.get(), head.detach().cpu().numpy()

    def rewards(self, rows: TextRows) -> torch.Tensor:
        """Score every completion without gradient, float32 [B]."""
        with torch.no_grad(), self.policy.holding(self.adapter):
            head = self._load_head(rows)
            parts = rows.split(self.policy.forward(train=False), "score", shares=False)
            return torch.cat([self._compute_rewards(part, head) for part in parts])

    def _load_head(self, rows: TextRows) -> torch.Tensor:
        """Return a copy of the head [H] on the rows' device, initializing it to zeros on first use."""
        if not self.head.size:
            with torch.no_grad():
                size = rows[:1].states(self.policy.forward(train=False)).shape[2]
            self.head = np.zeros(size, np.float32)
        return torch.from_numpy(self.head.copy()).to(rows.prompt_ids.device)

    def _compute_rewards(self, rows: TextRows, head: torch.Tensor) -> torch.Tensor:
        """Average the head's output over each completion's tokens, [B], with the adapter currently in the policy."""
        values = rows.states(self.policy.forward(train=True))[:, 1:] @ head  # [B, T]
        return (values * rows.completion_mask).sum(dim=1) / rows.completion_mask.sum(dim=1)
