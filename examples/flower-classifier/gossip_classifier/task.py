"""Ridge regression on random features of a frozen sentence encoder.

It needs only X'X and X'Y. Both are means over rows, so their average over the nodes is that of the pooled rows.
"""

from collections.abc import Mapping

import numpy as np
import pandas as pd
import torch
from transformers import AutoModel, AutoTokenizer

GRAM = "gram"  # the array X'X
LABEL = "label:"  # the prefix of a label's column of X'Y
PENALTY = 5e-6
MAX_TOKENS = 256


def read_columns(path: str, *columns: str) -> list[np.ndarray]:
    """Return columns of a UTF-8 CSV file, without its empty rows. Their names may differ in case."""
    try:
        with open(path, encoding="utf-8") as file:
            separator = max(",;\t", key=file.readline().count)
        table = pd.read_csv(
            path,
            sep=separator,
            dtype=str,
            keep_default_na=False,
            skipinitialspace=True,
            skip_blank_lines=False,
        )
    except (OSError, ValueError) as error:
        raise ValueError(f"{path!r}: must be a UTF-8 CSV file that starts with its header; {error}") from None
    table = table.rename(columns=lambda name: name.strip().lower()).fillna("").map(str.strip)
    table = table[(table != "").any(axis=1)]
    if table.empty:
        raise ValueError(f"{path}: has no rows")
    for name in map(str.lower, columns):
        if name not in table:
            raise ValueError(f"{path}: no column {name!r}; its first row has {list(table)}")
        if len(empty := table.index[table[name] == ""]):
            raise ValueError(f"{path}, row {empty[0] + 2}: {name!r} is empty; fill it in or remove the row")
    return [table[name.lower()].to_numpy(object) for name in columns]


@torch.no_grad()
def compute_features(texts: np.ndarray, encoder: str, width: int) -> np.ndarray:
    """Return [rows, width] features: a random ReLU layer, the same on every node, over the mean token state."""
    tokenizer = AutoTokenizer.from_pretrained(encoder)
    model = AutoModel.from_pretrained(encoder, use_safetensors=True, dtype=torch.float32).eval()
    tokens = tokenizer(list(texts), truncation=True, max_length=MAX_TOKENS).input_ids
    states = torch.zeros(len(texts), model.config.hidden_size)
    for rows in (
        torch.tensor(list(map(len, tokens))).argsort().split(64)
    ):  # similar lengths need little padding
        batch = tokenizer.pad({"input_ids": [tokens[row] for row in rows]}, return_tensors="pt")
        states[rows] = (model(**batch).last_hidden_state * batch.attention_mask[..., None]).sum(1)
    layer = np.random.RandomState(0).randn(states.shape[1], width) / width**0.5
    return np.maximum(torch.nn.functional.normalize(states).numpy() @ layer, 0)


def compute_statistics(features: np.ndarray, answers: np.ndarray, labels: list[str]) -> dict[str, np.ndarray]:
    """Return the means of X'X and of each label's column of X'Y."""
    sums = {GRAM: features.T @ features}
    sums |= {LABEL + label: features[answers == label].sum(0) for label in labels}
    return {name: (value / max(1, len(features))).astype(np.float32) for name, value in sums.items()}


def list_labels(statistics: Mapping) -> list[str]:
    """Return the labels that the arrays' names hold."""
    return [name.removeprefix(LABEL) for name in statistics if name != GRAM]


def predict(statistics: Mapping[str, np.ndarray], texts: np.ndarray, encoder: str) -> np.ndarray:
    """Solve for the weights, and return each text's label."""
    labels = list_labels(statistics)
    gram = statistics[GRAM]
    targets = np.stack([statistics[LABEL + label] for label in labels], axis=1)
    weights = np.linalg.solve(gram + PENALTY * np.eye(len(gram)), targets)
    return np.array(labels)[(compute_features(texts, encoder, len(gram)) @ weights).argmax(1)]
