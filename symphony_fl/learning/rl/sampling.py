"""Sampling from a causal LM: completions with their log-probabilities, and greedy evaluation.

A hand-written loop over a key-value cache. Prompts are padded on the left. Rows with the same prompt and the same
tokens so far are in one state, and a state is read once: the samples of a GRPO group share their prompt, and while the
model is sure of itself much of their answers. On the toy model 60 rows are in 14 states on average. Rows that have
ended are in no state.

Sampling uses one uniform number per row and position, drawn before the first token from a local generator: the
same seed gives the same samples however rows share states, and no global generator is touched.

Shapes: B rows, U distinct prompts, S states, P prompt tokens, T completion tokens, V vocabulary.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import accumulate, pairwise
from typing import Any

import torch
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.forward import (
    BudgetedForward,
    Cache,
    Forward,
)
from symphony_fl.learning.model.forward_choice import forward_of
from symphony_fl.learning.model.reader_group import read_together
from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.learning.model.tokenizer import Tokenizer, left_padded
from symphony_fl.learning.prompts.context import prompt_tokens, readable
from symphony_fl.learning.prompts.prompt import Prompt, as_prompt, task_prompt
from symphony_fl.learning.prompts.stop_strings import StopStrings, completion_texts
from symphony_fl.learning.report import find_truncated
from symphony_fl.learning.rl.beam_search import Search, run_searches, score_answers
from symphony_fl.learning.rl.episode_sampling import Choose, play_checked, play_episodes
from symphony_fl.learning.rl.inverse_cdf import draw_tokens, to_fixed_point
from symphony_fl.learning.rl.micro_batches import (
    Tokens,
    count_long_prefix,
    distinct_rows,
    prepare_plan,
    split_rows,
)
from symphony_fl.learning.rl.rewards import score_completions
from symphony_fl.learning.rl.shared_prompts import read_prompts
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.base import JudgedVote
from symphony_fl.learning.skills.text import reopen_thoughts
from symphony_fl.learning.skipped import LogitsNotFinite, PromptTooLong
from symphony_fl.learning.step_hook import run_step_hook
from symphony_fl.tools.episode import (
    ENDINGS,
    Episode,
    Transcript,
    release_episodes,
    start_episodes,
)

logger = logging.getLogger(__name__)

TOKENS_PER_BATCH = 16384  # of greedy decoding, so that callers can report progress
USUAL_NUCLEUS = 4096  # tokens, which nearly always hold `top_p`
EPISODE_ROOM = 512  # tokens per episode for which memory is planned at first

Observer = Callable[[int, list[int]], bool]
"""Receives a row and its token ids after each new token, and returns whether to end the row."""


@dataclass
class Rollout:
    """Completions of B prompts.

    Attributes
    ----------
    prompt_ids : int64 [B, P], padded on the left.
    prompt_mask : int64 [B, P], 1 on the prompt.
    completion_ids : int64 [B, T], padded on the right; T is the longest completion's length.
    completion_mask : int64 [B, T], 1 up to and including the end of sequence or the last token of a stop string.
    logprobs : float32 [B, T], of the sampled token under the sampling policy at its temperature (of a greedy token:
        at temperature 1); 0 where masked.
    texts : the completions without special tokens, up to their stop strings.
    support : by row, the share of the votes for an answer that a vote chose; its text is then that answer.
    episodes, turn_mask : if the completions are episodes, these, and int64 [B, T] with 1 on the model's own tokens.
        The completions then include the tools' results, and the texts are transcripts.
    """

    prompt_ids: torch.Tensor
    prompt_mask: torch.Tensor
    completion_ids: torch.Tensor
    completion_mask: torch.Tensor
    logprobs: torch.Tensor
    texts: list[str]
    support: dict[int, float] = field(default_factory=dict)
    episodes: Sequence[Episode] = ()
    turn_mask: torch.Tensor | None = None

    @property
    def sampled_mask(self) -> torch.Tensor:
        """The mask [B, T] of the tokens that the model wrote."""
        return self.completion_mask if self.turn_mask is None else self.turn_mask

    def select(self, rows: Sequence[int]) -> Rollout:
        """Return these rows, without their `support`."""
        tensors = self.prompt_ids, self.prompt_mask, self.completion_ids, self.completion_mask, self.logprobs
        prompt_ids, prompt_mask, ids, mask, logprobs = (tensor[list(rows)] for tensor in tensors)
        selected = Rollout(prompt_ids, prompt_mask, ids, mask, logprobs, [self.texts[row] for row in rows])
        if self.turn_mask is not None:
            selected.episodes = [self.episodes[row] for row in rows]
            selected.turn_mask = self.turn_mask[list(rows)]
        return selected

    def find_unfinished(self, limit: int, end_ids: Sequence[int]) -> list[bool]:
        """Return for each row whether `limit` cut it off, or its episode reached a limit."""
        if self.episodes:
            return [episode.ending in ENDINGS for episode in self.episodes]
        return find_truncated(self.list_completion_ids(), limit, end_ids)

    def list_completion_ids(self) -> list[list[int]]:
        """Return the token ids of each completion, without padding."""
        lengths = self.completion_mask.sum(dim=1).tolist()
        return [ids[:length] for ids, length in zip(self.completion_ids.tolist(), lengths, strict=True)]

    def confidences(self) -> list[float]:
        """Return each completion's confidence: that of its vote or its checks, or its tokens' geometric mean."""
        checked = {row: one.confidence for row, one in enumerate(self.episodes) if one.confidence is not None}
        known = self.support | checked
        mean_B = self.logprobs.sum(1) / self.sampled_mask.sum(1)
        return [known.get(row, min(1.0, mean)) for row, mean in enumerate(mean_B.exp().tolist())]


def generate(
    model: torch.nn.Module | Forward,
    tokenizer: Tokenizer,
    prompts: Sequence[Prompt | str],
    *,
    max_new_tokens: int,
    temperature: float,
    seed: int | Sequence[int] | None,
    end_ids: Sequence[int] = (),
    top_p: float = 1.0,
    observe: Observer | None = None,
) -> Rollout:
    """Complete each prompt until the end of sequence, one of its stop strings, or ``max_new_tokens``.

    Prompts with a scenario are played as episodes (`episode_sampling.py`), whose results count towards the limit.

    A prompt that is mere text has no stop strings. ``end_ids`` end a completion as the tokenizer's end of sequence does
    (`Base.end_ids`). ``temperature`` 0 is greedy and needs no seed. The model is used in the mode (train or eval) it is
    in. With one seed per row, a row's sample does not depend on the others. ``top_p`` restricts sampling to the most
    probable tokens with that total probability; log-probabilities remain those of the whole distribution.

    Raises
    ------
    ValueError
        No prompts, fewer than 1 token asked for, a negative temperature, or sampling without a seed.
    PromptTooLong
        A prompt and ``max_new_tokens`` are more than the model can read.
    LogitsNotFinite
        The model's logits are not finite, so there is nothing to draw from.
    """
    if not prompts or max_new_tokens < 1 or temperature < 0:
        raise ValueError(
            f"cannot generate: {len(prompts)} prompts, max_new_tokens {max_new_tokens}, temperature {temperature}"
        )
    parsed_prompts = list(map(as_prompt, prompts))
    stops_B = [prompt.stop for prompt in parsed_prompts]
    with torch.no_grad():
        forward = forward_of(model)
        uniforms_BT = to_fixed_point(uniforms(len(prompts), max_new_tokens, temperature, seed).numpy()).to(
            forward.device
        )
        choose = partial(_choose, temperature, top_p)
        if scenario := parsed_prompts[0].scenario:
            is_checked = bool(scenario.converse) and not temperature
            return _play(
                forward, tokenizer, parsed_prompts, uniforms_BT, choose, end_ids, observe, is_checked
            )
        prompt_ids, prompt_mask, source_B = encode_prompts(tokenizer, parsed_prompts, forward.device)
        ends = torch.tensor([tokenizer.eos_token_id, *end_ids])
        _check_length(prompt_ids.shape[1], max_new_tokens, forward.context)
        ids = prompt_ids.new_full(uniforms_BT.shape, tokenizer.pad_token_id)
        mask = torch.zeros_like(ids)
        logprobs = torch.zeros_like(ids, dtype=torch.float32)
        tokens = Tokens(prompt_ids[source_B], prompt_mask[source_B], ids, torch.ones_like(ids))
        with _pack_weights(forward, sum(tokens.widths)):
            for rows in split_rows(forward, tokens, "sample"):
                stops = StopStrings(tokenizer, stops_B[rows])
                ids[rows], mask[rows], logprobs[rows] = _decode(
                    forward,
                    tokens.select(rows),
                    uniforms_BT[rows],
                    choose,
                    ends,
                    stops,
                    observe and partial(_observe_rows, observe, range(len(ids))[rows]),
                )
    longest = int(mask.sum(dim=1).max())
    ids = ids[:, :longest]
    mask = mask[:, :longest]
    logprobs = logprobs[:, :longest]
    if not logprobs.isfinite().all():
        raise LogitsNotFinite("the model's logits are not finite")
    texts = decode_completions(tokenizer, parsed_prompts, ids)
    return Rollout(tokens.prompt_ids, tokens.prompt_mask, ids, mask, logprobs, texts)


def _play(
    forward: Forward,
    tokenizer: Tokenizer,
    prompts: Sequence[Prompt],
    uniforms_BT: torch.Tensor,
    choose: Choose,
    end_ids: Sequence[int],
    observe: Observer | None,
    is_checked: bool,
) -> Rollout:
    """Play one episode per prompt. `observe` can end an episode, but receives no tokens."""
    episodes = start_episodes(prompts)
    padding = tokenizer.pad_token_id
    for episode, ids in zip(
        episodes, prompt_tokens(tokenizer, [(one.prompt, True) for one in episodes]), strict=True
    ):
        episode.prompt_ids = ids
    prompt_ids, prompt_mask = (
        one.to(forward.device) for one in left_padded([episode.prompt_ids for episode in episodes], padding)
    )
    _check_length(prompt_ids.shape[1], uniforms_BT.shape[1], forward.context)
    ends = {tokenizer.eos_token_id, *end_ids, *episodes[0].scenario.format.end_ids}
    if is_checked:
        assert isinstance(forward, BudgetedForward)
        length = prompt_ids.shape[1] + EPISODE_ROOM
        play = partial(play_checked, limit=uniforms_BT.shape[1], ends=ends)
        jobs = [
            partial(play, episode=episode, is_late=partial(observe, row, []) if observe else bool)
            for row, episode in enumerate(episodes)
        ]
        with _pack_weights(forward, length):
            read_together(forward, jobs, length)
    while rows := [row for row, episode in enumerate(episodes) if not episode.ending]:
        tokens = _reserve_room([episodes[row] for row in rows], uniforms_BT.shape[1], padding)
        with _pack_weights(forward, sum(tokens.widths)):
            for part in split_rows(forward, tokens, "sample"):
                own = rows[part]
                batch = [episodes[row] for row in own]
                is_late = observe and partial(lambda own, index: observe(own[index], []), own)
                play_episodes(
                    forward, batch, uniforms_BT[own], choose, ends, padding, is_late, tokens.widths[1]
                )
    pad = partial(_pad_rows, forward.device)
    return Rollout(
        prompt_ids,
        prompt_mask,
        pad([episode.ids for episode in episodes], padding),
        pad([[1] * len(episode.ids) for episode in episodes]),
        pad([episode.logprobs for episode in episodes]),
        list(map(Transcript.of, episodes)),
        episodes=episodes,
        turn_mask=pad([episode.sampled for episode in episodes]).long(),
    )


def _reserve_room(episodes: Sequence[Episode], limit: int, padding: int) -> Tokens:
    """Return the episodes' tokens so far, with room for their next turns. Few episodes reach a generous `limit`."""
    played = max(len(episode.ids) for episode in episodes)
    wanted = max(EPISODE_ROOM, played, 2 * episodes[0].limits.turn_tokens)
    ids, mask = left_padded([[*episode.prompt_ids, *episode.ids] for episode in episodes], padding)
    room = ids.new_ones(len(episodes), min(wanted, limit - played))
    return Tokens(ids, mask, room, room)


