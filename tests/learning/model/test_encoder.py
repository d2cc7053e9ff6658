"""The encoder's plain forward pass against that of transformers."""

from __future__ import annotations

import torch
from pretrained import encoder_or_skip
from transformers import BertConfig, BertModel

from symphony_fl.learning.model.encoder import HEADS, Encoder, SentenceEncoder


def test_the_states_are_those_of_transformers() -> None:
    config = BertConfig(
        vocab_size=20,
        hidden_size=2 * HEADS,
        num_hidden_layers=2,
        num_attention_heads=HEADS,
        intermediate_size=32,
        max_position_embeddings=8,
    )
    torch.manual_seed(0)
    model = BertModel(config, add_pooling_layer=False).eval()
    weights = {name: weight.clone() for name, weight in model.state_dict().items()}
    layer = "encoder.layer.1.output.dense"
    changes = {f"{layer}.a": torch.randn(3, 32), f"{layer}.b": torch.randn(2 * HEADS, 3)}
    tokens = torch.tensor([[2, 19, 7, 7, 3]])

    with torch.inference_mode():
        model.get_submodule(layer).weight += changes[f"{layer}.b"] @ changes[f"{layer}.a"]
        expected = model(input_ids=tokens, output_hidden_states=True).hidden_states
        found = Encoder(weights, changes)(tokens)

    assert len(found) == len(expected) == 3
    for states, theirs in zip(found, expected, strict=True):
        torch.testing.assert_close(states, theirs, rtol=1e-4, atol=1e-5)
    assert (found[2] - Encoder(weights, {})(tokens)[2]).abs().max() > 0.1


def test_sentence_embeddings_have_unit_length_and_accept_any_length() -> None:
    encoder_or_skip()
    card, lost, river, long, empty = SentenceEncoder().embed(
        ["My card is missing", "I lost my card", "Rivers of Peru", "word " * 800, ""]
    )
    assert [round(float(row @ row), 4) for row in (card, long, empty)] == [1, 1, 1]
    assert card @ lost > 0.7 > 0.2 > card @ river
