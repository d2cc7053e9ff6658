"""Tracking: one parent run per recipe and seed, a child run per agent.

Metric names (the paper, section 6.4, in the field's words):

    accuracy/<skill>, accuracy/mean                 held-out accuracy, 0 to 1; mean over all skills of the run
    accuracy_skill/<skill>                          parent run: its mean over the agents
    accuracy/own                                    mean over the skills the agent trains on itself
    confidence/error                                how far the model's confidence in its answers is from the share of
                                                    right ones; confidence/{offset,slope}: the curve that corrects it
    accuracy/{unseen,harder}                        before the first and after the last round: mean over skills no agent
                                                    trains on (tasks.unseen), over harder tasks (tasks.harder);
                                                    accuracy_unseen/<skill>, accuracy_harder/<skill>,
                                                    accuracy_level/<difficulty> of each
    baseline/{commonest,linear}                     held-out accuracy of the commonest label and a linear classifier
    accuracy_field/<field>                          held-out score of each field of structured answers
    validation/{score,reward,loss,best_round,rows}  on the validation rows (`clients/agents/validation.py`)
    exported_round                                  without validation rows: present if the start scored higher
    completions/<statistic>, validation/<statistic> of greedy completions of rows: length, truncated, distinct,
                                                    constant, repetitive, copied (`learning/degeneration.py`);
                                                    with a vote also sure, right_if_sure
    sampled/{length,truncated}                      of the round's training completions of rows
    sampled/{turns,calls,ended_<limit>}             means over its episodes with tools; sampled/{failed_calls,
                                                    cut_results}: shares of the calls
    smoothness                                      cosine of the round's local update with the one before
                                                    (tracking.trace)
    accuracy/min                                    parent run: the lowest agent's mean (child runs: the skill "min")
    affinity/<skill>                                child runs: agent-task affinity, the agent's accuracy less the mean
                                                    over the agents evaluated in the round, -1 to 1
    affinity/mean_abs                               parent run: mean of |affinity| over agents and skills
    specialisation                                  0: equally good at everything, 1: good at one skill only;
                                                    parent run: mean over agents
    diversity                                       parent run: diversity of expertise, 0 (all agents have one profile)
                                                    to 1 (their skills are disjoint); noise adds to it, `capabilities`
                                                    says how much
    reward/local, reward/<skill>                    mean reward of the round's rollouts, any finite number
    reward_shared/<skill>                           the network's windowed, delayed, trimmed mean at this agent
    sampled/explored                                share of the groups that an exploring episode joined
    privacy/{epsilon,delta,withheld}                the run's spending so far; the round's steps beyond the budget
    audit/{canaries,recovered}                      the peers' planted rows, and agent 0's right guesses
    difficulty                                      mean over the round's attempts (agents with a memory)
    proposals/{valid,duplicate,difficulty}          of self-play: shares among the proposals, mean level
    proposals/distinct                              distinct tasks among the proposals
    memory/{episodes,tasks}                         attempts that the agent remembers, and the distinct tasks of them
    proposals/{effective,skills}                    distinct tasks over all, number of skills, both by entropy
    proposals/collapsed                             1 where either is below 0.6 of its maximum
    received/{tasks,own,told}                       tasks of the neighbours tried; mean success here, and as reported
    tasks_taken, tasks_refused/<reason>             of the neighbours' tasks (`clients/agents/task_sharing.py`)
    letters_refused/<error>                         task messages rejected for that named reason
    letter_bytes                                    bytes of the agent's own task message
    ledger_bytes                                    bytes of the agent's own ledger messages (`ledger`)
    bytes/sent, bytes/received                      len(bytes) of a round's envelopes and task messages (FedAvg: arrays)
    bytes/edge/<i>-<j>                              the same along one edge, from agent i to agent j
    bytes/superlink                                 bytes of envelopes, task messages and adapters in Flower's messages,
                                                    both directions; 0 where agents deliver them directly
    bytes/direct, direct/<i>                        bytes that came directly (exchange.transport=iroh), from agent i,
                                                    as the receiver reports; part of bytes/received
    delivered, fallback/<why>                       edges on which the round's update was accepted directly; edges on
                                                    which it went by the mailbox instead
    direct_sent                                     autonomous: bytes that the agent sent directly
    bytes/mailbox, mailbox/<i>                      autonomous: bytes that came through the server, from agent i
    carried/{flower,superlink}                      autonomous: the server's byte counts since the agent's last report
    bytes/flower                                    bytes of the whole Flower message contents, both directions
    drift                                           distance to the neighbours' values (where changes travel: to their
                                                    copy of this agent's) / distance moved since the start
    similarity                                      cosine between the agent's and its neighbours' movement
    merge_error                                     relative error of averaging LoRA's factors separately (`cross_term`)
    staleness                                       rounds between an update's sealing and its merging; without a round
                                                    barrier: the receiver's rounds meanwhile (`exchange/staleness.py`)
    own_round, clock                                without a round barrier: the agent's own round, also the step of its
                                                    reports (bytes: the network's); seconds of the run's clock
    version                                         centralized: step of the newest weights sent, or sampled with
    staleness                                       centralized: steps between the weights that sampled and the newest
    recomputed                                      largest difference of a recorded log-probability to the trainer's
    rollouts/refused, rollouts/missing              share of the received rollouts that were not used, of the step's
                                                    parts that are missing
    clip_fraction                                   share of tokens whose ratio was beyond the clip (or the cap)
    refused/<error>                                 envelopes rejected for that named reason
    merged, duplicates                              envelopes merged; envelopes already received (rules that forward)
    entries, density, envelope_bytes                parameters selected, their share; bytes of the agent's own envelope
    loss, kl, grad_norm, tokens                     of the round's learning
    zero_advantage                                  share of the groups whose samples all have the same reward
    skipped/{not_finite,logits,too_long}            steps skipped since a reward, loss or gradient is not finite,
                                                    or the logits are not; tasks beyond the model's context
    unanswered/{logits,too_long}                    held-out tasks without an answer, for the same reasons
    mismatch                                        mean |log-probability trained - sampled|: about 0, or the
                                                    adapter that generated is not the one that was trained
    seconds/{learn,generate,score,backward,optimizer,merge,letters,seal,evaluate}   seconds an agent spent
    resources/{threads,memory_budget,peak_memory}   of a simulated agent's process; memory in bytes
    accuracy_per_kilobyte, reward_per_kilobyte      gain since the start per kB sent
    routing/<router>, calibration/<name>            parent run, by `symphony routing`: share of held-out tasks solved by
                                                    the chosen agent; gap between confidence and outcomes
    impact/<domain>/<name>                          child runs, by `symphony feedback impact --track`: accuracy, and
                                                    agreement/<author>, before the run and after it
    model/<metric>                                  child runs: the logged model's held-out accuracy, loss and reward
    system/<metric>                                 parent run: CPU, memory and disk of the server's machine
    result/<metric>                                 parent run: the run's result in one number each (`RESULTS`)

A run does not wait for its tracking server. Records first go into a spool in the run's folder (`spool.py`). A
separate thread (`delivery.py`) delivers them in order to the store (`mlflow_store.py`). While the store is
unreachable, records stay in the spool; they are delivered when it is back, at the latest by
`symphony replay`. Deliveries are idempotent. Runs are looked up by their own key before they are created. Metrics carry
the time of measurement, and the store keeps the same value, step and time once. Setting tags, parameters,
files and status twice changes nothing.
"""