def _pad_rows(device: torch.device, rows: Sequence[Sequence[float]], value: int = 0) -> torch.Tensor:
    """Return rows of different lengths as one tensor, padded on the right."""
    return pad_sequence([torch.tensor(row) for row in rows], True, value).to(device)


def generate_answers(
    forward: Forward, tokenizer: Tokenizer, prompts: Sequence[Prompt], **options: Any
) -> Rollout:
    """Complete the prompts with the `options` of `generate`, and let each prompt's `vote` choose its answer.

    At temperature 0, a beam search finds the candidates. At any other, the one sample is the only candidate.
    """
    ends = (tokenizer.eos_token_id, *options.get("end_ids", ()))
    if options["temperature"] or not any(prompt.vote for prompt in prompts):
        drawn = generate(forward, tokenizer, prompts, **options)
        counts = [1] * len(prompts)
    else:
        limit = options["max_new_tokens"]
        drawn, counts = _search_candidates(forward, tokenizer, prompts, limit, ends, options.get("observe"))
    starts = [0, *accumulate(counts)]
    logprobs = drawn.logprobs.sum(dim=1).tolist()
    rows = starts[:-1]
    texts = [drawn.texts[start] for start in starts[:-1]]
    support: dict[int, float] = {}
    for row, (start, end) in enumerate(pairwise(starts)):
        if vote := prompts[row].vote:
            choose = vote.choose
            if isinstance(vote, JudgedVote):
                score = partial(score_answers, forward, tokenizer, prompts[row], ends)
                choose = partial(vote.judge, score=score)
            winner, texts[row], support[row] = choose(drawn.texts[start:end], logprobs[start:end])
            rows[row] += winner
    return replace(drawn.select(rows), texts=texts, support=support)


