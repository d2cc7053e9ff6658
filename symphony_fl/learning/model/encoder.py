"""The forward pass of a BERT encoder in plain torch.

A process that loads all-MiniLM-L6-v2 and encodes 20 texts of 20 tokens needs 7.5 CPU-seconds with `BertModel` of
transformers 5.24, and 3.6 with this module (imports included, one thread, cached bytecode, median of five).

Devlin et al., "BERT: Pre-training of Deep Bidirectional Transformers for Language Understanding" (NAACL 2019).

Shapes: B texts, T tokens, D hidden size.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
import torch
from safetensors.torch import load_file
from tokenizers import Tokenizer
from torch import Tensor
from torch.nn.functional import embedding, gelu, layer_norm, linear, normalize, scaled_dot_product_attention

from symphony_fl.learning.model.minilm import encoder_folder

HEADS = 12
EPSILON = 1e-12
MAX_TOKENS = 256  # the model's `max_seq_length`


class Encoder:
    """A BERT encoder with optional low-rank updates.

    Parameters
    ----------
    weights : tensors under their names in the model's file.
    changes : low-rank factors `NAME.a` [R, inputs] and `NAME.b` [outputs, R]; `b @ a` is added to the weight
        of layer NAME.
    """

    def __init__(self, weights: Mapping[str, Tensor], changes: Mapping[str, Tensor]) -> None:
        self._weights = dict(weights)
        for name in {name.rpartition(".")[0] for name in changes}:
            self._weights[f"{name}.weight"] = (
                weights[f"{name}.weight"] + changes[f"{name}.b"] @ changes[f"{name}.a"]
            )
        self._layers = 1 + max(
            int(name.split(".")[2]) for name in weights if name.startswith("encoder.layer.")
        )

    def __call__(self, tokens: Tensor) -> list[Tensor]:
        """Return the hidden states [B, T, D] before the first layer and after each, for unpadded token ids [B, T]."""
        weights = self._weights
        positions = torch.arange(tokens.shape[1])
        embedded = embedding(tokens, weights["embeddings.word_embeddings.weight"])
        embedded = embedded + embedding(positions, weights["embeddings.position_embeddings.weight"])
        states = [
            self._apply_layer_norm(
                "embeddings.LayerNorm", embedded + weights["embeddings.token_type_embeddings.weight"][0]
            )
        ]
        for index in range(self._layers):
            states.append(self._apply_layer(f"encoder.layer.{index}", states[-1]))
        return states

    def _apply_layer(self, name: str, states: Tensor) -> Tensor:
        """Apply the BERT block `name`, post-norm self-attention and feed-forward, to hidden states [B, T, D]."""
        query, key, value = (
            self._apply_linear(f"{name}.attention.self.{part}", states)
            .view(*states.shape[:2], HEADS, -1)
            .transpose(1, 2)
            for part in ("query", "key", "value")
        )
        attended = scaled_dot_product_attention(query, key, value).transpose(1, 2).flatten(2)
        attended = self._apply_linear(f"{name}.attention.output.dense", attended)
        states = self._apply_layer_norm(f"{name}.attention.output.LayerNorm", states + attended)
        inner = gelu(self._apply_linear(f"{name}.intermediate.dense", states))
        return self._apply_layer_norm(
            f"{name}.output.LayerNorm", states + self._apply_linear(f"{name}.output.dense", inner)
        )

    def _apply_linear(self, name: str, states: Tensor) -> Tensor:
        """Apply the linear layer whose weight and bias are stored under the prefix `name`."""
        return linear(states, self._weights[f"{name}.weight"], self._weights[f"{name}.bias"])

    def _apply_layer_norm(self, name: str, states: Tensor) -> Tensor:
        """Apply the layer norm whose weight and bias are stored under the prefix `name`."""
        weight = self._weights[f"{name}.weight"]
        bias = self._weights[f"{name}.bias"]
        return layer_norm(states, weight.shape, weight, bias, EPSILON)


class SentenceEncoder:
    """Embed texts with all-MiniLM-L6-v2.

    Raises
    ------
    NotDownloaded
        The model is not cached and cannot be downloaded.
    """

    def __init__(self) -> None:
        folder = encoder_folder()
        self._tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
        self._tokenizer.no_padding()
        self._tokenizer.enable_truncation(MAX_TOKENS)
        self._encoder = Encoder(load_file(folder / "model.safetensors"), {})

    def embed(self, texts: Sequence[str], layers: Sequence[int] = (-1,)) -> np.ndarray:
        """Return the unit-length mean token state of each of the L layers, concatenated, float32 [B, L * D].

        The default is the embedding of the sentence-transformers library. Only the first `MAX_TOKENS` tokens count.
        """
        rows = []
        with torch.inference_mode():
            for text in texts:
                states = self._encoder(torch.tensor([self._tokenizer.encode(text).ids]))
                rows.append(torch.cat([normalize(states[layer][0].mean(0), dim=0) for layer in layers]))
            return torch.stack(rows).numpy()
