"""The record of one device in a run of `symphony train --peers`: `python -m strategies.autonomy.follower RUN`.

It enters the run, then collects the local agent's reports as a server would. Lines for the user go to standard output.
`symphony_fl/edge/member.py` describes the run directory.
"""

from __future__ import annotations

import json
import logging
import signal
import sys
import time
from pathlib import Path
from typing import Any

from flwr.app import ConfigRecord, RecordDict

from clients.protocol.autonomy import CONFIRMED, FINAL, PROGRESS, REPORTS, SYNC, Progress
from clients.protocol.content import from_bytes, to_bytes
from clients.protocol.messages import CONFIG
from strategies.autonomy.collector import Collector
from strategies.members.introduction import Member
from strategies.recorder import Recorder
from strategies.results import publish
from strategies.roster import NO_NODE, Roster
from symphony_fl import __version__
from symphony_fl.build.asynchrony import last_round
from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe, recipe_from_json
from symphony_fl.edge.member import RunMember, read_member
from symphony_fl.edge.membership import FIRST_REPORT, ask_device, start_run
from symphony_fl.edge.stop_order import send_order
from symphony_fl.launch.progress import MARK, format_round
from symphony_fl.launch.run_directory import AGENTS, RECIPE, RESULT, lock_run
from symphony_fl.mesh.assignment import ASSIGNMENT
from symphony_fl.metrics.history import Event, History
from symphony_fl.storage.folders import write_json
from symphony_fl.storage.private import EdgeError
from symphony_fl.storage.versions import read_result
from symphony_fl.tracking.spool import KILLED
from symphony_fl.tracking.tracker import open_tracker

RUNTIME = "peers"
POLL_SECONDS = 1.0
LINGER_SECONDS = 120.0  # after the end, for a live peer that has not ended, such as a paused one
REPEAT_SECONDS = 30.0  # after which an unchanged line is shown again


class _OwnCollector(Collector):
    """A collector for one agent, which counts its traffic in both directions itself."""

    def _derive_bytes(self, round: int) -> None:
        totals = {"bytes/sent": 0.0, "bytes/received": 0.0}
        for kind in ("train", "evaluate"):
            metrics = self._history.metrics(kind, round, 0)
            totals["bytes/sent"] += metrics.get("direct_sent", 0.0)
            totals["bytes/received"] += sum(
                size for name, size in metrics.items() if name.startswith("direct/")
            )
        if totals != self._history.metrics("bytes", round, 0):
            self._history.add(Event("bytes", round, 0, totals))


def follow(folder: Path) -> None:
    """Enter or resume the run of a directory, record it to its end, and publish the result. Raises EdgeError."""
    member = read_member(folder)
    recipe = load_recipe(str(folder / RECIPE))
    if not (member.home / ASSIGNMENT).exists():
        print("loading and evaluating the model ...")
        if member.invitation:
            ask_device(member.device.folder, {"invitation": member.invitation, "recipe": member.recipe})
        else:
            start_run(recipe_from_json(member.recipe), folder, member.device.folder, is_member=True)
    first = (member.home / FIRST_REPORT).read_text()
    identity = json.loads(first)
    roster = Roster(1, ConfigRecord(), models=len(recipe.list_cohorts()))
    recipe = restore_cohort(recipe, member.home)
    roster.restore(
        [
            Member(
                0,
                NO_NODE,
                identity["did"],
                0,
                identity["base"],
                {},
                version=__version__,
                cohort=recipe.cohort,
            )
        ]
    )
    with lock_run(folder):
        write_json(folder / AGENTS, roster.summary())
        history = History(folder / "history.jsonl", write=True)
        tracker = open_tracker(recipe, member.name, folder)
        started = time.monotonic()
        recorder = Recorder(
            history,
            tracker,
            agents=1,
            rounds=0 if recipe.open_ended else recipe.rounds,
            evaluate_every=recipe.tasks.evaluate_every,
            skills=recipe.tasks.skills,
            has_answers=recipe.has_answers,
        )
        collector = _OwnCollector(recorder, tracker, last_round(recipe))
        try:
            collector.store_evaluations(0, {0: collector.read_final(first)[1]})
            progress = _collect(member, recipe, collector, history)
        except BaseException:
            tracker.finish(KILLED)
            raise
        previous = read_result(folder) if (folder / RESULT).exists() else {}
        outcome = _summarize(member, progress, previous)
        error = None
        started -= previous.get("seconds", 0.0)
        if progress.ended_by in ("failed", "revoked"):
            error = EdgeError(
                "; ".join([f"this device left the run: {progress.ended_by}", *progress.summary.warnings])
            )
        publish(RUNTIME, recipe, folder, roster, history, tracker, time.monotonic() - started, error, outcome)
    if error is not None:
        raise error