def _search_candidates(
    forward: Forward,
    tokenizer: Tokenizer,
    prompts: Sequence[Prompt],
    limit: int,
    ends: Sequence[int],
    observe: Observer | None,
) -> tuple[Rollout, list[int]]:
    """Return each prompt's candidates of up to `limit` tokens in turn, the likeliest first, and their numbers."""
    searches = [
        Search(tokenizer, one, ends, observe and partial(observe, row)) for row, one in enumerate(prompts)
    ]
    prompt_ids, prompt_mask, source_B = encode_prompts(tokenizer, prompts, forward.device)
    _check_length(prompt_ids.shape[1], limit, forward.context)
    room = prompt_ids.new_ones(len(prompts), limit)
    tokens = Tokens(prompt_ids[source_B], prompt_mask[source_B], room, room)
    with torch.no_grad(), _pack_weights(forward, sum(tokens.widths)):
        run_searches(forward, searches, tokens)
    owners = [row for row, search in enumerate(searches) for _ in search.ended]
    beams = [beam for search in searches for beam in sorted(search.ended, reverse=True)]
    pad = partial(_pad_rows, forward.device)
    ids = pad([beam.ids for beam in beams], tokenizer.pad_token_id)
    mask = pad([[1] * len(beam.ids) for beam in beams])
    logprobs = pad([beam.logprobs for beam in beams])
    texts = decode_completions(tokenizer, [prompts[row] for row in owners], ids)
    rollout = Rollout(tokens.prompt_ids[owners], tokens.prompt_mask[owners], ids, mask, logprobs, texts)
    return rollout, [len(search.ended) for search in searches]


