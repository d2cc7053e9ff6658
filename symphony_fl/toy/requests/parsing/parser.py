"""Reads the words of a request and writes the program that it asks for."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor

from symphony_fl.learning.model.encoder import Encoder
from symphony_fl.learning.model.minilm import encoder_folder
from symphony_fl.requests.request import RequestError
from symphony_fl.toy.requests.parsing.network import Writer, states_of
from symphony_fl.toy.requests.parsing.programs import ParsedStep, Program
from symphony_fl.toy.requests.parsing.seen import load_tokenizer, seen
from symphony_fl.toy.requests.words import Word

WEIGHTS = Path(__file__).with_name("parser.safetensors")
MOST_TOKENS = 512
BEAMS = 4  # programs that are written at the same time
MARGIN = 3.0  # by which the logarithm of a likelihood may be below the best one's
UNUSED = 2.0
"""What a number that no step is applied to takes from the logarithm of a program's likelihood."""


@dataclass(frozen=True)
class Parsed:
    """What was made of a request.

    Attributes
    ----------
    programs : those that are likely, the likeliest first, with the logarithms of their likelihoods; at least one. A
        request for nothing that a skill does has a program without steps.
    undone : how likely each word asks for what no skill does, float [W].
    """

    programs: tuple[tuple[float, tuple[ParsedStep, ...]], ...]
    undone: np.ndarray


def packed(weights: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Matrices at 8 bits per weight, with a scale for each row."""
    found: dict[str, Tensor] = {}
    for name, weight in weights.items():
        if weight.dim() < 2:
            found[name] = weight.detach().half()
            continue
        scale = weight.detach().abs().amax(1, keepdim=True).clamp(min=1e-8) / 127
        found[name] = (weight.detach() / scale).round().to(torch.int8)
        found[f"{name}.scale"] = scale.half()
    return found


def unpacked(stored: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """See `packed`."""
    return {
        name: weight.float() * stored[f"{name}.scale"].float()
        if f"{name}.scale" in stored
        else weight.float()
        for name, weight in stored.items()
        if not name.endswith(".scale")
    }


def named(weights: Mapping[str, Tensor], start: str) -> dict[str, Tensor]:
    """Those whose names start so, without that."""
    return {name.removeprefix(start): weight for name, weight in weights.items() if name.startswith(start)}


class Parser:
    """Reads requests.

    Parameters
    ----------
    weights : what was trained, as `scripts/reader/fit_parser.py` writes them.

    Raises
    ------
    NotDownloaded
        The pretrained encoder is not on this machine, and the hub does not give it.
    """

    def __init__(self, weights: Path = WEIGHTS) -> None:
        folder = encoder_folder()
        self._tokenizer = load_tokenizer(folder)
        stored = unpacked(load_file(weights))
        self._encoder = Encoder(load_file(folder / "model.safetensors"), named(stored, "encoder."))
        self._writer = Writer().eval()
        self._writer.load_state_dict(named(stored, "writer."))

    def parse(self, words: Sequence[Word]) -> Parsed:
        """What these words may ask for; at least one word.

        Raises
        ------
        RequestError
            They are too many.
        """
        shown = seen(words, self._tokenizer)
        tokens = max(len(shown.tokens), len(words))  # of some signs the encoder sees nothing
        if tokens > MOST_TOKENS:
            raise RequestError(f"the request has {tokens} tokens; shorten it to at most {MOST_TOKENS}")
        with torch.inference_mode():
            padding = torch.zeros(1, len(words), dtype=torch.bool)
            hidden = self._encoder(torch.from_numpy(shown.tokens)[None])
            states = states_of(hidden, torch.from_numpy(shown.first)[None])
            told = self._writer.words(states, torch.from_numpy(shown.features)[None], padding)
            undone = self._writer.undone(told)[0, :, 0].sigmoid().numpy()
            signs = frozenset(place for place, word in enumerate(words) if word.kind == "sign")
            found = [
                (likelihood - UNUSED * _unused(program, words), tuple(program.steps))
                for likelihood, program in self._programs(told, padding, Program(len(words), signs))
            ]
        return Parsed(tuple(sorted(found, key=lambda one: -one[0])), undone)

    def _programs(self, told: Tensor, padding: Tensor, empty: Program) -> list[tuple[float, Program]]:
        """The likeliest programs that a beam search finds, with the logarithms of their likelihoods."""
        beams: list[tuple[float, list[int], Program]] = [(0.0, [], empty)]
        found: list[tuple[float, Program]] = []
        while beams and beams[0][0] > max((one[0] for one in found), default=-math.inf) - MARGIN:
            written = torch.tensor([symbols for _, symbols, _ in beams], dtype=torch.long)
            scores = self._writer(
                told.expand(len(beams), -1, -1), padding.expand(len(beams), -1), written.view(len(beams), -1)
            )[:, -1]
            longer = []
            for (before, symbols, program), score in zip(beams, scores, strict=True):
                allowed = program.allowed()
                chances, places = score.log_softmax(0)[allowed].topk(min(BEAMS, len(allowed)))
                longer += [
                    (before + chance, symbols, program, allowed[place])
                    for chance, place in zip(chances.tolist(), places.tolist(), strict=True)
                ]
            beams = []
            for likelihood, symbols, program, symbol in sorted(longer, key=lambda one: -one[0])[:BEAMS]:
                program = program.copy()
                program.add(symbol)
                if program.ended:
                    found.append((likelihood, program))
                else:
                    beams.append((likelihood, [*symbols, symbol], program))
        return found


def _unused(program: Program, words: Sequence[Word]) -> int:
    """How many numbers of several digits a request names that no step is applied to."""
    used = {argument for step in program.steps for argument in step.arguments}
    numbers = {place for place, word in enumerate(words) if word.kind == "number" and len(word.value) > 1}
    return len(numbers - used) if program.steps else 0
