"""Fits the parser: `python scripts/reader/fit_parser.py`.

Draws requests with their programs, and trains what writes the programs together with small changes to the encoder. No
request is drawn twice. The weights are written down every `SAVED` steps, so that a run can be stopped, and gone on with
(`--start FILE`). Those that ship come from several such runs, and are the mean of the last two.
"""

from __future__ import annotations

import argparse
import json
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import torch
from marked import Example
from peft import LoraConfig, get_peft_model
from phrases import Phrases
from programs import HERE, Programs, read_whole
from safetensors.torch import load_file, save_file
from tokenizers import Tokenizer
from torch import Tensor, nn
from torch.nn.functional import binary_cross_entropy_with_logits, cross_entropy
from transformers import BertModel

from symphony_fl.learning.model.minilm import REPOSITORY, REVISION, encoder_folder
from symphony_fl.toy.requests import phrases as phrases_package
from symphony_fl.toy.requests.parsing.network import Writer, states_of
from symphony_fl.toy.requests.parsing.parser import WEIGHTS, named, packed, unpacked
from symphony_fl.toy.requests.parsing.programs import symbols_of
from symphony_fl.toy.requests.parsing.seen import Seen, load_tokenizer, seen

EXAMPLES = Path(phrases_package.__file__).with_name("examples.jsonl")
FILES = {
    "chains": ("chains", "errands", "voices"),
    "whole": ("whole", "people", "crowd", "sums"),
    "corrections": ("corrections",),
    "unclear": ("unclear", "unsure"),
}
RANK = 32
MATRICES = ["query", "key", "value", "dense"]
LAYERS = [2, 3, 4, 5]  # of the encoder that change
BATCH = 16
POOL = 40  # batches that are drawn at a time, and sorted by length
WARM = 40  # steps until the full rate
FALLING = 0.4  # of the time, in which the rate falls
SAVED = 50
TIMES = 3  # that a request is learnt from where the encoder stays as it is
Batch = tuple[list[Seen], list[Example], Tensor | None]
"""Requests as the encoder sees them, with their programs, and what it says of them where that is known."""


def drawn(seed: int) -> Programs:
    """Build the generator of training examples."""
    examples = defaultdict(list)
    for line in EXAMPLES.read_text(encoding="utf-8").splitlines():
        row = json.loads(line)
        examples["|".join(row["means"])].append(row["text"])
    for text, skill in read_whole(HERE / "orders.txt"):
        examples[skill] += alternatives(text)
    files = {
        way: [row for name in names for row in read_whole(HERE / f"{name}.txt")]
        for way, names in FILES.items()
    }
    return Programs(Phrases(examples, np.random.default_rng(seed)), files)


def alternatives(text: str) -> list[str]:
    """All texts that one with [a|b] in it stands for."""
    before, bracket, rest = text.partition("[")
    if not bracket:
        return [text]
    choices, _, after = rest.partition("]")
    return [before + choice + end for choice in choices.split("|") for end in alternatives(after)]


class Learner(nn.Module):
    """The encoder with its changes, and what writes programs."""

    def __init__(self, encoder: BertModel) -> None:
        super().__init__()
        self.encoder = get_peft_model(
            encoder,
            LoraConfig(
                r=RANK,
                lora_alpha=RANK,
                lora_dropout=0.05,
                target_modules=MATRICES,
                layers_to_transform=LAYERS,
                layers_pattern="layer",
            ),
        )
        self.writer = Writer()

    def start(self, stored: dict[str, Tensor]) -> None:
        """Goes on with these weights."""
        self.writer.load_state_dict(named(stored, "writer."))
        for name, weight in named(stored, "encoder.").items():
            layer, _, matrix = name.rpartition(".")
            if int(layer.split(".")[2]) not in LAYERS:
                continue
            changed = self.encoder.get_submodule(f"base_model.model.{layer}.lora_{matrix.upper()}.default")
            changed.weight.data.copy_(weight)

    def states(self, shown: list[Seen]) -> Tensor:
        """Return the encoder's hidden states for the words."""
        tokens = padded([one.tokens for one in shown], -1)
        hidden = self.encoder(
            input_ids=tokens.clamp(min=0), attention_mask=(tokens >= 0).long(), output_hidden_states=True
        ).hidden_states
        return states_of(hidden, padded([one.first for one in shown], -1))

    def forward(self, shown: list[Seen], examples: list[Example], states: Tensor | None = None) -> Tensor:
        """How unlikely the right programs are."""
        states = self.states(shown) if states is None else states
        undone = padded([example.undone for example in examples], -1)
        padding = undone < 0
        words = self.writer.words(states, padded([one.features for one in shown]), padding)
        programs = padded([np.array(symbols_of(example.steps)) for example in examples], -100)
        scores = self.writer(words, padding, programs[:, :-1].clamp(min=0))
        written = cross_entropy(scores.flatten(0, 1), programs.flatten(), reduction="sum") / len(examples)
        return written + binary_cross_entropy_with_logits(
            self.writer.undone(words)[:, :, 0][~padding], undone[~padding]
        )

    def weights(self) -> dict[str, Tensor]:
        """Return the trained weights under the names that the parser loads."""
        found = {f"writer.{name}": weight for name, weight in self.writer.state_dict().items()}
        for name, weight in self.encoder.state_dict().items():
            layer, low, matrix = name.removeprefix("base_model.model.").partition(".lora_")
            if low:
                found[f"encoder.{layer}.{matrix[0].lower()}"] = weight
        return found