@contextmanager
def open_reader(forward: Forward, tokens: int) -> Iterator[SequenceReader]:
    """Yield a reader for a sequence of about this many tokens."""
    assert isinstance(forward, BudgetedForward)
    with torch.no_grad(), _pack_weights(forward, tokens):
        yield SequenceReader(forward)


def build_sampler(
    temperature: float, top_p: float, seed: int, limit: int
) -> Callable[[torch.Tensor, Sequence[int]], int]:
    """Return a function that draws the token after a completion's ids from its logits [V], as `generate` does."""
    draws_T = to_fixed_point(uniforms(1, limit, temperature, seed).numpy())[0]

    def sample(logits_V: torch.Tensor, ids: Sequence[int]) -> int:
        return int(_choose(temperature, top_p, logits_V[None], draws_T[[len(ids)]].to(logits_V.device))[0])

    return sample


def _pack_weights(forward: Forward, tokens: int) -> AbstractContextManager[None]:
    """Return a context in which decoding uses packed weights, if the memory budget has room for them."""
    plan = prepare_plan(forward, tokens)
    packs = plan is not None and plan.packs_weights
    return forward.pack_weights() if packs and isinstance(forward, BudgetedForward) else nullcontext()


def decode_completions(tokenizer: Tokenizer, prompts: Sequence[Prompt], ids: torch.Tensor) -> list[str]:
    """Return the texts of completions [B, T] up to their stop strings, with a thinking tag that the prompt opened."""
    texts = completion_texts(tokenizer, ids.tolist(), [prompt.stop for prompt in prompts])
    return [
        (prompt.tool_format and prompt.tool_format.decode_answer(row, prompt))
        or reopen_thoughts(prompt.text, text)
        for prompt, row, text in zip(prompts, ids.tolist(), texts, strict=True)
    ]


