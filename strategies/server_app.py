"""The ServerApp: gather the agents of a recipe, run the strategy's rounds, write the results."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from logging import INFO, WARNING
from pathlib import Path
from typing import Any

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, MessageType, RecordDict
from flwr.common import log
from flwr.serverapp import Grid, ServerApp

from clients.flower_patches.portable import get_retry_invoker
from clients.flower_patches.tls_retry import patient
from clients.protocol.messages import ARRAYS, CONFIG, NEWEST, ROUND, pack_greeting
from strategies.autonomous import Autonomous, restore_roster
from strategies.build import build_strategy
from strategies.common_start import agree_on_start
from strategies.early_stopping import EarlyStopping, RunStopped, describe_divergence_fix
from strategies.grids.multiplex import MultiplexGrid
from strategies.grids.per_message import PerMessageGrid
from strategies.grids.progress import ProgressGrid, hide_steps, tell
from strategies.grids.retry import RetryGrid
from strategies.recorder import Recorder
from strategies.results import log_summary, publish
from strategies.roster import Roster
from strategies.run_config import resolve_recipe
from symphony_fl.build.asynchrony import last_round
from symphony_fl.build.centralized import TRAINER, is_centralized
from symphony_fl.build.tolerances import derive_mismatch_limit
from symphony_fl.config.options import Recipe
from symphony_fl.launch.progress import FIGURES_STAGE, Step
from symphony_fl.launch.reachability import record_contact
from symphony_fl.launch.run_directory import (
    AGENTS,
    RECIPE,
    adopt_stored_recipe,
    check_resumable,
    check_tracking,
    create_run,
    lock_run,
    read_run_name,
    reopen_run,
)
from symphony_fl.launch.runtime import FLOWER
from symphony_fl.launch.watchdog import die_with_launcher
from symphony_fl.metrics.history import History
from symphony_fl.storage.folders import (
    EVALUATIONS,
    closed_run_folder,
    keep_private,
    run_folder,
    write_json,
)
from symphony_fl.tracking.spool import KILLED
from symphony_fl.tracking.tracker import Tracker, open_tracker

ADAPTER_QUERY = "query.adapter"

app = ServerApp()


@dataclass(frozen=True)
class Run:
    """One run: its recipe, name, directory and runtime (`launch/runtime.py`)."""

    recipe: Recipe
    name: str
    folder: Path
    runtime: str = FLOWER

    def build_config(self) -> ConfigRecord:
        """Return the record that identifies the run in messages."""
        return ConfigRecord({"run": self.name, "digest": self.recipe.digest})


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Run a recipe; the entry point of `flwr run`."""
    keep_private()
    config = context.run_config
    has_launcher = config.get("progress-events", False)
    if not has_launcher:
        hide_steps()
    invoker = get_retry_invoker(grid)
    recipe = resolve_recipe(config, grid, on_devices=invoker is not None)
    folder = run_folder(str(config.get("run-dir", "")), context.run_id)
    closed_run_folder(folder)
    die_with_launcher()
    run = Run(adopt_stored_recipe(recipe, folder), read_run_name(folder), folder)
    with claimed(run):
        if invoker is not None:  # devices; the grid of a simulation has neither connections nor uploads
            patient(invoker)
            watched = ProgressGrid(PerMessageGrid(grid), 0 if recipe.open_ended else recipe.rounds)
            with record_contact(folder, grid.get_node_ids):
                run_rounds(RetryGrid(watched, most=recipe.limits.round_timeout), run)
        else:
            run_rounds(one_node_each(grid, recipe, folder), run)
    if not has_launcher:
        log_summary(folder)


def one_node_each(grid: Grid, recipe: Recipe, folder: Path | None = None) -> Grid:
    """Wrap a local grid so that every agent has its own node id, and the run in `folder` shows its progress."""
    if recipe.agents_per_node > 1:
        grid = MultiplexGrid(grid, recipe.agents_per_node)
    return ProgressGrid(grid, recipe.rounds, folder)


def run_rounds(grid: Grid, run: Run) -> None:
    """Gather the agents, run or resume all rounds, and publish the result. The caller holds the run's lock.

    A failure is published and re-raised. An interruption publishes nothing, so that the run can be resumed.
    """
    recipe = run.recipe
    folder = run.folder
    log(INFO, "symphony: recipe %s (digest %s), folder %s", recipe.name, recipe.digest, folder)
    greeting = pack_greeting(run.name, recipe)
    roster = Roster(recipe.agents, greeting, last_round(recipe), recipe.capacity, len(recipe.list_cohorts()))
    started = time.monotonic()
    resuming = (folder / AGENTS).exists()
    if resuming:  # before anything is written, so that a rejected resume leaves the run unchanged
        _gather_agents(grid, run, roster)
    history = History(folder / "history.jsonl", write=True)
    tracker = open_tracker(recipe, run.name, folder)
    started -= reopen_run(recipe, folder)
    shutil.rmtree(folder / EVALUATIONS, ignore_errors=True)  # reward code may have changed since a kill
    try:
        if not resuming:
            _gather_agents(grid, run, roster)
        outcome = _run_strategy(grid, run, roster, history, tracker)
    except BaseException as error:
        if _is_interruption(error):  # no result is written, and the run can be resumed
            tracker.finish(KILLED)
            raise
        publish(run.runtime, recipe, folder, roster, history, tracker, time.monotonic() - started, error)
        raise
    finally:
        shutil.rmtree(folder / EVALUATIONS, ignore_errors=True)
    publish(
        run.runtime, recipe, folder, roster, history, tracker, time.monotonic() - started, outcome=outcome
    )


