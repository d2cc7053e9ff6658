"""Steps of a request are solved by the society: beacons, bids, awards."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.refusals import Refusal
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.execution import TOO_LONG, StepFailed
from symphony_fl.requests.payload import Question, read_reply
from symphony_fl.society.actions import Watch
from symphony_fl.society.beacons.contract import PAYLOAD_LIMIT, Result
from symphony_fl.society.interface import Society
from symphony_fl.society.requirements import Requirements

MOST_UNREWARDED = 10_000  # answers that may still be rewarded
MAX_CONCURRENT = 32  # questions under way; each occupies a thread


class SocietyNetwork:
    """One agent's way to have questions answered.

    Parameters
    ----------
    society : asked on a thread of its own, one question at a time per thread.
    """

    def __init__(self, society: Society) -> None:
        self.society = society
        self._results: dict[bytes, Result] = {}  # by award, until rewarded; the newest
        self._threads = ThreadPoolExecutor(MAX_CONCURRENT, thread_name_prefix="ask")

    async def ask(
        self, question: Question, seconds: float, answers: int, watch: Watch | None = None, agent: str = ""
    ) -> Sequence[Answer]:
        """See `execution.Network`. An answer that cannot be read is worth nothing to its agent.

        What the skill does not take, such as a sum of numbers that are too large, is not asked: agents see a question
        only after they were chosen, and each would hand it back.
        """
        if requested_task(get_skill(question.skill), question.words()) is None:
            return ()
        wanted, payload = Requirements((question.skill,), agent=agent), question.to_bytes()
        if len(payload) > PAYLOAD_LIMIT:
            raise StepFailed(f"the request has {len(payload)} bytes; the limit is {PAYLOAD_LIMIT}")
        results = await asyncio.get_running_loop().run_in_executor(
            self._threads, self.society.ask, wanted, payload, seconds, answers, watch
        )
        read, too_long = [], False
        for result in results:
            try:
                reply = read_reply(result.payload)
            except Refusal:
                reply = None
            if reply is None or len(reply.completions) != (question.chat.n if question.chat else 1):
                too_long |= reply is not None and not reply.completions
                self.society.reward(result, 0.0)
                continue
            self._results[result.award] = result
            if len(self._results) > MOST_UNREWARDED:
                del self._results[next(iter(self._results))]
            author = result.provider, reply.confidence, result.adapter, result.award
            details = reply.completions, reply.prompt_tokens, reply.source
            read.append(Answer(reply.completions[0].text, *author, *details))
        if too_long and not read:
            raise StepFailed(TOO_LONG)
        return read

    def reward(self, answer: Answer, value: float) -> None:
        """What an answer was worth, 0 to 1, once.

        Raises
        ------
        KeyError
            It was rewarded before, or long ago.
        """
        self.society.reward(self._results.pop(answer.award), value)
