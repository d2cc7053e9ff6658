"""Sampling of episodes with several turns, in a batch that keeps its key-value cache from turn to turn.

All episodes write a turn, then their tools run, and then the model reads the results. Episodes with the same tokens so
far share a row of the cache. One that waits for the others reads padding, which leaves a gap in its row.
Models that cannot skip gaps read their episodes again at each turn. A checked episode has a reader of its own instead.

Shapes: B episodes, S distinct ones, T tokens after the prompt, V vocabulary.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence

import torch

from symphony_fl.learning.model.forward import Forward
from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.rl.host_reads import read_tokens
from symphony_fl.learning.rl.shared_prompts import read_prompts
from symphony_fl.learning.skipped import LogitsNotFinite
from symphony_fl.tools.episode import Episode, answer_calls, end_detours
from symphony_fl.tools.turn_writer import Decoding, TurnWriter

Choose = Callable[..., tuple[torch.Tensor, torch.Tensor]]
"""Maps logits [B, V], uniform draws [B] and optionally given tokens by row to tokens and their log-probabilities."""


class BatchReader:
    """The cache of a batch of growing token sequences, by row."""

    def __init__(self, forward: Forward, padding: int) -> None:
        self._forward = forward
        self._padding = padding
        self._states: dict[int, int] = {}  # each row's row of the cache
        self.width = 0

    def restart(self, sequences: Mapping[int, Sequence[int]]) -> None:
        """Read whole sequences into a new cache."""
        distinct = self._assign({row: tuple(ids) for row, ids in sequences.items()})
        ids, mask = (one.to(self._forward.device) for one in left_padded(distinct, self._padding))
        logits, self._cache, self._mask = read_prompts(self._forward, ids, mask)
        self._logits = logits[:, -1]
        self.width = self._mask.shape[1]

    def extend(self, tokens: Mapping[int, Sequence[int]]) -> None:
        """Read further tokens of the rows. A row without tokens waits, and one that is not listed is dropped."""
        device = self._forward.device
        distinct = self._assign({row: (self._states[row], *ids) for row, ids in tokens.items()})
        if (parents := [key[0] for key in distinct]) != list(range(len(self._mask))):
            self._cache.batch_select_indices(torch.tensor(parents, device=device))
            self._mask = self._mask[parents]
        ids, mask = (one.to(device) for one in left_padded([key[1:] for key in distinct], self._padding))
        self._mask = torch.cat([self._mask, mask], dim=1)
        positions = (self._mask.cumsum(dim=1) - 1)[:, -ids.shape[1] :]
        self._logits = self._forward.logits(ids, self._mask, positions, self._cache, last_only=True)[:, -1]
        self.width = self._mask.shape[1]

    def get_logits(self, rows: Sequence[int]) -> torch.Tensor:
        """Return the next token's logits [B, V] of rows that have just read a token."""
        return self._logits[[self._states[row] for row in rows]]

    def _assign(self, keys: Mapping[int, tuple[int, ...]]) -> list[tuple[int, ...]]:
        """Give the rows with equal keys one state, and return the states' keys."""
        states = {key: state for state, key in enumerate(sorted(set(keys.values())))}
        self._states = {row: states[key] for row, key in keys.items()}
        return list(states)