def _check_length(prompt: int, new: int, context: int | None) -> None:
    """Raise `PromptTooLong` if the prompt's tokens plus the new ones exceed the context length."""
    if context is not None and prompt + new > context:
        raise PromptTooLong(
            f"a prompt of {prompt} tokens plus {new} new tokens exceeds the model's context length of {context}"
        )


def encode_prompts(
    tokenizer: Tokenizer, prompts: Sequence[Prompt | str], device: torch.device
) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
    """Return left-padded int64 ids [U, P] of the distinct prompts, their mask, and each row's prompt index [B]."""
    texts = [(prompt.text, prompt.whole) for prompt in map(as_prompt, prompts)]
    unique = list(dict.fromkeys(texts))
    row_by_text = {text: row for row, text in enumerate(unique)}
    source_B = torch.tensor([row_by_text[text] for text in texts], device=device)
    ids, mask = left_padded(prompt_tokens(tokenizer, unique), tokenizer.pad_token_id)
    return ids.to(device), mask.to(device), source_B


@dataclass(frozen=True)
class GreedyAnswer:
    """A greedy completion with its reward, its score in [0, 1], the model's confidence and its length in tokens."""

    text: str
    reward: float
    score: float
    confidence: float
    tokens: int = 0
    truncated: bool = False


def complete_greedily(
    forward: Forward,
    tokenizer: Tokenizer,
    prompts: Sequence[Prompt],
    lengths: Sequence[int],
    *,
    max_new_tokens: int,
    skips: Counter[str],
    batch_size: int = 256,
    end_ids: Sequence[int] = (),
) -> Iterator[tuple[list[int], Rollout]]:
    """Decode the prompts greedily, and yield each batch's prompt indices with its rollout.

    Batches follow ascending ``lengths``, so that there is little padding. Prompts that are too long or whose logits
    are not finite are left out and counted in ``skips``.
    """
    indices = readable(prompts, tokenizer, forward.context, max_new_tokens)
    skips[PromptTooLong.name] += len(prompts) - len(indices)
    indices.sort(key=lengths.__getitem__)
    retried: list[list[int]] = []
    while indices or retried:
        run_step_hook()
        texts = [(prompts[index].text, prompts[index].whole) for index in indices[:batch_size]]
        encoded = prompt_tokens(tokenizer, texts)
        shared = count_long_prefix(encoded)
        room = min(max_new_tokens, EPISODE_ROOM) if prompts[0].scenario else max_new_tokens
        widths = accumulate((len(ids) - shared + room for ids in encoded), max)
        size = max(1, sum(rows * width <= TOKENS_PER_BATCH for rows, width in enumerate(widths, 1)))
        batch, indices = (retried.pop(), indices) if retried else (indices[:size], indices[size:])
        try:
            rollout = generate_answers(
                forward,
                tokenizer,
                [prompts[index] for index in batch],
                max_new_tokens=max_new_tokens,
                temperature=0.0,
                seed=None,
                end_ids=end_ids,
            )
        except (LogitsNotFinite, PromptTooLong) as error:
            if (
                isinstance(error, PromptTooLong) and len(batch) > 1
            ):  # an environment's `reset` lengthened a prompt
                retried += [batch[::2], batch[1::2]]
                continue
            logger.warning("generation failed for %d tasks: %s", len(batch), error)
            skips[error.name] += len(batch)
            continue
        yield batch, rollout


def answer_greedily(
    forward: Forward,
    tokenizer: Tokenizer,
    tasks: Sequence[Task],
    prompts: Sequence[Prompt],
    *,
    max_new_tokens: int,
    skips: Counter[str],
    batch_size: int = 256,
    end_ids: Sequence[int] = (),
) -> Iterator[tuple[int, GreedyAnswer]]:
    """Decode each task's prompt greedily, score the answer, and yield (task index, answer), shortest prompts first.

    Tasks whose prompt is too long or whose logits are not finite are left out and counted in ``skips``.
    """
    for batch, rollout in complete_greedily(
        forward,
        tokenizer,
        prompts,
        [len(task.prompt) for task in tasks],
        max_new_tokens=max_new_tokens,
        skips=skips,
        batch_size=batch_size,
        end_ids=end_ids,
    ):
        ids = rollout.list_completion_ids()
        rewards, scores = score_completions([tasks[i] for i in batch], rollout.texts, ids)
        release_episodes(rollout.episodes)
        answers = map(
            GreedyAnswer,
            rollout.texts,
            rewards.tolist(),
            scores.tolist(),
            rollout.confidences(),
            map(len, ids),
            rollout.find_unfinished(max_new_tokens, (tokenizer.eos_token_id, *end_ids)),
            strict=True,
        )
        yield from zip(batch, answers, strict=True)


