"""Turns ratings of answers into feedback for the answering agents and rewards for the router.

Only requests whose authors consented are shown to raters. Each rater rates an answer once, but a requester can change
their opinion. Comparisons are blind: the agents are hidden, and the order of the answers varies by rater.
"""

from __future__ import annotations

import hashlib
import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from itertools import combinations
from pathlib import Path
from typing import Literal

from symphony_fl.data.conversations import encode_conversation
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import Entry, Opinion, RequestStore
from symphony_fl.gateways.views import AnswerView, StepView, view_of
from symphony_fl.learning.feedback.contents import Annotation, Content, Demonstration, Preference, Reward
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.judges.verdicts import Pair as Compared
from symphony_fl.learning.skills import get_skill
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.execution import Network
from symphony_fl.requests.payload import Question, computes_answer
from symphony_fl.requests.request import Request
from symphony_fl.requests.tool_skills import preview_task
from symphony_fl.serving.panel import Panels
from symphony_fl.storage.folders import closed_folder
from symphony_fl.storage.private import EdgeError

logger = logging.getLogger(__name__)

Preferred = Literal["first", "second", "tie", "skip"]


@dataclass(frozen=True)
class Pair:
    """Two different answers to one question, in the order shown to one rater."""

    id: str
    entry: Entry
    step: StepView
    first: AnswerView
    second: AnswerView


