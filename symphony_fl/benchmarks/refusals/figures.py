"""Mutation fuzzing of every message kind: checks that each rejection has a named reason, and times it.

For each kind of `specimens.py`:

    messages            mutated copies that were parsed
    accepted            those accepted: re-signed by an insider, or well-formed in another way
    wrong               those accepted that should not have been
    crashed             those that raised an unexpected exception; `first_crash` shows one
    mean_ms, worst_ms   CPU time of a rejection

A copy has one to three mutations: a changed bit, byte or integer, or a span that is deleted, repeated,
inserted or spliced from another kind.
"""

from __future__ import annotations

import time
from typing import Any

import numpy as np

from symphony_fl.benchmarks.refusals.specimens import KNOWN, Specimen, specimens
from symphony_fl.refusals import Refusal

MESSAGES = 100_000
_SPECIAL_BYTES = bytes([0x00, 0x01, 0x7F, 0x80, 0x90, 0xC0, 0xC1, 0xCA, 0xDD, 0xDF, 0xFF])
"""Boundary values and msgpack type markers."""


def run(messages: int = MESSAGES, seed: int = 0) -> dict[str, Any]:
    """Parse about `messages` mutated messages, divided among all kinds; return the counts per kind and in total.

    The module docstring lists the metrics.
    """
    kinds = specimens()
    rng = np.random.default_rng(seed)
    pool = [kind.data for kind in kinds]
    rows = {kind.name: _attacked(kind, pool, -(-messages // len(kinds)), rng) for kind in kinds}
    totals = {
        name: sum(row[name] for row in rows.values()) for name in ("messages", "accepted", "wrong", "crashed")
    }
    worst = max(row["worst_ms"] for row in rows.values())
    return {"known_keys": KNOWN, "seed": seed, **totals, "worst_ms": worst, "kinds": rows}


def altered(data: bytes, pool: list[bytes], rng: np.random.Generator) -> bytes:
    """Return a copy of `data` with one to three random mutations, which may splice in bytes of a message in `pool`."""
    copy = bytearray(data)
    for _ in range(rng.integers(1, 4)):
        offset = int(rng.integers(len(copy) + 1))
        end = min(len(copy), offset + int(rng.integers(1, 9)))
        match int(rng.integers(8)):
            case 0 if offset < len(copy):
                copy[offset] ^= 1 << int(rng.integers(8))
            case 1 if offset < len(copy):
                copy[offset] = _SPECIAL_BYTES[rng.integers(len(_SPECIAL_BYTES))]
            case 2:
                copy[offset:end] = int(rng.choice([0, 1, 1 << 31, (1 << 32) - 1])).to_bytes(4, "big")
            case 3:
                del copy[offset:end]
            case 4:
                del copy[offset:]
            case 5:
                copy[offset:offset] = copy[offset:end] * int(rng.integers(1, 64))
            case 6:
                copy[offset:offset] = rng.bytes(int(rng.integers(1, 9)))
            case _:
                other = pool[rng.integers(len(pool))]
                start = int(rng.integers(len(other)))
                copy[offset:end] = other[start : start + int(rng.integers(1, 65))]
    return bytes(copy)


def _attacked(kind: Specimen, pool: list[bytes], messages: int, rng: np.random.Generator) -> dict[str, Any]:
    """Parse `messages` mutations of one specimen; count those accepted, wrongly accepted and crashing the parser.

    Also returns the mean and worst CPU time of a rejection, in ms. `pool` holds the messages to splice from.
    """
    if kind.known:
        # The unmodified message must be accepted, or the results are meaningless.
        kind.read(kind.sign(kind.data))
    accepted = wrong = crashed = 0
    first_crash = ""
    seconds = []
    for _ in range(messages):
        data = kind.data
        while data == kind.data:
            data = kind.sign(altered(kind.data, pool, rng))
        start = time.thread_time()
        try:
            parsed = kind.read(data)
        except Refusal:
            seconds.append(time.thread_time() - start)
        except Exception as error:
            crashed += 1
            first_crash = first_crash or f"{type(error).__name__}: {error} from {data[:200].hex()}"
        else:
            accepted += 1
            wrong += kind.wrong(data, parsed)
    return {
        "messages": len(seconds) + accepted + crashed,
        "accepted": accepted,
        "wrong": wrong,
        "crashed": crashed,
        **({"first_crash": first_crash} if crashed else {}),
        "mean_ms": 1000 * float(np.mean(seconds)) if seconds else 0.0,
        "worst_ms": 1000 * max(seconds, default=0.0),
    }