def greedy_rewards(
    model: torch.nn.Module | Forward,
    tokenizer: Tokenizer,
    tasks: Sequence[Task],
    *,
    max_new_tokens: int,
    batch_size: int,
    end_ids: Sequence[int] = (),
    asked: Callable[[Task], Prompt] = task_prompt,
    skips: Counter[str] | None = None,
    confidences: dict[int, float] | None = None,
) -> list[float]:
    """Return the reward of the greedy answer to each task, in order. ``asked`` renders a task's prompt.

    0 where there is no answer: the model cannot read the prompt, or its logits are not finite. ``skips`` counts these.
    ``confidences`` receives each answer's confidence, by task index; see `Rollout.confidences`.
    """
    skips = Counter() if skips is None else skips
    prompts = list(map(asked, tasks))
    rewards = [0.0] * len(tasks)
    if isinstance(model, torch.nn.Module):
        model.eval()
    for index, answer in answer_greedily(
        forward_of(model),
        tokenizer,
        tasks,
        prompts,
        max_new_tokens=max_new_tokens,
        skips=skips,
        batch_size=batch_size,
        end_ids=end_ids,
    ):
        rewards[index] = answer.reward
        if confidences is not None:
            confidences[index] = answer.confidence
    return rewards


def mean_by_skill(tasks: Sequence[Task], rewards: Sequence[float]) -> dict[str, float]:
    """Return the mean reward per skill, in order of first occurrence in ``tasks``."""
    by_skill: dict[str, list[float]] = {task.skill: [] for task in tasks}
    for task, reward in zip(tasks, rewards, strict=True):
        by_skill[task.skill].append(reward)
    return {skill: sum(values) / len(values) for skill, values in by_skill.items()}


def _decode(
    forward: Forward,
    tokens: Tokens,
    uniforms_BT: torch.Tensor,
    choose: Choose,
    ends: torch.Tensor,
    stops: StopStrings,
    observe: Callable[[torch.Tensor, torch.Tensor], torch.Tensor] | None,
) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
    """Generate one micro-batch's completions, and return their ids, mask and log-probabilities [B, T].

    ``choose`` maps logits and uniform draws to tokens and log-probabilities. A row ends at a token in ``ends``, at a
    stop string, or when ``observe`` flags it. Rows with the same tokens so far share one cache row, unless the model's
    cache cannot be copied: then every row keeps its own until all rows have ended.
    Tokens, rows and states are tracked on the host, because every read from an accelerator waits for it.
    """
    device = tokens.prompt_ids.device
    ids = tokens.completion_ids.to("cpu", copy=True)
    mask = torch.zeros_like(ids)
    logprobs = torch.zeros_like(ids, dtype=torch.float32, device=device)
    rows = torch.arange(len(ids))  # those that still write
    device_rows = rows.to(device)
    forks = getattr(forward, "forks_cache", True)
    prompts_U, device_state = (
        distinct_rows(tokens.prompt_ids, tokens.prompt_mask) if forks else (device_rows, device_rows)
    )
    state = device_state.cpu()
    # seen: the attention mask [S, P + t]
    first, cache, seen = read_prompts(forward, tokens.prompt_ids[prompts_U], tokens.prompt_mask[prompts_U])
    logits = first[:, -1]  # [S, V]
    for t in range(ids.shape[1]):
        token, logprobs[device_rows, t] = choose(logits[device_state], uniforms_BT[device_rows, t])
        token = token.cpu()  # the step's only wait for the device
        ids[rows, t] = token
        mask[rows, t] = 1
        ended = torch.isin(token, ends) | stops.completed(ids[:, : t + 1], rows)
        if observe is not None:
            ended |= observe(ids[:, : t + 1], rows)
        writing = (~ended).nonzero().squeeze(1)
        if len(writing) == 0 or t + 1 == ids.shape[1]:
            break
        rows = rows[writing]
        unchanged = torch.arange(len(seen))
        if forks:
            parents, token, state = _advance_states(state[writing], token[writing], logits.shape[1])
        else:
            parents = unchanged
            token = ids[:, t]
            state = rows
        device_rows, device_state, device_parents, token = _upload(device, rows, state, parents, token)
        if not torch.equal(parents, unchanged):
            cache.batch_select_indices(device_parents)
            seen = seen[device_parents]
        position = seen.sum(1, keepdim=True)
        seen = torch.cat([seen, torch.ones_like(position)], dim=1)
        logits = _compute_next_logits(forward, token.unsqueeze(1), seen, position, cache)
    return ids.to(device), mask.to(device), logprobs