class Judging:
    """Serves answers to raters and delivers their feedback to the agents.

    Parameters
    ----------
    homes : each agent's state directory, which holds its feedback store, by did:key.
    did : the did:key under which verifiers and panels give feedback.
    panels : builds panels of agents that judge answers; without it only users compare.
    send : sends (agent, award, records) to a device, or raises EdgeError. The directories then hold copies.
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
        self._rating_lock = threading.Lock()

    def take_up(self, entry: Entry) -> None:
        """If the author consented, offer a request's answers for rating and store verified rewards as feedback."""
        if not entry.request.consent:
            return
        steps = view_of(entry).steps
        self._store.show(entry, [answer.id for step in steps for answer in step.answers])
        for step in steps:
            for answer in step.answers:
                if answer.reward is not None:
                    content = Reward(prompt_of(entry.request, step), answer.text, answer.reward)
                    with suppress(Refused):  # an offline device is logged; the others still get their rewards
                        self._store_feedback(answer, self._did, "judge", step.skill, [content])

    def have_compared(self, entry: Entry) -> None:
        """Have a panel of agents compare each step's unverifiable winning answer with another, and store preferences.

        Does nothing without panels or the author's consent. This takes as long as several answers.
        """
        if self._panels is None or not entry.request.consent:
            return
        for step in view_of(entry).steps:
            unverified = [answer for answer in step.answers if answer.reward is None and answer.text.strip()]
            elected = next((answer for answer in unverified if answer.id == step.elected), None)
            other = next((answer for answer in unverified if elected and answer.text != elected.text), None)
            if elected is None or other is None:
                continue
            # This may screen the panel's agents first.
            panel = self._panels(step.skill, {answer.agent for answer in step.answers})
            if panel is None:
                continue
            (verdict,) = panel.compare([Compared(prompt_of(entry.request, step), elected.text, other.text)])
            if verdict.preferred != "tie":
                better, worse = (elected, other) if verdict.preferred == "A" else (other, elected)
                self._store_preference(self._did, "judge", entry.request, step, better, worse, "")

    def next_answer(self, judge: str) -> tuple[Entry, StepView, AnswerView] | None:
        """Return (request, step, answer) of the newest answer that the rater `judge` has not scored, or None."""
        entry = self._store.to_score(judge)
        if entry is None:
            return None
        candidates = [(entry, step, answer) for step in view_of(entry).steps for answer in step.answers]
        judged = self._store.judged_by(judge, [answer.id for _, _, answer in candidates])
        return next((candidate for candidate in candidates if candidate[2].id not in judged), None)

    def next_pair(self, judge: str) -> Pair | None:
        """Return the newest pair of different answers that the rater `judge` has not compared, or None."""
        skipped = 0
        while entries := self._store.to_compare(skipped):
            pairs = list(_iter_pairs(entries, judge))
            judged = self._store.judged_by(judge, [pair.id for pair in pairs])
            unrated = next((pair for pair in pairs if pair.id not in judged), None)
            if unrated is not None:
                return unrated
            skipped += len(entries)
        return None

    def score(
        self,
        judge: str,
        answer_id: str,
        reward: float,
        errors: tuple[str, ...] = (),
        hallucination: bool = False,
    ) -> None:
        """Store a rater's reward (0 to 1) for a shared answer as the answering agent's feedback.

        `errors` lists the mistakes, one phrase each, and `hallucination` marks a false claim in the answer.
        `judge` is the rater's did:key. The router also gets the reward, unless a verifier has scored the answer.
        Fail with 404 if the answer is not on offer, and with 409 if this rater has already scored it.
        """
        entry = self._store.with_answer(answer_id)
        if entry is None:
            raise Refused(
                HTTPStatus.NOT_FOUND,
                f"answer {answer_id[:80]!r} was not found or is not available for rating",
            )
        step, answer = find_answer(entry, answer_id)
        prompt = prompt_of(entry.request, step)
        contents: list[Content] = [Reward(prompt, answer.text, reward)]
        if errors or hallucination:
            contents.append(Annotation(prompt, answer.text, errors, hallucination))
        with self._rate_once(answer.id, judge):
            self._store_feedback(answer, judge, "reward_provider", step.skill, contents)
        self._reward_router(answer, reward)

    def record_opinion(self, entry: Entry, answer_id: str, opinion: Opinion) -> None:
        """Store the author's opinion of an answer as its agent's feedback, and withdraw their earlier one.

        Fail with 404 if the request has no such answer, and with 422 if the correction contradicts the reward.
        Fail with 409 if the request has tools, which a feedback record cannot hold, or if a device has a correction.
        """
        if entry.request.chat is not None and entry.request.chat.tools is not None:
            raise Refused(HTTPStatus.CONFLICT, f"request {entry.id} has tools, so it cannot be rated")
        step, answer = find_answer(entry, answer_id)
        if opinion.correction and opinion.correction == answer.text.strip() and opinion.reward < 1:
            raise Refused(HTTPStatus.UNPROCESSABLE_ENTITY, "correction: is the same as the answer; change it")
        prompt = prompt_of(entry.request, step)
        contents = _list_contents(prompt, answer, opinion)
        with self._rating_lock:
            earlier = self._store.read_opinions([entry]).get(answer.id)
            if self._send is not None and earlier and earlier.correction not in ("", opinion.correction):
                raise Refused(HTTPStatus.CONFLICT, "a device has already received your earlier correction")
            withdrawn = [one for one in _list_contents(prompt, answer, earlier) if one not in contents]
            self._store_feedback(answer, entry.author, "requester", step.skill, contents, withdrawn)
            self._store.save_opinion(entry, answer.id, opinion)
            if not self._store.judged_by(entry.author, [answer.id]):
                self._store.judge(answer.id, entry.author, time.time())
        self._reward_router(answer, opinion.reward)

    def prefer(self, judge: str, pair: Pair, preferred: Preferred, rationale: str) -> None:
        """Store a rater's preference as feedback of both answers' agents. A tie or a skip only marks the pair.

        Fail with 409 if this rater has compared the pair.
        """
        better, worse = (pair.first, pair.second) if preferred == "first" else (pair.second, pair.first)
        with self._rate_once(pair.id, judge):
            if preferred in ("first", "second"):
                self._store_preference(
                    judge, "expert", pair.entry.request, pair.step, better, worse, rationale
                )

    def pair(self, judge: str, pair_id: str) -> Pair:
        """Return a pair by id, ordered for this rater. Fail with 404 if it does not exist."""
        entry = self._store.with_answer(pair_id.partition("-")[0])
        pairs = _iter_pairs([] if entry is None else [entry], judge)
        match = next((pair for pair in pairs if pair.id == pair_id), None)
        if match is None:
            raise Refused(HTTPStatus.NOT_FOUND, f"pair {pair_id[:80]!r} not found")
        return match

    @contextmanager
    def _rate_once(self, subject: str, judge: str) -> Iterator[None]:
        """Run a block that stores feedback, then mark the subject as rated.

        After a crash the rating can be repeated, and the feedback store deduplicates it.
        Fail with 409 if this rater has already rated the subject.
        """
        with self._rating_lock:
            if self._store.judged_by(judge, [subject]):
                raise Refused(HTTPStatus.CONFLICT, f"{subject}: already rated by {judge}")
            yield
            self._store.judge(subject, judge, time.time())

    def _store_preference(
        self,
        judge: str,
        role: str,
        request: Request,
        step: StepView,
        better: AnswerView,
        worse: AnswerView,
        rationale: str,
    ) -> None:
        """Store a preference for `better` over `worse` as feedback of both answering agents."""
        content = Preference(prompt_of(request, step), better.text, worse.text, rationale)
        for answer in (better, worse):
            self._store_feedback(answer, judge, role, step.skill, [content])

    def _store_feedback(
        self,
        answer: AnswerView,
        judge: str,
        role: str,
        domain: str,
        contents: list[Content],
        withdrawn: Sequence[Content] = (),
    ) -> None:
        """Add feedback on the skill `domain` to the answering agent's store. Raters are not asked about its export.

        The rater's `withdrawn` feedback is deleted there. With `send`, the new feedback goes to the agent's device
        first; fail with 503 if that does not store it.
        """
        provenance = Provenance(judge, role, int(time.time()), domain)
        records = [Record(content, provenance) for content in contents]
        # An answer from before `symphony teach` is that of an agent of the earlier run.
        homes = [self._homes[answer.agent]] if answer.agent in self._homes else list(self._homes.values())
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
            closed_folder(homes[0])
        with closing(FeedbackStore(homes[0] / FILE)) as store:
            store.add(records)
        for home in homes if withdrawn else ():
            with closing(FeedbackStore(home / FILE)) as store:
                store.discard(Record(content, provenance) for content in withdrawn)

    def _reward_router(self, answer: AnswerView, value: float) -> None:
        """Report an answer's reward to the router, unless a verifier has, or the router no longer knows the answer."""
        if answer.reward is not None:
            return
        award = bytes.fromhex(answer.id)
        try:
            self._network.reward(Answer(answer.text, answer.agent, answer.confidence, award=award), value)
        except KeyError, EdgeError:
            return


