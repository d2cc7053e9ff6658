"""An `execution.Network` that has steps solved through the society's beacons, bids and awards."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from symphony_fl.learning.skills import get_skill
from symphony_fl.refusals import Refusal
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.execution import BAD_TOOLS, TOO_LONG, StepFailed
from symphony_fl.requests.payload import Question, Reply, read_reply
from symphony_fl.requests.tool_skills import preview_task
from symphony_fl.society.actions import Watch
from symphony_fl.society.beacons.contract import PAYLOAD_LIMIT, Result
from symphony_fl.society.interface import Society
from symphony_fl.society.requirements import Requirements

MOST_UNREWARDED = 10_000  # answers retained while they await a reward
MAX_CONCURRENT = 32  # questions in flight; each occupies a thread


class SocietyNetwork:
    """Sends one agent's questions to the society.

    Parameters
    ----------
    society : called on worker threads, one question per thread.
    """

    def __init__(self, society: Society) -> None:
        self.society = society
        self._results: dict[bytes, Result] = {}  # the newest unrewarded results, by award
        self._threads = ThreadPoolExecutor(MAX_CONCURRENT, thread_name_prefix="ask")

    async def ask(
        self, question: Question, seconds: float, answers: int, watch: Watch | None = None, agent: str = ""
    ) -> Sequence[Answer]:
        """Return up to `answers` answers from different agents within `seconds`, only from the did:key `agent` if set.

        `watch` receives awards and progress. An unreadable answer is dropped and gets a reward of 0. Raises StepFailed
        if the question is too long to send or for the agents' context, or if they reject its tools.

        A question that the skill does not accept, such as a sum of too large numbers, is not sent and gets no answers:
        agents see a question only after the award, and each would decline it.
        """
        if preview_task(get_skill(question.skill), question.words()) is None:
            return ()
        requirements = Requirements((question.skill,), agent=agent)
        payload = question.to_bytes()
        if len(payload) > PAYLOAD_LIMIT:
            raise StepFailed(f"the request has {len(payload)} bytes; the limit is {PAYLOAD_LIMIT}")
        results = await asyncio.get_running_loop().run_in_executor(
            self._threads, self.society.ask, requirements, payload, seconds, answers, watch
        )
        received = []
        rejection = ""
        for result in results:
            try:
                reply = read_reply(result.payload)
            except Refusal:
                reply = None
            if reply is None or not _fits_question(reply, question):
                if reply is not None and not reply.completions:
                    rejection = f"{BAD_TOOLS}: {reply.problem}" if reply.problem else TOO_LONG
                self.society.reward(result, 0.0)
                continue
            self._results[result.award] = result
            if len(self._results) > MOST_UNREWARDED:
                del self._results[next(iter(self._results))]
            author = result.provider, reply.confidence, result.adapter, result.award
            details = reply.completions, reply.prompt_tokens, reply.source
            received.append(Answer(reply.completions[0].text, *author, *details))
        if rejection and not received:
            raise StepFailed(rejection)
        return received

    def reward(self, answer: Answer, value: float) -> None:
        """Report an answer's reward (0 to 1), at most once.

        Raises
        ------
        KeyError
            The answer was already rewarded, or has been evicted.
        """
        self.society.reward(self._results.pop(answer.award), value)


def _fits_question(reply: Reply, question: Question) -> bool:
    """Return whether a reply has the requested number of completions, and only calls that the client allows."""
    if len(reply.completions) != (question.chat.n if question.chat else 1):
        return False
    if question.tools is None:
        return not any(completion.calls for completion in reply.completions)
    return all(question.tools.permits(completion.calls) for completion in reply.completions)