from __future__ import annotations

import hashlib
import json
import logging
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, Literal, get_origin

from symphony_fl.config.option import Options
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.environment import hide_password
from symphony_fl.storage.completions import Completion
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import ORIGIN, count_recorded_agents, locked, quote_path, safe_name
from symphony_fl.tracking.datasets import hash_task, list_datasets
from symphony_fl.tracking.delivery import SpoolDelivery
from symphony_fl.tracking.destination import is_inherited, resolve_destination
from symphony_fl.tracking.spool import KILLED, PARENT, Spool, endings, format_param, read_ending
from symphony_fl.tracking.system import measure_system

LOG = logging.getLogger("symphony_fl.tracking.tracker")
MAX_TAG = 5000  # of a tag
ROW_PARAMS = "tasks.rows."  # the prefix of the data's settings, which `tasks.rows` also holds as one text
TRAINING_VIEW = "?workflowType=machine_learning"  # otherwise MLflow opens on its view for LLM apps
METRIC_RECORDS = ("create", "resume", "tags", "metrics", "finish")  # all that an inherited store gets

BESIDE = ("name", "description", "seed", "tracking.", "limits.")
"""Keys of a recipe by which runs of the same experiment may differ."""

RESULTS = (
    "accuracy_before",
    "accuracy_after",
    "accuracy_min_agent",
    "loss_after",
    "bytes_sent_per_agent",
    "bytes_received_per_agent",
    "bytes_superlink_per_agent",
    "bytes_busiest_agent",
    "samples",
    "rounds",
    "seconds",
    "clock_seconds",
)
"""The result's values that the parent run logs as metrics, so that a comparison needs nothing else."""


