"""What people say of answers becomes feedback of the agents that gave them, and tells the router whom to ask.

Only requests whose authors consented are shown to others. Each judges an answer once, and comparisons are blind: who
answered is not shown, and which answer stands first differs from person to person.
"""

from __future__ import annotations

import hashlib
import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from itertools import combinations
from pathlib import Path

from symphony_fl.data.conversations import encode_conversation
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import Entry, RequestStore
from symphony_fl.gateways.views import AnswerView, StepView, view_of
from symphony_fl.learning.feedback.contents import Annotation, Content, Demonstration, Preference, Reward
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.judges.verdicts import Pair as Compared
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.execution import Network
from symphony_fl.requests.payload import Question, computes_answer
from symphony_fl.requests.request import Request
from symphony_fl.serving.panel import Panels
from symphony_fl.storage.folders import closed_folder
from symphony_fl.storage.private import EdgeError

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Pair:
    """Two different answers to one question. id: names the pair; first, second: as this person sees them."""

    id: str
    entry: Entry
    step: StepView
    first: AnswerView
    second: AnswerView


class Judging:
    """Brings answers to judges, and their judgements to the agents.

    Parameters
    ----------
    homes : did:key of an agent -> its home, where its feedback is kept.
    did : of the gateway, which gives what was verified.
    panels : makes agents judges of others' answers; without it only people compare.
    send : sends (agent, award, records) to a device, or raises EdgeError. `homes` then hold copies.
    """

    def __init__(
        self,
        store: RequestStore,
        network: Network,
        homes: Mapping[str, Path],
        did: str,
        panels: Panels | None = None,
        send: Callable[[str, bytes, Sequence[Record]], None] | None = None,
    ) -> None:
        self._send = send
        self._did = did
        self._panels = panels
        self._store = store
        self._network = network
        self._homes = homes
        self._judging = threading.Lock()

    def take_up(self, entry: Entry) -> None:
        """If its author agreed, judges see the answers to a request, and what was verified teaches who gave them."""
        if not entry.request.consent:
            return
        steps = view_of(entry).steps
        self._store.show(entry, [answer.id for step in steps for answer in step.answers])
        for step in steps:
            for answer in step.answers:
                if answer.reward is not None:
                    content = Reward(prompt_of(entry.request, step), answer.text, answer.reward)
                    self._teach(answer, self._did, "judge", step.skill, [content])

    def have_compared(self, entry: Entry) -> None:
        """If its author agreed, agents compare the elected answer with another one where no program could check them.

        Takes as long as several answers.
        """
        if self._panels is None or not entry.request.consent:
            return
        for step in view_of(entry).steps:
            unknown = [one for one in step.answers if one.reward is None and one.text.strip()]
            elected = next((one for one in unknown if one.id == step.elected), None)
            other = next((one for one in unknown if elected and one.text != elected.text), None)
            if elected is None or other is None:
                continue
            panel = self._panels(
                step.skill, {one.agent for one in step.answers}
            )  # may examine its agents first
            if panel is None:
                continue
            (said,) = panel.compare([Compared(prompt_of(entry.request, step), elected.text, other.text)])
            if said.preferred != "tie":
                better, worse = (elected, other) if said.preferred == "A" else (other, elected)
                self._prefer(self._did, "judge", entry.request, step, better, worse, "")

    def next_answer(self, judge: str) -> tuple[Entry, StepView, AnswerView] | None:
        """The newest answer that this person has not judged."""
        entry = self._store.to_score(judge)
        if entry is None:
            return None
        shown = [(entry, step, answer) for step in view_of(entry).steps for answer in step.answers]
        judged = self._store.judged_by(judge, [answer.id for _, _, answer in shown])
        return next((one for one in shown if one[2].id not in judged), None)

    def next_pair(self, judge: str) -> Pair | None:
        """The newest two different answers to one question that this person has not compared."""
        skipped = 0
        while entries := self._store.to_compare(skipped):
            pairs = list(_pairs(entries, judge))
            judged = self._store.judged_by(judge, [pair.id for pair in pairs])
            found = next((pair for pair in pairs if pair.id not in judged), None)
            if found is not None:
                return found
            skipped += len(entries)
        return None

    def score(
        self,
        judge: str,
        role: str,
        entry: Entry,
        answer_id: str,
        reward: float,
        errors: tuple[str, ...] = (),
        hallucination: bool = False,
        correction: str = "",
    ) -> None:
        """An answer's worth, 0 to 1, what is wrong with it, and the right one.

        Raises
        ------
        Refused
            The request has no such answer, or this person has judged it.
        """
        step, answer = _find(entry, answer_id)
        prompt = prompt_of(entry.request, step)
        contents: list[Content] = [Reward(prompt, answer.text, reward)]
        if errors or hallucination:
            contents.append(Annotation(prompt, answer.text, errors, hallucination))
        if correction:
            contents.append(Demonstration(prompt, correction))
        with self._once(answer.id, judge):
            self._teach(answer, judge, role, step.skill, contents)
        if answer.reward is None:
            self._reward(answer, reward)

    def prefer(self, judge: str, role: str, pair: Pair, first: bool, rationale: str) -> None:
        """One of two answers is better. Both agents learn it.

        Raises
        ------
        Refused
            This person has compared them.
        """
        better, worse = (pair.first, pair.second) if first else (pair.second, pair.first)
        with self._once(pair.id, judge):
            self._prefer(judge, role, pair.entry.request, pair.step, better, worse, rationale)

    def pair(self, judge: str, pair_id: str) -> Pair:
        """The pair with that id, as this person sees it. Raises Refused where there is none."""
        entry = self._store.with_answer(pair_id.partition("-")[0])
        pairs = _pairs([] if entry is None else [entry], judge)
        found = next((pair for pair in pairs if pair.id == pair_id), None)
        if found is None:
            raise Refused(HTTPStatus.NOT_FOUND, f"pair {pair_id[:80]!r} not found")
        return found

    def answer(self, answer_id: str) -> Entry:
        """The request that this answer belongs to. Raises Refused where there is none."""
        found = self._store.with_answer(answer_id)
        if found is None:
            raise Refused(
                HTTPStatus.NOT_FOUND,
                f"answer {answer_id[:80]!r} was not found or is not available for rating",
            )
        return found

    @contextmanager
    def _once(self, subject: str, judge: str) -> Iterator[None]:
        """For what teaches the agents. Killed on the way, it is done again: the same judgement is kept once.

        Raises
        ------
        Refused
            This person has judged it.
        """
        with self._judging:
            if self._store.judged_by(judge, [subject]):
                raise Refused(HTTPStatus.CONFLICT, f"{subject}: already rated by {judge}")
            yield
            self._store.judge(subject, judge, time.time())

    def _prefer(
        self,
        judge: str,
        role: str,
        request: Request,
        step: StepView,
        better: AnswerView,
        worse: AnswerView,
        rationale: str,
    ) -> None:
        content = Preference(prompt_of(request, step), better.text, worse.text, rationale)
        for answer in (better, worse):
            self._teach(answer, judge, role, step.skill, [content])

    def _teach(self, answer: AnswerView, judge: str, role: str, domain: str, contents: list[Content]) -> None:
        """Store feedback with the agent that answered. Raters are not asked whether it may be exported."""
        given = Provenance(judge, role, int(time.time()), domain)
        records, home = [Record(content, given) for content in contents], self._homes[answer.agent]
        if self._send is not None:
            try:
                self._send(answer.agent, bytes.fromhex(answer.id), records)
            except EdgeError as error:
                logger.warning("feedback for %s was not delivered: %s", answer.agent, error)
                raise Refused(
                    HTTPStatus.SERVICE_UNAVAILABLE,
                    "the device that answered did not store the feedback; send it again when it is online",
                    60,
                ) from None
            closed_folder(home)
        with closing(FeedbackStore(home / FILE)) as store:
            store.add(records)

    def _reward(self, answer: AnswerView, value: float) -> None:
        """The router learns it, if it still knows the award: it forgets them at a restart."""
        award = bytes.fromhex(answer.id)
        try:
            self._network.reward(Answer(answer.text, answer.agent, answer.confidence, award=award), value)
        except (KeyError, EdgeError):
            return