def _collect(member: RunMember, recipe: Recipe, collector: Collector, history: History) -> Progress:
    """Store reports and print progress until the agent has finished and no live peer needs its updates."""
    shown = ""
    shown_at = 0.0
    busy_at = time.monotonic()
    while True:
        time.sleep(POLL_SECONDS)
        request = RecordDict({CONFIG: ConfigRecord({"run": member.name, CONFIRMED: collector.confirmed[0]})})
        try:
            reply: Any = from_bytes(send_order(member.device.folder, SYNC, to_bytes(request).hex()))[CONFIG]
        except EdgeError:  # the supervisor reports this, and restarts the agent
            continue
        if PROGRESS not in reply:
            continue
        progress = Progress.model_validate_json(reply[PROGRESS])
        collector.store(0, reply[REPORTS])
        collector.close_rounds([0])
        line = describe_progress(recipe, member.device.number, progress, history)
        if line != shown or time.monotonic() - shown_at > REPEAT_SECONDS:
            shown = line
            shown_at = time.monotonic()
            print(line)
        if (FINAL not in reply and progress.phase != "failed") or progress.backlog:
            busy_at = time.monotonic()
            continue
        is_needed = FINAL in reply and any(peer.alive and not peer.agrees for peer in progress.peers.values())
        if time.monotonic() - busy_at > (LINGER_SECONDS if is_needed else 2 * POLL_SECONDS):
            if FINAL in reply:
                round, report = collector.read_final(reply[FINAL])
                collector.store_evaluations(max(round, 1, *history.rounds("evaluate")), {0: report})
            return progress


def describe_progress(recipe: Recipe, own: int, progress: Progress, history: History) -> str:
    """Return one line with the round and last scores of the member `own`, and every member's state."""
    round = max(history.rounds("train"), default=0)
    parts = [format_round(round, 0 if recipe.open_ended else recipe.rounds)]
    if (reward := history.metrics("train", round, 0).get("reward/local")) is not None:
        parts.append(f"reward {reward:.3f}")
    name, metric = (
        ("accuracy", "accuracy/mean") if recipe.has_answers else ("held-out reward", "reward/held_out")
    )
    if scores := history.mean("evaluate", metric):
        parts.append(f"{name} {scores[max(scores)]:.3f} (round {max(scores)})")
    members = dict.fromkeys(range(recipe.agents), "joining") | {
        own: "you, paused" if progress.phase == "paused" else "you"
    }
    for index, peer in progress.peers.items():
        if peer.agrees:
            members[index] = "done"
        elif peer.alive:
            members[index] = f"round {peer.round}"
        elif peer.revoked:
            members[index] = "revoked"
        elif peer.contact_seconds is None:
            members[index] = "connecting"
        else:
            members[index] = "absent"
    return (
        f"{', '.join(parts)}; members {', '.join(f'{index} ({state})' for index, state in members.items())}"
    )


def _summarize(member: RunMember, progress: Progress, previous: dict[str, Any]) -> dict[str, Any]:
    """Return the result's fields on the run's end and its members. Those that agreed in the `previous` one still do."""
    peers = {index: peer for index, peer in progress.peers.items() if not peer.revoked}
    unconfirmed = previous["missing_agents"] if previous.get("shared_state") == progress.state else peers
    missing = [index for index, peer in peers.items() if index in unconfirmed and not peer.agrees]
    return {
        "member": member.device.number,
        "member_rounds": progress.summary.model_dump(mode="json")["members"],
        "member_warnings": progress.summary.warnings,
        "ended_by": progress.ended_by,
        "missing_agents": missing,
        "shared_state": progress.state,
        "states_agree": len(missing) < len(peers),
        "dropped_reports": {"0": progress.dropped} if progress.dropped else {},
    }


class _Warnings(logging.Handler):
    """Print the recorder's and the tracker's warnings for the user."""

    def emit(self, record: logging.LogRecord) -> None:
        if (line := record.getMessage()).startswith(MARK) and (
            record.levelno >= logging.WARNING or "warning" in line
        ):
            print(line.removeprefix(MARK))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda signum, frame: sys.exit(128 + signum))
    for source in ("flwr", "symphony_fl"):
        logging.getLogger(source).addHandler(_Warnings())
    follow(Path(sys.argv[1]))
