"""Task messages: the tasks that an agent sends to its neighbours after a round, and those it accepts (section
5.1).

A task message is sent along with the envelope, to direct neighbours only, and its bytes are counted in the
same way. Accepted tasks are validated and persisted until the next round. Rejections do not stop the round.
They are counted as `letters_refused/<name>` and `tasks_refused/<reason>`
(`learning/tasks/task_sharing.py`). This module adds these reasons:

    too_many      more tasks in one message than the run's agents share
    inbox_full    the queue of received tasks is full
    out_of_time   the message's tasks took as much executor time as their sender has left (`executor_credit.py`)
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import astuple
from typing import TYPE_CHECKING, Any

from clients.agents.executor_credit import allowance_of, charge
from clients.home.state_file import State
from clients.protocol.addressing import LETTER
from symphony_fl.config.learning import CellsOptions
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.messages.task_message import (
    SharedTask,
    TaskMessage,
    fitting,
    is_task_message,
    open_task_message,
    seal_task_message,
)
from symphony_fl.identity.signatures import Signers
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sharing import Proposal, TaskRefused, accept
from symphony_fl.refusals import Refusal

if TYPE_CHECKING:
    from symphony_fl.learning.report import Attempt

INBOX = 256  # maximum number of queued tasks


class TaskSharing:
    """Seals an agent's task messages and opens its neighbours'.

    Parameters
    ----------
    key : the agent's Ed25519 private key, 32 raw bytes
    run : 16-byte digest of the run
    recipe : of the run
    """

    def __init__(self, key: bytes, run: bytes, recipe: Recipe) -> None:
        self.key = key
        self.run = run
        self.most = recipe.selfplay.share if isinstance(recipe.selfplay, CellsOptions) else 0
        self.skills = tuple(recipe.tasks.skills)

    def seal(self, round: int, proposals: Sequence[Proposal]) -> dict[str, bytes]:
        """Return {label: signed message} with the proposed tasks that fit in one message; empty if none do."""
        tasks = fitting([SharedTask(*astuple(proposal)) for proposal in proposals])
        return {LETTER: seal_task_message(self.run, self.key, round, tasks)} if tasks else {}

    def seal_solutions(self, round: int, attempts: Sequence[Attempt]) -> dict[str, bytes]:
        """Return {label: signed message} with solutions for other cohorts; see `solution_sharing.py`."""
        return {}

    def retain(self, state: State) -> list[dict[str, Any]]:
        """Return the queued tasks that outlast a round."""
        return []

    def open(
        self, state: State, letters: Sequence[bytes], senders: Collection[str], newest: int
    ) -> dict[str, float]:
        """Queue the valid tasks in `state.tasks`, record each sender's newest round, and return the counts.

        Parameters
        ----------
        senders : did:keys from which task messages are accepted
        newest : the highest round that a sender can have finished
        """
        counts: Counter[str] = Counter()
        signers = Signers(senders)
        for data in letters:
            try:
                message = open_task_message(data, self.run, signers, state.letters, newest)
            except Refusal as error:
                counts[f"letters_refused/{error.name}"] += 1
                continue
            state.letters[message.sender] = message.round
            self._queue_tasks(state, message, counts)
        return {name: float(count) for name, count in counts.items()}

    def _queue_tasks(self, state: State, message: TaskMessage, counts: Counter[str]) -> None:
        """Verify a message's tasks and append the valid ones to `state.tasks`, tallying outcomes in `counts`.

        The time that their programs take is charged to the sender's executor budget.
        """
        extra = len(message.tasks) - self.most
        if extra > 0:
            counts["tasks_refused/too_many"] += extra
        allowance = allowance_of(state, message.sender)
        before = allowance.left
        for index, shared in enumerate(message.tasks[: self.most]):
            if shared.row is not None:
                counts["solutions/unknown"] += 1
                continue
            if not allowance.left:
                counts["tasks_refused/out_of_time"] += 1
                continue
            if len(state.tasks) >= INBOX:  # before any executor runs
                counts["tasks_refused/inbox_full"] += 1
                continue
            queued_prompts = {task["prompt"] for task in state.tasks}
            try:
                task = accept(Proposal(*shared.list_fields()), self.skills, queued_prompts, allowance)
            except TaskRefused as error:
                counts[f"tasks_refused/{error.reason}"] += 1
                continue
            counts["tasks_taken"] += 1
            state.tasks.append(_build_task_record(task, shared, index))
        if allowance.left < before:
            charge(state, message.sender, before - allowance.left, overdrawn=not allowance.left)


def sort_mail(mail: Mapping[str, bytes]) -> tuple[dict[str, bytes], list[bytes]]:
    """Split messages into (the rest by label, task messages), by their first bytes because labels are untrusted."""
    envelopes = {label: data for label, data in mail.items() if not is_task_message(data)}
    return envelopes, [data for data in mail.values() if is_task_message(data)]


def waiting(state: State) -> list[Task]:
    """Return the neighbours' tasks queued for the next round, interleaved by sender so that none is left out."""
    entries = sorted(state.tasks, key=lambda entry: entry["place"])
    return [
        Task(entry["skill"], entry["prompt"], entry["answer"], entry["difficulty"], "received")
        for entry in entries
    ]


def compared(state: State, attempts: Sequence[Attempt]) -> dict[str, float]:
    """Compare this agent's success on the received tasks with their senders' (cooperative benchmarking).

    `received/tasks` counts the attempted tasks. `received/own` and `received/told` are the mean success on
    them, as measured here and as reported by the senders.
    """
    rewards: dict[str, list[float]] = {}
    for attempt in attempts:
        if attempt.task.origin == "received":
            rewards.setdefault(attempt.task.prompt, []).append(attempt.reward)
    if not rewards:
        return {}
    reported_success = [entry["success"] for entry in state.tasks if entry["prompt"] in rewards]
    own_success = [sum(task_rewards) / len(task_rewards) for task_rewards in rewards.values()]
    return {
        "received/tasks": float(len(own_success)),
        "received/own": sum(own_success) / len(own_success),
        "received/told": sum(reported_success) / len(reported_success),
    }


def _build_task_record(task: Task, shared: SharedTask, index: int) -> dict[str, Any]:
    """Return the JSON record of a queued task."""
    return {
        "skill": task.skill,
        "prompt": task.prompt,
        "answer": task.answer,
        "difficulty": task.difficulty,
        "success": shared.success,
        "attempts": shared.attempts,
        "place": index,
    }