def asked_of(request: Request, step: StepView) -> str:
    """The question of a step, with the document and the constraints of its request."""
    return Question(step.skill, step.question, request.constraints, request.document).words()


def prompt_of(request: Request, step: StepView) -> str:
    """What the agent was asked, as it trains on it."""
    asked = asked_of(request, step)
    task = requested_task(get_skill(step.skill), asked)
    history = () if request.chat is None or computes_answer(step.skill) else request.chat.history
    turns = [*history, ("user", asked if task is None else task.prompt)]
    return encode_conversation([{"role": role, "content": text} for role, text in turns])


def _steps(entries: Iterable[Entry]) -> Iterator[tuple[Entry, StepView]]:
    return ((entry, step) for entry in entries for step in view_of(entry).steps)


def _pairs(entries: Iterable[Entry], judge: str) -> Iterator[Pair]:
    for entry, step in _steps(entries):
        for one, other in combinations(step.answers, 2):
            if one.text != other.text:
                name = f"{one.id}-{other.id}"
                swapped = hashlib.sha256((name + judge).encode()).digest()[0] & 1
                yield Pair(name, entry, step, *((other, one) if swapped else (one, other)))


def _find(entry: Entry, answer_id: str) -> tuple[StepView, AnswerView]:
    for step in view_of(entry).steps:
        for answer in step.answers:
            if answer.id == answer_id:
                return step, answer
    raise Refused(HTTPStatus.NOT_FOUND, f"request {entry.id} has no answer {answer_id[:80]!r}")
