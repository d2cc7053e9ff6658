"""Rows with a long common start, such as a list of tools, read as one tree of tokens.

Each distinct prefix of the rows is one node, which attends to its ancestors. The nodes form a single sequence, so the
common start is read once even under gradient checkpointing, which a key-value cache does not allow. The states and
gradients are those of separate rows. Miao et al., "SpecInfer", arXiv 2305.09781, use such a mask for decoding.

Shapes: B rows, N nodes, T completion tokens.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.forward import BudgetedForward

ROOT = -1


class TokenTree:
    """The distinct prefixes of some rows. A node comes after its parent."""

    def __init__(self) -> None:
        self._nodes: dict[tuple[int, int], int] = {}  # by parent and token
        self._predictors: list[list[int]] = []  # for each row, the node before each completion token

    def __len__(self) -> int:
        return len(self._nodes)

    def add_row(self, prompt: Sequence[int], completion: Sequence[int]) -> None:
        """Add the tokens that predict a completion."""
        path = [ROOT]
        for token in (*prompt, *completion[:-1]):
            path.append(self._nodes.setdefault((path[-1], token), len(self._nodes)))
        self._predictors.append(path[len(prompt) :])

    def read_states(self, forward: BudgetedForward, *, checkpointed: bool) -> torch.Tensor:
        """Return the states that predict the completion tokens, [B, T, hidden]. Those of padding are undefined."""
        visible_NN = np.eye(len(self), dtype=bool)
        for (parent, _), node in self._nodes.items():
            if parent != ROOT:
                visible_NN[node] |= visible_NN[parent]
        ids = torch.tensor([[token for _, token in self._nodes]], device=forward.device)
        mask = torch.from_numpy(visible_NN).to(forward.device)
        positions = torch.from_numpy(visible_NN.sum(axis=1) - 1).to(forward.device)
        states = forward.read_rows(ids, mask[None, None], positions[None], checkpointed=checkpointed)
        predictors_BT = pad_sequence(list(map(torch.tensor, self._predictors)), batch_first=True)
        return states[0][predictors_BT.to(forward.device)]