class Tracker:
    """Writes one run. Every call is explicit about its MLflow run: no global active run is touched.

    Parameters
    ----------
    uri : of the store
    recipe, run, folder : the recipe, the run's name, and its directory, which holds the spool
    experiment : replaces the recipe's experiment
    metrics_only : log no files, models, traces or datasets, and no settings or tags that may hold the user's text
    """

    def __init__(
        self,
        uri: str,
        recipe: Recipe,
        run: str,
        folder: Path,
        experiment: str = "",
        *,
        metrics_only: bool = False,
    ) -> None:
        self.metrics_only = metrics_only
        self.uri = hide_password(uri)  # for results and messages
        self._run = run
        event_files(uri)  # rejects an unusable destination
        self._spool = Spool(folder)
        self._folder = folder
        self._children = count_recorded_agents(folder, recipe.agents) if recipe.tracking.agents else 0
        self._measured_round = 0
        measure_system(folder)  # starts the first interval of CPU use
        if self._spool.count:
            self._append({"do": "resume", "runs": self._list_run_names()})
            # MLflow's parameters are immutable, so a tag holds the current number of rounds.
            tags = {"rounds": str(recipe.rounds), "recipe.digest": recipe.digest}
            self._append({"do": "tags", "run": PARENT, "tags": tags})
        else:
            self._create(recipe, run, experiment or recipe.tracking.experiment)
        self._spool.state["uri"] = uri
        self._spool.save()
        self._deliverer = SpoolDelivery(self._spool, uri, folder)
        self._deliverer.ask()

    def agent(self, agent: int, round: int, metrics: Mapping[str, float], key: str = "") -> None:
        """Log an agent's metrics to its child run, if it has one.

        Calls with the same round and non-empty `key` are logged only once, also across restarts.
        """
        if agent < self._children:
            self._log_metrics(str(agent), round, metrics, key)

    def run(self, round: int, metrics: Mapping[str, float], key: str = "") -> None:
        """Log the network's metrics, and once per round the machine's, to the parent run, and start a delivery.

        `key` works as in `agent`.
        """
        self._log_metrics(PARENT, round, metrics, key)
        if round > self._measured_round:
            self._measured_round = round
            self._log_metrics(PARENT, round, measure_system(self._folder), "system")
        self._deliverer.ask()

    def sync(self) -> None:
        """Make the logged records survive a power cut, and start a delivery."""
        self._spool.sync()
        self._deliverer.ask()

    def tag_agent(self, agent: int, tags: Mapping[str, str]) -> None:
        """Tag an agent's child run with its identity, such as did:key and skills."""
        if agent < self._children:
            self._append({"do": "tags", "run": str(agent), "tags": dict(tags)})

    def artifact(self, path: Path, folder: str | None = None) -> None:
        """Log a file as an artifact of the parent run, in the artifact directory `folder`. It is read at delivery."""
        inside = path.is_relative_to(self._folder)
        name = str(path.relative_to(self._folder) if inside else path.resolve())
        self._append({"do": "artifact", "run": PARENT, "file": name, "folder": folder})

    def table(self, path: Path) -> None:
        """Log a JSON file with `columns` and `data` as the parent run's table, as `mlflow.log_table` does."""
        if self.metrics_only:
            return
        self.artifact(path)
        tables = json.dumps([{"path": path.name, "type": "table"}])
        self._append({"do": "tags", "run": PARENT, "tags": {"mlflow.loggedArtifacts": tables}})

    def traces(self, episodes: Sequence[Completion]) -> None:
        """Log the transcripts of episodes as traces of the parent run."""
        for episode in episodes:
            identity = {"key": secrets.token_hex(16), "at": _now()}
            self._append({"do": "trace", "run": PARENT, **identity, **episode._asdict()})

    def adapter(
        self,
        agent: int,
        folder: Path,
        round: int,
        about: Mapping[str, str],
        metrics: Mapping[str, float] | None = None,
    ) -> None:
        """Log an agent's adapter as a model of its child run.

        Parameters
        ----------
        folder : as plain peft loads it, inside the run's folder
        round : the adapter's last round
        about : its provenance: base model, recipe, skills
        metrics : its held-out scores
        """
        if agent < self._children:
            name = safe_name(f"{self._run}-agent-{agent}-round-{round}").replace(
                ".", "-"
            )  # MLflow admits no dots
            entry = {"do": "model", "run": str(agent), "folder": str(folder.relative_to(self._folder))}
            entry |= {"name": name}
            self._append(
                entry | {"step": round, "tags": dict(about), "metrics": dict(metrics or {}), "at": _now()}
            )

    def result(self, result: Mapping[str, Any]) -> None:
        """Log the run's result as metrics of the parent run, and its runtime as a tag."""
        names = (*RESULTS, "reward_before", "reward_after")  # the last two only with reward functions
        values = {f"result/{name}": float(result[name]) for name in names if result.get(name) is not None}
        self._log_metrics(PARENT, int(result["rounds"]), values)
        self._append({"do": "tags", "run": PARENT, "tags": {"runtime": result["runtime"]}})

    def finish(self, status: str, at: int | None = None) -> None:
        """End the parent and child runs, wait for the last delivery, and warn if records remain queued.

        `status` is FINISHED, FAILED or KILLED, which shortens the wait. `at` is the end in milliseconds; default: now.
        """
        for entry in endings(self._list_run_names(), status, at or _now()):
            self._append(entry)
        self._deliverer.close(patient=status != KILLED)
        if self.pending:
            LOG.warning(
                "symphony: %d tracking records are queued in %s; when %s is available again, run: symphony replay %s",
                self.pending,
                self._spool.path,
                self.uri,
                quote_path(self._folder),
            )
        self._spool.close()

    @property
    def parent(self) -> str:
        """MLflow's id of the parent run, waited for up to a minute; empty as long as the store has not been reached."""
        if not self._spool.state.get("runs"):
            self.settle()
        return str(self._spool.state.get("runs", {}).get(PARENT, ""))

    @property
    def link(self) -> str:
        """The parent run in MLflow's page, from the `#` of its address on; empty until the store has been reached."""
        parent = self.parent
        experiment = self._spool.state.get("experiment", "")
        return f"#/experiments/{experiment}/runs/{parent}{TRAINING_VIEW}" if parent and experiment else ""

    @property
    def pending(self) -> int:
        """The number of records that the store does not have yet."""
        return self._spool.pending

    def settle(self) -> None:
        """Wait up to a minute for the store to have every record. An unreachable store is not waited for."""
        self._deliverer.settle()

    def _append(self, entry: dict[str, Any]) -> None:
        """Queue a record, unless the store must not get its kind."""
        if not self.metrics_only or entry["do"] in METRIC_RECORDS:
            self._spool.append(entry)

    def _list_run_names(self) -> list[str]:
        """Return the names of the MLflow runs in records: each tracked agent's id, then `PARENT`."""
        return [*map(str, range(self._children)), PARENT]

    def _log_metrics(self, run: str, round: int, metrics: Mapping[str, float], key: str = "") -> None:
        """Queue a run's metrics at the step `round`, unless a non-empty `key` was already logged for both."""
        entry = {"do": "metrics", "run": run, "step": round, "at": _now(), "values": dict(metrics)}
        if not key:
            self._append(entry)
        elif (run, round, key) not in self._logged_keys:
            self._append(entry | {"once": key})
            self._logged_keys.add((run, round, key))

    @cached_property
    def _logged_keys(self) -> set[tuple[str, int, str]]:
        """The (run, round, key) of all metrics that were logged with a key, including those before a restart."""
        with self._spool.path.open("rb") as file:
            return {
                (entry["run"], entry["step"], entry["once"])
                for entry in map(json.loads, file)
                if "once" in entry
            }

    def _create(self, recipe: Recipe, run: str, experiment: str) -> None:
        """Queue the one record that creates the parent and child runs, with the recipe's parameters, data and tags."""
        key = secrets.token_hex(8)
        at = _now()
        settings = flat_items(recipe.model_dump())
        for rows in recipe.tasks.rows:
            prefix = ROW_PARAMS + (f"{rows.name}." if len(recipe.tasks.rows) > 1 else "")
            settings |= flat_items(rows.model_dump(), prefix)
        origin = _read_origin_tags(self._folder)
        description = {"mlflow.note.content": recipe.description}
        if self.metrics_only:
            settings = _withhold_text(settings, recipe)
            origin.pop("mlflow.source.name", None)  # the command
            description = {
                "mlflow.note.content": "Metrics only, because tracking.uri does not name this store."
            }
        params = {name: format_param(value) for name, value in settings.items()}
        # One entry, and so one line: a kill leaves all of it or nothing.
        entry = {
            "do": "create",
            "experiment": experiment,
            "at": at,
            "key": key,
            "params": params,
            "datasets": [] if self.metrics_only else [dataset._asdict() for dataset in list_datasets(recipe)],
        }
        tags = run_tags(recipe) | {"task": hash_task(recipe)} | origin
        runs = {PARENT: tags | {"mlflow.runName": run, "kind": "run"} | description}
        for agent in range(self._children):
            runs[str(agent)] = tags | {
                "mlflow.runName": f"agent-{agent}",
                "agent": str(agent),
                "kind": "agent",
            }
        self._append(entry | {"runs": runs})