def asked_of(request: Request, step: StepView) -> str:
    """Return a step's question, with its request's document and constraints."""
    return Question(step.skill, step.question, request.constraints, request.document).words()


def prompt_of(request: Request, step: StepView) -> str:
    """Return the prompt that the agent answered, in the form it trains on."""
    asked = asked_of(request, step)
    task = preview_task(get_skill(step.skill), asked)
    history = () if request.chat is None or computes_answer(step.skill) else request.chat.history
    turns = [*history, ("user", asked if task is None else task.prompt)]
    return encode_conversation([{"role": role, "content": text} for role, text in turns])


def _list_contents(prompt: str, answer: AnswerView, opinion: Opinion | None) -> list[Content]:
    """Return the feedback in a requester's opinion."""
    if opinion is None:
        return []
    reward = Reward(prompt, answer.text, opinion.reward)
    return [reward, Demonstration(prompt, opinion.correction)] if opinion.correction else [reward]


def _iter_steps(entries: Iterable[Entry]) -> Iterator[tuple[Entry, StepView]]:
    """Yield (request, step) for every step of the stored requests."""
    return ((entry, step) for entry in entries for step in view_of(entry).steps)


def _iter_pairs(entries: Iterable[Entry], judge: str) -> Iterator[Pair]:
    """Yield all pairs of different answers to one step, each in a pseudo-random order that is fixed per rater."""
    for entry, step in _iter_steps(entries):
        for one, other in combinations(step.answers, 2):
            if one.text != other.text:
                name = f"{one.id}-{other.id}"
                swapped = hashlib.sha256((name + judge).encode()).digest()[0] & 1
                yield Pair(name, entry, step, *((other, one) if swapped else (one, other)))


def find_answer(entry: Entry, answer_id: str) -> tuple[StepView, AnswerView]:
    """Return a request's answer with this id, and its step. Fail with 404 if there is none."""
    for step in view_of(entry).steps:
        for answer in step.answers:
            if answer.id == answer_id:
                return step, answer
    raise Refused(HTTPStatus.NOT_FOUND, f"request {entry.id} has no answer {answer_id[:80]!r}")