def _is_interruption(error: BaseException) -> bool:
    """Return whether the run was stopped from outside. Flower turns SIGTERM and SIGINT into exit status 0."""
    return isinstance(error, KeyboardInterrupt) or (isinstance(error, SystemExit) and not error.code)


def _gather_agents(grid: Grid, run: Run, roster: Roster) -> None:
    """Wait for the agents' handshakes, and give them one initial adapter. Raises RosterError.

    A launched autonomous run instead restores its roster and waits for just one agent.
    """
    recipe = run.recipe
    if recipe.autonomous and restore_roster(roster, run.folder):
        roster.gather(grid, recipe.limits.wait_for_nodes, least=1)
        return
    roster.gather(grid, recipe.limits.wait_for_nodes, recipe.async_gossip.start_with)
    agree_on_start(grid, roster, recipe, run.build_config())


def _run_strategy(grid: Grid, run: Run, roster: Roster, history: History, tracker: Tracker) -> dict[str, Any]:
    """Record the agents' identities, run the strategy to its end, and return its additional result fields."""
    recipe = run.recipe
    config = run.build_config()
    write_json(run.folder / AGENTS, roster.summary())
    for member in roster.members():
        model = recipe.select_cohort(member.cohort).model.name
        tracker.tag_agent(member.agent, {"did": member.did, "base": member.base, "model": model})
    rounds = 0 if recipe.open_ended else recipe.rounds
    recorder = Recorder(
        history,
        tracker,
        agents=recipe.agents,
        rounds=rounds,
        evaluate_every=recipe.tasks.evaluate_every,
        skills=recipe.tasks.skills if recipe.has_scores else (),
        direct=recipe.exchange.transport != "superlink",
        places=recipe.capacity,
        mismatch_limit=max(map(derive_mismatch_limit, recipe.list_cohorts())),
        stopping=EarlyStopping(
            history,
            rounds,
            recipe.tasks.patience,
            recipe.limits.minutes,
            divergence_fix=describe_divergence_fix(recipe),
        ),
        has_answers=recipe.has_answers,
    )
    if not recipe.autonomous:
        _drive_rounds(grid, run, roster, recorder)
        return {}
    strategy = Autonomous(recipe, run.folder, config, roster, recorder, tracker)
    if not strategy.launched:
        replies = _request_first_evaluations(grid, roster, config, recipe)
        reports = {
            agent: report
            for agent, reply in replies
            if (report := recorder.read("evaluate", 0, agent, reply))
        }
        if not reports:
            raise NoEvaluationError(
                f"every evaluation before round 1 failed; {recorder.first_failure or 'no reply'}"
            )
        strategy.begin(reports)
    return strategy.follow(grid)


def _drive_rounds(grid: Grid, run: Run, roster: Roster, recorder: Recorder) -> None:
    """Evaluate the initial adapters if needed, then run the remaining rounds of a server-driven strategy.

    Raises NoRoundError if no agent finishes the last round, and NoEvaluationError if all initial or all later
    evaluations fail.
    """
    recipe = run.recipe
    config = run.build_config()
    history = recorder.history
    finished = _count_finished_rounds(recipe, roster, history)
    if finished:
        log(INFO, "symphony: resuming after round %d", finished)
        tell(Step(FIGURES_STAGE, round=finished, rounds=recipe.rounds))
    elif _lacks_first_evaluation(roster, history) or _lacks_first_scores(recipe, history):
        _evaluate_start(grid, roster, recorder, config, recipe)
        if recorder.first_failure and not history.rounds("evaluate"):
            raise NoEvaluationError(f"every evaluation before round 1 failed; {recorder.first_failure}")
    if not recipe.rounds:
        return
    rounds = recorder.stopping.last_round
    if finished >= rounds and rounds in history.rounds("evaluate"):
        ended = (
            f"all {rounds} rounds are already done"
            if rounds == recipe.rounds
            else "the run stopped on a plateau"
        )
        log(INFO, "symphony: %s; resume with rounds=N to add more", ended)
        return
    # A run stopped between its last training and its last evaluation repeats that round. Agents that have
    # finished it reply from their stored state without training again.
    finished = min(finished, rounds - 1)
    strategy = build_strategy(recipe, roster, recorder, finished)
    with suppress(RunStopped):
        strategy.start(
            grid=grid,
            initial_arrays=_fetch_initial_arrays(grid, roster, recipe, config),
            num_rounds=rounds - finished,
            timeout=recipe.limits.round_timeout,
            train_config=config,
            evaluate_config=config,
        )
    last = 1 if recipe.asynchronous else recorder.stopping.last_round
    reason = recorder.first_failure or "no reply"
    if max(history.rounds("train"), default=0) < last:
        raise NoRoundError(f"no agent finished round {last}; the first failure: {reason}")
    evaluated = max(history.rounds("evaluate"), default=0)
    if not evaluated:
        raise NoEvaluationError(f"every evaluation after training failed; the first failure: {reason}")
    if evaluated < last:
        log(WARNING, "symphony: warning: the last evaluation failed; accuracy is that of round %d", evaluated)