def open_tracker(recipe: Recipe, run: str, folder: Path) -> Tracker:
    """Start or resume tracking the run in `folder`, in the store and experiment that `resolve_destination` selects."""
    uri, experiment = resolve_destination(recipe.tracking.uri, recipe.tracking.experiment, folder)
    return Tracker(uri, recipe, run, folder, experiment, metrics_only=is_inherited(uri, recipe.tracking.uri))


@contextmanager
def ended_run(recipe: Recipe, folder: Path) -> Iterator[Tracker]:
    """Lock the finished run in `folder`, yield its tracker to log later analyses, and restore its status and end time.

    Raises
    ------
    RecipeError
        The run is in progress.
    """
    busy = RecipeError(f"{folder}: another process is using this directory")
    with locked(folder / "run.lock", 1.0, busy):
        ending = read_ending(folder) or {}
        tracker = open_tracker(recipe, folder.name, folder)
        try:
            yield tracker
        finally:
            tracker.finish(ending.get("status", "FINISHED"), ending.get("at"))


def run_tags(recipe: Recipe) -> dict[str, str]:
    """Return the tags for finding and comparing runs. Child runs have them too."""
    return {
        "recipe": recipe.name,
        "recipe.digest": recipe.digest,
        "paradigm": recipe.strategy.name,
        "strategy": recipe.strategy.name,
        "agents": str(recipe.agents),
        "model": recipe.base_models,
        "topology": recipe.topology.name,
        "rule": recipe.exchange.rule.name,
        "selection": recipe.exchange.selection.name,
        "density": str(recipe.density),
        "coding": recipe.exchange.codec.name,
        "seed": str(recipe.seed),
    }


