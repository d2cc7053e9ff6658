"""The neural part of the parser: a pretrained sentence encoder reads a request, a small network writes its program.

The encoder is MiniLM (Wang et al., "MiniLM: Deep Self-Attention Distillation", NeurIPS 2020). Matrices of low rank are
added to its weights (Hu et al., "LoRA: Low-Rank Adaptation of Large Language Models", ICLR 2022). They and what writes
are trained: layers that look at the words of a request again, and a decoder after Rongali et al., "Don't Parse,
Generate! A Sequence to Sequence Architecture for Task-Oriented Semantic Parsing" (WWW 2020). Each symbol that it writes
is one of a few names, or points at a word of the request.

Shapes: B requests, W words, T tokens of the encoder, P symbols of a program, S names of symbols, D entries of a state.
"""

from __future__ import annotations

from collections.abc import Sequence

import torch
from torch import Tensor, nn

from symphony_fl.toy.requests.parsing.programs import MOST_STEPS, SYMBOLS

WIDTH = 192
HEADS = 4
READ = (4, 6)
"""Layers of the encoder whose states are read."""
STATES = 384 * len(READ)
FEATURES = 6  # of a word, beside what the encoder says of it
LONGEST_PROGRAM = 4 * MOST_STEPS + 2


def states_of(hidden: Sequence[Tensor], first: Tensor) -> Tensor:
    """What the encoder says of words, [B, W, D]; hidden: of tokens, by layer; first: of each word, int [B, W]."""
    read = torch.cat([hidden[layer] for layer in READ], 2)
    return read.gather(1, first.clamp(min=0)[:, :, None].expand(-1, -1, STATES))


class Writer(nn.Module):
    """Writes programs from what the encoder says of words."""

    def __init__(self, dropout: float = 0.1) -> None:
        super().__init__()
        self.read = nn.Linear(STATES, WIDTH)
        self.features = nn.Linear(FEATURES, WIDTH, bias=False)
        self.dropout = nn.Dropout(dropout)
        again = nn.TransformerEncoderLayer(
            WIDTH, HEADS, 2 * WIDTH, dropout, batch_first=True, norm_first=True
        )
        layer = nn.TransformerDecoderLayer(
            WIDTH, HEADS, 2 * WIDTH, dropout, batch_first=True, norm_first=True
        )
        self.again = nn.TransformerEncoder(again, 2, nn.LayerNorm(WIDTH), enable_nested_tensor=False)
        self.names = nn.Embedding(len(SYMBOLS) + 1, WIDTH)  # the last one begins a program
        self.places = nn.Embedding(LONGEST_PROGRAM + 1, WIDTH)
        self.layers = nn.TransformerDecoder(layer, 2, nn.LayerNorm(WIDTH))
        self.name = nn.Linear(WIDTH, len(SYMBOLS))
        self.pointer = nn.Linear(WIDTH, WIDTH)
        self.undone = nn.Linear(WIDTH, 1)

    def words(self, states: Tensor, features: Tensor, padding: Tensor) -> Tensor:
        """What the decoder sees of the words, [B, W, WIDTH]; padding: bool [B, W]."""
        read = self.read(self.dropout(states)) + self.features(features)
        seen: Tensor = self.again(read, src_key_padding_mask=padding)
        return seen

    def forward(self, words: Tensor, padding: Tensor, program: Tensor) -> Tensor:
        """Scores of the symbol after each one, [B, P + 1, S + W]; program: int [B, P]."""
        begin = program.new_full((len(program), 1), len(SYMBOLS))
        shown = self.names(torch.cat([begin, program.clamp(max=len(SYMBOLS) - 1)], 1))
        pointed = (program - len(SYMBOLS)).clamp(min=0)
        copied = words.gather(1, pointed[:, :, None].expand(-1, -1, WIDTH))
        points = (program >= len(SYMBOLS))[:, :, None]
        shown = torch.cat([shown[:, :1], torch.where(points, copied, shown[:, 1:])], 1)
        length = shown.shape[1]
        hidden = self.layers(
            self.dropout(shown + self.places.weight[:length]),
            words,
            tgt_mask=torch.ones(length, length, dtype=torch.bool).triu(1),
            memory_key_padding_mask=padding,
        )
        pointers = self.pointer(hidden) @ words.transpose(1, 2) / WIDTH**0.5
        return torch.cat([self.name(hidden), pointers.masked_fill(padding[:, None], -1e4)], 2)