class NoEvaluationError(RuntimeError):
    """A run whose evaluations all failed or were rejected."""


class NoRoundError(RuntimeError):
    """A run whose last round no agent finished; the message says why the first one failed."""


def _count_finished_rounds(recipe: Recipe, roster: Roster, history: History) -> int:
    """Return the number of rounds that the network has finished.

    With a round barrier, that is the slowest agent's round, but at least the round before the newest recorded
    one, because absent agents missed those. A round whose recording was cut short does not count: agents repeat
    their stored reports. Without a barrier it is the mean of the recorded rounds. In a
    centralized run it is the trainer's step.
    """
    if is_centralized(recipe):
        return _omit_unrecorded(roster.members()[TRAINER].round, history)
    if not recipe.asynchronous:
        recorded = max(history.rounds("train"), default=0)
        slowest = min(member.round for member in roster.members())
        return max(_omit_unrecorded(slowest, history), recorded - 1)
    return sum(map(len, history.own_rounds().values())) // recipe.agents


def _omit_unrecorded(round: int, history: History) -> int:
    """Return `round`, or the one before if its recording was cut short."""
    last = max(history.rounds("server"), default=round)
    return last if last == round - 1 else round


def _lacks_first_evaluation(roster: Roster, history: History) -> bool:
    """Return whether round 0 is unrecorded, or incomplete while the agents still hold their initial adapters."""
    if 0 not in history.rounds("evaluate"):
        return True
    return not history.rounds("server") and not any(member.round for member in roster.members())


def _lacks_first_scores(recipe: Recipe, history: History) -> bool:
    """Return whether a run that had no rounds, and so no scores, is about to train."""
    is_unscored = recipe.has_scores and not history.mean("evaluate", "accuracy/mean")
    return is_unscored and not history.rounds("train")


def _evaluate_start(
    grid: Grid, roster: Roster, recorder: Recorder, config: ConfigRecord, recipe: Recipe
) -> None:
    """Record every training agent's initial held-out accuracy as round 0."""
    for agent, reply in _request_first_evaluations(grid, roster, config, recipe):
        recorder.report("evaluate", 0, agent, reply)
    recorder.round_finished(0)


def _request_first_evaluations(
    grid: Grid, roster: Roster, config: ConfigRecord, recipe: Recipe
) -> Iterator[tuple[int, Message]]:
    """Request the evaluations of round 0, and yield (agent, reply). Rollout workers are not asked."""
    config = ConfigRecord({**config, ROUND: 0, NEWEST: 0, **roster.introduction()})
    messages = [
        Message(RecordDict({CONFIG: config}), member.node, MessageType.EVALUATE)
        for member in roster.present()
        if member.agent == TRAINER or not is_centralized(recipe)
    ]
    for reply in grid.send_and_receive(messages, timeout=recipe.limits.round_timeout):
        agent = roster.agent_of(reply.metadata.src_node_id)
        if agent is not None:
            yield agent, reply


def _fetch_initial_arrays(grid: Grid, roster: Roster, recipe: Recipe, config: ConfigRecord) -> ArrayRecord:
    """Fetch FedAvg's first global adapter from one agent, since all have the same. Other strategies need none."""
    if recipe.strategy.name != "fedavg":
        return ArrayRecord()
    first = roster.members()[0]
    message = Message(RecordDict({CONFIG: config}), first.node, ADAPTER_QUERY)
    reply = next(iter(grid.send_and_receive([message], timeout=recipe.limits.round_timeout)), None)
    if reply is None:
        raise RuntimeError(f"agent {first.agent} did not send its adapter within limits.round_timeout")
    if reply.has_error():
        raise RuntimeError(f"agent {first.agent} could not send its adapter: {reply.error.reason}")
    return reply.content.array_records[ARRAYS]


@contextmanager
def claimed(run: Run) -> Iterator[None]:
    """Lock the run directory for the block, and store the recipe there or check that it resumes the stored run.

    Raises
    ------
    RecipeError
        The folder holds a run of another recipe, or another process works in it.
    """
    with lock_run(run.folder):
        if (run.folder / RECIPE).exists():
            check_resumable(run.recipe, run.folder)
        else:  # plain `flwr run`
            check_tracking(run.recipe)
            create_run(run.recipe, run.folder)
        yield
