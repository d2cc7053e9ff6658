"""Batched and streamed generation for requests. Prompts with equal decoding options share their forward passes."""

from __future__ import annotations

import logging
import math
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import is_stopped, trim_unsettled
from symphony_fl.learning.rl.sampling import generate_answers
from symphony_fl.learning.skills.text import reopen_thoughts
from symphony_fl.learning.skipped import Unusable
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.payload import Reply
from symphony_fl.requests.request import MAX_TOKENS, Chat
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.replies import keep_preamble

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Job:
    """A prompt to complete.

    Attributes
    ----------
    limit : tokens per completion, unless `chat` sets them. The model's context and `MAX_TOKENS` lower either.
    deadline : Unix time at which generation is abandoned.
    report : receives the completions so far, if `chat.stream` is set. Each text extends the previous one.
    reader : converts completions to answers. These do not extend a partial text, so nothing is reported.
    """

    prompt: Prompt
    limit: int
    chat: Chat = field(default_factory=Chat)
    deadline: float = math.inf
    report: Callable[[Reply], None] = lambda reply: None
    reader: AnswerReader | None = None


def complete_jobs(policy: Policy, jobs: Sequence[Job]) -> list[Reply | None]:
    """Generate each job's reply, batching those with equal decoding options.

    A reply is None if it missed its deadline or generation failed, and has no completions if the prompt fills the
    model's context.
    """
    base = policy.base
    texts = [(job.prompt.text, job.prompt.whole) for job in jobs]
    replies: list[Reply | None] = [None] * len(jobs)
    batches: dict[tuple[int, float, float], list[int]] = defaultdict(list)
    for index, (job, ids) in enumerate(zip(jobs, prompt_tokens(base.tokenizer, texts), strict=True)):
        limit = choose_limit(policy, job.chat, job.limit, len(ids))
        if limit < 1:
            replies[index] = Reply((), prompt_tokens=len(ids))
        else:
            batches[limit, job.chat.temperature, job.chat.top_p].append(index)
    for (limit, _, _), indices in sorted(batches.items()):
        batch = [jobs[index] for index in indices]
        try:
            with keep_preamble(policy, [job.prompt for job in batch]):
                completed = _complete_batch(policy, batch, limit)
        except Unusable as error:
            logger.warning("declined %d requests: %s", len(indices), error)
            continue
        for index, reply in zip(indices, completed, strict=True):
            replies[index] = reply
    return replies


def choose_limit(policy: Policy, chat: Chat, default: int, prompt: int) -> int:
    """Return the token limit of a completion after `prompt` tokens; below 1 if they fill the model's context."""
    room = MAX_TOKENS if policy.base.context is None else policy.base.context - prompt
    return min(chat.max_tokens or default, MAX_TOKENS // chat.n, room)


def _complete_batch(policy: Policy, jobs: Sequence[Job], limit: int) -> list[Reply | None]:
    """Generate up to `limit` tokens for all choices of jobs with equal sampling options, streaming partial texts.

    Return one reply per job, or None for a job that passed its deadline.
    """
    tokenizer = policy.base.tokenizer
    rows = [(index, choice) for index, job in enumerate(jobs) for choice in range(job.chat.n)]
    drafts = [[""] * job.chat.n for job in jobs]
    late: set[int] = set()

    def decode(ids: list[int]) -> str:
        return decode_texts(tokenizer, [ids])[0]

    def observe(row: int, ids: list[int]) -> bool:
        """Stream the text of a batch row's tokens so far, if its job asks for that and the text has grown.

        Return True to stop the row because its job has passed its deadline.
        """
        index, choice = rows[row]
        job = jobs[index]
        # A reasoning tag that the prompt opened may still be prepended to the text.
        if (
            job.chat.stream
            and not (job.reader or job.prompt.vote)
            and not reopen_thoughts(job.prompt.text, "")
        ):
            text = trim_unsettled(decode(ids), job.prompt.stop)
            if len(text) > len(drafts[index][choice]):
                drafts[index][choice] = text
                job.report(Reply(tuple(map(Completion, drafts[index]))))
        if time.time() > job.deadline:
            late.add(index)
        return index in late

    rollout = generate_answers(
        policy.forward(train=False),
        tokenizer,
        [jobs[index].prompt for index, _ in rows],
        max_new_tokens=limit,
        temperature=jobs[0].chat.temperature,
        top_p=jobs[0].chat.top_p,
        seed=[derive_seed(jobs[index].chat.seed, choice) for index, choice in rows],
        end_ids=policy.base.end_ids,
        observe=observe,
    )
    ends = {tokenizer.eos_token_id, *policy.base.end_ids}
    completions: list[list[Completion]] = [[] for _ in jobs]
    confidences = rollout.confidences()
    lengths = rollout.prompt_mask.sum(dim=1).tolist()
    for row, ((index, _), ids) in enumerate(zip(rows, rollout.list_completion_ids(), strict=True)):
        job, text, replaced = jobs[index], rollout.texts[row], False
        truncated = not (ids[-1] in ends or is_stopped(decode(ids), job.prompt.stop))
        if job.reader is not None and index not in late:
            prediction = job.reader.read(policy, job.prompt, text, confidences[row])
            text = prediction.answer
            replaced = prediction.replaced
            confidences[row] = prediction.confidence or 0.0
        completions[index].append(Completion(text, 0 if replaced else len(ids), truncated, replaced))
    return [
        None if index in late else Reply(tuple(completions[index]), confidences[row], lengths[row])
        for row, (index, choice) in enumerate(rows)
        if choice == 0
    ]


def derive_seed(seed: int, choice: int) -> int:
    """Derive an independent sampling seed for one of a request's `n` completions."""
    return int(np.random.SeedSequence([seed % (1 << 64), choice]).generate_state(1)[0])