def _read_origin_tags(folder: Path) -> dict[str, str]:
    """Return commit, machine, command and user under MLflow's tag names; none under plain `flwr run`."""
    file = folder / ORIGIN
    if not file.is_file():
        return {}
    origin = json.loads(file.read_text(encoding="utf-8"))
    return {
        "commit": origin["commit"],
        "machine": origin["machine"],
        "mlflow.source.name": origin["command"][:MAX_TAG],
        "mlflow.source.type": "LOCAL",
        "mlflow.source.git.commit": origin["commit"].split()[0],
        "mlflow.user": origin["user"],
    }


def _withhold_text(settings: Mapping[str, Any], recipe: Recipe) -> dict[str, Any]:
    """Replace the settings that may hold free text by one digest, with which comparisons still tell runs apart."""
    plain = set(_list_plain_keys(recipe))
    texts = {key: value for key, value in settings.items() if key not in plain and not key.startswith(BESIDE)}
    digest = hashlib.sha256(json.dumps(texts, sort_keys=True, default=str).encode()).hexdigest()[:16]
    return {key: value for key, value in settings.items() if key in plain} | {"text.digest": digest}


def _list_plain_keys(options: Options, prefix: str = "") -> Iterator[str]:
    """Yield the dotted keys of the numbers, the choices from fixed lists, and the names of components."""
    for name, field in type(options).model_fields.items():
        value = getattr(options, name)
        if isinstance(value, Options):
            yield from _list_plain_keys(value, f"{prefix}{name}.")
        elif isinstance(value, int | float) or get_origin(field.annotation) is Literal or name == "name":
            yield prefix + name


def flat_items(values: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested mappings to dotted keys, as MLflow's parameters require."""
    flat: dict[str, Any] = {}
    for key, value in values.items():
        if isinstance(value, Mapping):
            flat |= flat_items(value, f"{prefix}{key}.")
        else:
            flat[prefix + key] = value
    return flat


def _now() -> int:
    """Return the time in milliseconds, MLflow's unit."""
    return int(time.time() * 1000)