def padded(arrays: list[np.ndarray], filling: int = 0) -> Tensor:
    """One array, [B, longest, ...]."""
    longest = max(len(array) for array in arrays)
    empty = ((0, 0),) * (arrays[0].ndim - 1)
    filled = [np.pad(array, ((0, longest - len(array)), *empty), constant_values=filling) for array in arrays]
    return torch.from_numpy(np.stack(filled))


def batches(programs: Programs, tokenizer: Tokenizer) -> Iterator[Batch]:
    """Without end; requests of about the same length are in one batch."""
    while True:
        examples = [programs.example() for _ in range(POOL * BATCH)]
        rows = sorted(
            ((seen(example.words, tokenizer), example) for example in examples),
            key=lambda row: len(row[0].tokens),
        )
        for start in programs.rng.permutation(range(0, len(rows), BATCH)):
            batch = rows[start : start + BATCH]
            yield [shown for shown, _ in batch], [example for _, example in batch], None


def encoded(learner: Learner, drawn: Iterator[Batch]) -> Iterator[Batch]:
    """Batches with what an encoder that stays as it is says of them, each several times."""
    while True:
        pool = [next(drawn) for _ in range(POOL)]
        with torch.no_grad():
            pool = [(shown, examples, learner.states(shown)) for shown, examples, _ in pool]
        for place in [place for _ in range(TIMES) for place in torch.randperm(POOL).tolist()]:
            yield pool[place]


def fit(learner: Learner, drawn: Iterator[Batch], options: Any) -> None:
    """Trains it for some minutes: a constant rate, which falls to nothing towards the end."""
    rates = {learner.encoder: options.rate, learner.writer: options.rate / 2}
    groups = [
        {"params": trained, "rate": rate}
        for part, rate in rates.items()
        if (trained := [weight for weight in part.parameters() if weight.requires_grad])
    ]
    optimizer = torch.optim.AdamW(groups, weight_decay=0.01)
    began, left, step = time.monotonic(), 1.0, 0
    losses: list[float] = []
    while left > 0:
        for group in optimizer.param_groups:
            group["lr"] = group["rate"] * min(1.0, (step + 1) / WARM, left / FALLING)
        loss = learner(*next(drawn))
        optimizer.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(learner.parameters(), 1.0)
        optimizer.step()
        losses.append(loss.item())
        step += 1
        left = 1 - (time.monotonic() - began) / (60 * options.minutes)
        if step % SAVED == 0 or left <= 0:
            save_file(packed(learner.weights()), options.out)
            print(f"step {step}: loss {np.mean(losses):.3f}, {time.process_time():.0f} s", flush=True)
            losses.clear()


def main() -> None:
    """Parse the command line and train the parser."""
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--minutes", type=float, default=60)
    options.add_argument("--rate", type=float, default=1e-3)
    options.add_argument("--seed", type=int, default=0)
    options.add_argument("--start", type=Path, help="weights to go on with")
    options.add_argument(
        "--writer", action="store_true", help="train only what writes: many more steps an hour"
    )
    options.add_argument("--out", type=Path, default=WEIGHTS)
    chosen: Any = options.parse_args()
    torch.manual_seed(chosen.seed)
    torch.set_num_threads(1)
    learner = Learner(BertModel.from_pretrained(REPOSITORY, revision=REVISION, add_pooling_layer=False))
    if chosen.start:
        learner.start(unpacked(load_file(chosen.start)))
    learner.train()
    if chosen.writer:
        learner.encoder.requires_grad_(False).eval().merge_adapter()
    requests = batches(drawn(chosen.seed), load_tokenizer(encoder_folder()))
    fit(learner, encoded(learner, requests) if chosen.writer else requests, chosen)


if __name__ == "__main__":
    main()