def _upload(device: torch.device, *vectors: torch.Tensor) -> Sequence[torch.Tensor]:
    """Copy int64 vectors to a device in one transfer."""
    return torch.cat(vectors).to(device).split_with_sizes([len(vector) for vector in vectors])


def _observe_rows(observe: Observer, batch: range, ids: torch.Tensor, rows: torch.Tensor) -> torch.Tensor:
    """Pass a micro-batch's active `rows` to the observer, by their index in the whole batch; return which to end."""
    return torch.tensor([observe(batch[row], ids[row].tolist()) for row in rows.tolist()])


def _advance_states(
    state: torch.Tensor, token: torch.Tensor, vocabulary: int
) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
    """Merge rows with the same cache row (``state``) and the same new token into S new states.

    Return each new state's parent [S] and token [S], and each row's new state.
    """
    keys, state = torch.unique(state * vocabulary + token, return_inverse=True)
    return keys // vocabulary, keys % vocabulary, state


def _compute_next_logits(
    forward: Forward,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: Cache,
) -> torch.Tensor:
    """Return the next-token logits, float32 [rows, V], and extend the cache by ``ids`` [rows, n]."""
    return forward.logits(ids, mask, positions, cache, last_only=True)[:, -1]


def _choose(
    temperature: float,
    top_p: float,
    logits: torch.Tensor,
    uniform: torch.Tensor,
    given: Mapping[int, int] | None = None,
) -> tuple[torch.Tensor, torch.Tensor]:
    """Return a token and its log-probability per row: the argmax at temperature 0, else the inverse CDF at ``uniform``.

    The log-probability ignores the ``top_p`` restriction. The rows in ``given`` take those tokens.
    """
    logprobs = torch.log_softmax(logits / temperature if temperature > 0 else logits, dim=1)
    token = logits.argmax(dim=1) if temperature == 0 else draw_tokens(_keep_nucleus(logprobs, top_p), uniform)
    for row, value in (given or {}).items():
        token[row] = value
    return token, logprobs.gather(1, token.unsqueeze(1)).squeeze(1)


def _keep_nucleus(logprobs: torch.Tensor, top_p: float) -> torch.Tensor:
    """Mask all but the fewest most probable tokens whose probabilities reach `top_p`."""
    if top_p >= 1:
        return logprobs
    # On a CPU, sorting the whole vocabulary takes a quarter of a decoding step.
    if logprobs.is_cpu and logprobs.shape[1] > USUAL_NUCLEUS:
        ranked, order = logprobs.topk(USUAL_NUCLEUS, dim=1)
        if (ranked.exp().sum(dim=1) >= top_p).all():
            return _select_nucleus(logprobs, ranked, order, top_p)
    return _select_nucleus(logprobs, *logprobs.sort(dim=1, descending=True, stable=True), top_p)


def _select_nucleus(
    logprobs: torch.Tensor, ranked: torch.Tensor, order: torch.Tensor, top_p: float
) -> torch.Tensor:
    outside = ranked.exp().cumsum(dim=1) - ranked.exp() >= top_p
    outside[:, 0] = False
    return torch.full_like(logprobs, -torch.inf).scatter(1, order, ranked.masked_fill(outside, -torch.inf))


def uniforms(rows: int, length: int, temperature: float, seed: int | Sequence[int] | None) -> torch.Tensor:
    """Draw float64 [rows, length] uniformly from [0, 1); zeros for greedy decoding."""
    if temperature == 0:
        return torch.zeros(rows, length, dtype=torch.float64)
    if seed is None:
        raise ValueError("sampling with a temperature above 0 needs a seed")
    if isinstance(seed, Sequence):
        return torch.cat([uniforms(1, length, temperature, one) for one in seed])
    return torch.rand(rows, length, dtype=torch.float64, generator=torch.Generator().manual_seed(seed))