def play_episodes(
    forward: Forward,
    episodes: Sequence[Episode],
    uniforms_BT: torch.Tensor,
    choose: Choose,
    ends: Collection[int],
    padding: int,
    is_late: Callable[[int], bool] | None,
    room: int | None = None,
) -> None:
    """Play the episodes to their ends, within T tokens each and the model's context.

    A turn ends at a token in `ends`. `is_late` tells whether to abandon an episode, by its index. If a turn could
    make the batch grow by more than `room` tokens, the episodes pause before it.
    """
    reader = BatchReader(forward, padding)
    allows_gaps = getattr(forward, "allows_gaps", False)
    longest = max(len(episode.prompt_ids) for episode in episodes)
    limit = uniforms_BT.shape[1]
    planned = min(longest + limit, _measure_width(episodes) + (room or limit))
    detour_draws = uniforms_BT[:, -1].tolist()
    unread: dict[int, list[int]] = {}
    while active := {row: episode for row, episode in enumerate(episodes) if not episode.ending}:
        needed = _measure_width(active.values()) + episodes[0].limits.turn_tokens
        if unread and planned < min(needed, longest + limit):
            return
        if allows_gaps and unread and reader.width + max(map(len, unread.values())) < planned:
            reader.extend(unread)
        else:  # also closes the gaps once they exceed the memory plan
            reader.restart({row: [*episode.prompt_ids, *episode.ids] for row, episode in active.items()})
        written: dict[int, tuple[list[int], list[float]]] = {row: ([], []) for row in active}
        turns = {}
        writing = list(active)
        lengths = {}
        starts = {
            row: episode.choose_detour(detour_draws[row])
            for row, episode in active.items()
            if episode.scenario.detour
        }
        while writing:
            given = {index: starts[row].pop(0) for index, row in enumerate(writing) if starts.get(row)}
            positions = [len(active[row].ids) + len(written[row][0]) for row in writing]
            chosen = choose(reader.get_logits(writing), uniforms_BT[writing, positions], given)
            tokens, logprobs = read_tokens(*chosen)
            if not all(map(math.isfinite, logprobs)):
                raise LogitsNotFinite("the model's logits are not finite")
            for row, token, logprob in zip(writing, tokens, logprobs, strict=True):
                episode = active[row]
                ids, scores = written[row]
                ids.append(token)
                scores.append(logprob)
                is_full = len(episode.ids) + len(ids) >= limit or (is_late is not None and is_late(row))
                is_complete = token in ends or episode.can_stop_reply(ids)
                if is_complete or is_full or len(ids) >= episode.limits.turn_tokens:
                    if is_complete:
                        ending = ""
                    elif is_full:
                        ending = "tokens"
                    else:
                        ending = "turn_tokens"
                    turns[row] = episode.add_turn(ids, scores, ending)
                    lengths[row] = len(episode.ids)
            if writing := [row for row in writing if row not in turns]:
                waiting = [row for row in turns if allows_gaps and active[row].may_continue()]
                reader.extend({row: written[row][0][-1:] for row in writing} | {row: [] for row in waiting})
        end_detours(episodes)
        answer_calls({active[row]: turns[row] for row in active if not active[row].ending}, limit)
        unread = {
            row: episode.ids[lengths[row] - 1 :] for row, episode in active.items() if not episode.ending
        }


def play_checked(
    reader: SequenceReader, episode: Episode, limit: int, ends: Collection[int], is_late: Callable[[], bool]
) -> None:
    """Play one episode greedily with checked turns, within `limit` tokens and the model's context."""
    assert episode.scenario.converse is not None
    while not episode.ending:
        conversation = episode.scenario.converse(episode.history)
        room = limit - len(episode.ids)
        if reader.context is not None:
            room = min(room, reader.context - len(conversation.ids))
        if room < 1:
            episode.end("tokens")
            return
        tokens = min(room, episode.limits.turn_tokens)
        decoding = Decoding(tokens, ends, observe=lambda ids: episode.can_stop_reply(ids) or is_late())
        ids, confidence = TurnWriter(reader, conversation, decoding).write_checked()
        episode.confidence = min(confidence, 1.0 if episode.confidence is None else episode.confidence)
        ending = ""
        if not (ids[-1] in ends or episode.can_stop_reply(ids)):
            ending = "turn_tokens" if len(ids) == episode.limits.turn_tokens else "tokens"
        turn = episode.add_turn(ids, [0.0] * len(ids), ending)
        if not episode.ending:
            answer_calls({episode: turn}, limit)


def _measure_width(episodes: Collection[Episode]) -> int:
    """Return the tokens of the longest episode, with its prompt."""
    return max(len(episode.prompt_ids) + len(episode.ids) for episode in episodes)
