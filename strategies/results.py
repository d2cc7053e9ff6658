"""Writing and publishing a run's result, plots and capabilities."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping
from logging import INFO, WARNING
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
from flwr.common import log

from strategies.grids.progress import tell
from strategies.roster import Roster
from symphony_fl.build.centralized import TRAINER, is_centralized
from symphony_fl.build.components import count_partitions
from symphony_fl.config.learning import EpisodicOptions, SelfPlayOptions, SharedRewardOptions
from symphony_fl.config.options import Recipe
from symphony_fl.launch.progress import Step
from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.datasets.sources import list_sample_skills
from symphony_fl.metrics.capabilities import by_did, capability_vectors, network_figures, skill_scores
from symphony_fl.metrics.cohorts import summarize_cohorts
from symphony_fl.metrics.history import History
from symphony_fl.metrics.privacy import summarize_privacy
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.metrics.validation import read_validation
from symphony_fl.storage.best_adapter import EXPORTED_ROUND
from symphony_fl.storage.completions import Completion, read_completions
from symphony_fl.storage.folders import count_recorded_agents, home_folder, quote_path, write_json
from symphony_fl.storage.versions import add_version, read_result
from symphony_fl.tracking.datasets import hash_task
from symphony_fl.tracking.tracker import Tracker

MODEL_METRICS = ("accuracy/", "accuracy_field/", "loss/held_out", "reward/held_out")
_START_METRICS = {
    "likeliest_before": "likeliest/accuracy",
    "likeliest_rows": "likeliest/rows",
    "baseline_commonest": "baseline/commonest",
    "baseline_linear": "baseline/linear",
    "sample_before": "completions/sample",
    "truncated_before": "completions/truncated",
}
BEST_ROUND = "validation/best_round"


def publish(
    runtime: str,
    recipe: Recipe,
    folder: Path,
    roster: Roster,
    history: History,
    tracker: Tracker,
    seconds: float,
    error: BaseException | None = None,
    outcome: Mapping[str, Any] | None = None,
) -> None:
    """Write `result.json` and the capabilities, log them to MLflow with the plots and adapters, and end tracking.

    `runtime` is the runtime that finished the run, `seconds` the time since this server started, `error` the
    cause of a failure, and `outcome` the strategy's additional fields.
    """
    tell(Step("results"))
    history.close()
    status = "failed" if error is not None else "completed"
    result: dict[str, Any] = {
        "recipe": recipe.name,
        "seed": recipe.seed,
        "status": status,
        **history.summary(count_recorded_agents(folder, recipe.agents)),
        **_summarize_rollouts(recipe, history),
        **_compute_honest_accuracy(recipe, history),
        **_summarize_learning(recipe, history),
        **_summarize_rows(recipe, history),
        **_count_missed_rounds(recipe, history),
        **summarize_privacy(history),
        **summarize_cohorts(history, _group_by_model(recipe, roster)),
        **(outcome or {}),
        "samples": _count_samples(recipe, history),
        "parts": parts(recipe, history),
        "seconds": round(seconds, 3),
        "runtime": runtime,
        "agents": recipe.agents,
        "strategy": recipe.strategy.name,
        "model": recipe.base_models,
        "task": hash_task(recipe),
        "recipe_digest": recipe.digest,
        "run": folder.name,
        "folder": str(folder),
        "mlflow_run": tracker.parent,
        "mlflow_uri": tracker.uri,
        "mlflow_link": tracker.link,
    }
    if samples := list_sample_skills(recipe.tasks.skills, [*recipe.tasks.sources, *recipe.tasks.tests]):
        result["sample_skills"] = samples
    if tracker.metrics_only:
        result["mlflow_metrics_only"] = True
    if error is not None:
        result["error"] = str(error)
    if warnings := describe_regressions(result):
        result["warnings"] = warnings
    tracker.result(result)
    tracker.artifact(write_json(folder / "result.json", add_version(result, "result.json")))
    tracker.artifact(folder / "recipe.json")
    if completions := read_completions(home_folder(folder, 0)):  # on devices, they stay there
        table = {"columns": Completion._fields, "data": completions}
        tracker.table(write_json(folder / "completions.json", table))
        if any(rows.has_tools for rows in recipe.tasks.rows):
            tracker.traces([row for row in completions if (row.round, row.split) == completions[-1][:2]])
    if history.rounds("evaluate"):
        if recipe.tracking.plots and recipe.has_scores:
            from symphony_fl.reports.plots import plot_run  # loads matplotlib

            for picture in plot_run(history, folder / "plots", recipe):
                for file in (picture, picture.with_suffix(".svg")):
                    tracker.artifact(file, "plots")
            _publish_partitions(recipe, folder, tracker)
        _publish_capabilities(recipe, folder, roster, history, tracker)
    _publish_adapters(recipe, folder, roster, history, tracker)
    tracker.finish("FINISHED" if status == "completed" else "FAILED")


def log_summary(folder: Path) -> None:
    """Log a finished run's summary, and the command that uses its adapters."""
    from symphony_fl.reports.tables import summary_table  # loads Jinja

    for line in summary_table(read_result(folder)).splitlines():
        log(INFO, "%s", line)
    if home_folder(folder, 0).is_dir():
        log(INFO, "symphony: try the model with: symphony chat --run %s", quote_path(folder))
    else:
        log(INFO, "symphony: each node holds its adapter; try it there with: symphony chat --device DIR")


def _group_by_model(recipe: Recipe, roster: Roster) -> dict[str, list[int]]:
    """Return the agents of each base model; empty for a run with one."""
    agents: dict[str, list[int]] = {}
    for member in roster.members() if recipe.cohorts.models else ():
        agents.setdefault(recipe.select_cohort(member.cohort).model.name, []).append(member.agent)
    return agents


def _count_missed_rounds(recipe: Recipe, history: History) -> dict[str, Any]:
    """Return `missed_rounds` by agent, if all should train in every round and some did not."""
    if recipe.asynchronous or recipe.autonomous or is_centralized(recipe):
        return {}
    last = max(history.rounds("train"), default=0)
    trained = Counter(event.agent for event in history.events("train"))
    missed = {str(agent): last - trained[agent] for agent in range(recipe.agents) if trained[agent] < last}
    return {"missed_rounds": missed} if missed else {}


def _count_samples(recipe: Recipe, history: History) -> int:
    """Return the run's nominal total of completions and supervised rows, from the recipe and the rounds trained."""
    learner = recipe.learner
    per_step = learner.prompts * learner.samples + getattr(learner, "supervised", 0)
    if recipe.privacy.epsilon:  # either targets or groups
        per_step = getattr(learner, "supervised", 0) or per_step
    if is_centralized(recipe):
        return len(history.rounds("train")) * per_step
    return sum(1 for _ in history.events("train")) * learner.steps * per_step


def _summarize_learning(recipe: Recipe, history: History) -> dict[str, Any]:
    """Return the result's items about validation, early stopping, forgetting, KL, fields and completions."""
    summary: dict[str, Any] = {} if recipe.has_answers else {"has_answers": False}
    if not recipe.has_scores:
        summary["has_scores"] = False
    if history.mean("evaluate", "completions/own_requests"):
        summary["scope"] = "the model's own requests; --test names real ones"
    trained = max(history.rounds("train"), default=0)
    if (stop := history.get("stop", trained, 0)) is not None and trained < recipe.rounds:
        summary["stopped_by"] = next(
            (one for one in ("plateau", "divergence") if one in stop.metrics), "time"
        )
    final = [
        event.metrics for event in history.events("evaluate", max(history.rounds("evaluate"), default=0))
    ]
    if best := {int(metrics[BEST_ROUND]) for metrics in final if BEST_ROUND in metrics}:
        summary["best_rounds"] = sorted(best)
    if earlier_exports := _find_earlier_exports(history):
        summary["exported_rounds"] = {str(agent): round for agent, round in earlier_exports.items()}
    if losses := [metrics["loss/held_out"] for metrics in final if "loss/held_out" in metrics]:
        summary["loss_after"] = fmean(losses)
    for key, name in _START_METRICS.items():
        if (value := history.mean("evaluate", name, 0).get(0)) is not None:
            summary[key] = value
    if earlier := history.mean("evaluate", "earlier/score"):
        last = max(history.rounds("evaluate"))
        summary |= {"earlier_before": earlier.get(0), "earlier_after": earlier.get(last)}
    if history.mean("evaluate", "earlier/unavailable"):
        summary["earlier_unavailable"] = True
    if recipe.learner.kl and (kl := history.mean("train", "kl")):
        summary["kl"] = kl[max(kl)]
    if best and (validation := read_validation(history, max(best))):
        summary["validation"] = {
            name: validation[name] for name in ("score", "reward", "loss") if name in validation
        }
    for key, prefix in (("fields", "accuracy_field/"), ("completions", "completions/")):
        for name in dict.fromkeys(name for metrics in final for name in metrics if name.startswith(prefix)):
            mean = fmean(metrics[name] for metrics in final if name in metrics)
            summary.setdefault(key, {})[name.removeprefix(prefix)] = mean
    for name in summary.get("fields", ()):
        if (start := history.mean("evaluate", f"accuracy_field/{name}", 0).get(0)) is not None:
            summary.setdefault("fields_before", {})[name] = start
    return summary


def _find_earlier_exports(history: History) -> dict[int, int]:
    """Return the round of the exported adapter for each agent whose last adapter scored lower than that one."""
    final = history.events("evaluate", max(history.rounds("evaluate"), default=0))
    return {one.agent: int(one.metrics[EXPORTED_ROUND]) for one in final if EXPORTED_ROUND in one.metrics}


def _summarize_rows(recipe: Recipe, history: History) -> dict[str, Any]:
    """Return the share of the agents that solved each test row, and a digest of the settings that select the rows.

    Empty unless the final accuracy is the mean of these shares.
    """
    final = list(history.events("evaluate", max(history.rounds("evaluate"), default=0)))
    if len({len(event.solved) for event in final}) != 1 or not final[0].solved:
        return {}
    solved_R = np.mean([list(map(int, event.solved)) for event in final], axis=0)
    if not np.isclose(solved_R.mean(), fmean(event.metrics["accuracy/mean"] for event in final)):
        return {}  # partial credit, or skills with unequal numbers of rows
    row_keys = {"source", "files", "split", "config", "test", "test_split"}
    if not all(rows.test for rows in recipe.tasks.rows):
        row_keys |= {"prompt", "template"}  # the hash of a prompt decides whether it is held out
    settings = recipe.tasks.model_dump_json(
        include=dict.fromkeys(("skills", "held_out", "held_out_seed", "sources", "tests"), True)
        | {"rows": {"__all__": row_keys}}
    )
    return {"test_rows": hashlib.sha256(settings.encode()).hexdigest()[:16], "solved_rows": solved_R.tolist()}


def _compute_honest_accuracy(recipe: Recipe, history: History) -> dict[str, float]:
    """Return the honest agents' accuracy on the skills that they train, if the run has Byzantine agents."""
    honest = [agent for agent in range(recipe.agents) if agent not in recipe.adversary.agents]
    evaluated = history.rounds("evaluate")
    if not recipe.adversary.agents or not evaluated or not recipe.has_scores:
        return {}
    skills = {skill for agent in honest for skill in recipe.skills_of(agent)}
    accuracies = [
        event.metrics[f"accuracy/{skill}"]
        for event in history.events("evaluate")
        if event.round == evaluated[-1] and event.agent in honest
        for skill in sorted(skills)
    ]
    return {"accuracy_honest": sum(accuracies) / len(accuracies)} if accuracies else {}


def _summarize_rollouts(recipe: Recipe, history: History) -> dict[str, float]:
    """Return a centralized run's bytes of weights and of rollouts, and the rollouts' mean staleness in steps."""
    if not is_centralized(recipe):
        return {}
    received = history.total("bytes/received")
    ages = history.mean("train", "staleness").values()
    return {
        "bytes_weights": sum(size for agent, size in received.items() if agent != TRAINER),
        "bytes_rollouts": received.get(TRAINER, 0.0),
        "staleness": sum(ages) / len(ages) if ages else 0.0,
    }


def parts(recipe: Recipe, history: History) -> dict[str, dict[str, float | str]]:
    """Summarize self-play, memory, shared reward and exchange in the last round, averaged over the agents.

    The agents' specialization at the last evaluation is included. Components that the recipe lacks are
    omitted.
    """

    def last(metric: str) -> float:
        return next(reversed(history.mean("train", metric).values()), 0.0)

    summary: dict[str, dict[str, float | str]] = {}
    if isinstance(recipe.selfplay, SelfPlayOptions) and getattr(recipe.selfplay, "passages", None) != 0:
        proposal_metrics = ("valid", "duplicate", "distinct", "difficulty")
        summary["self-play"] = {name: last(f"proposals/{name}") for name in proposal_metrics}
    if history.mean("train", "proposals/accepted"):
        summary["label check"] = {"accepted": last("proposals/accepted")}
    if shares := list(history.mean("train", "selfplay/share").values()):
        summary["self-play gate"] = {"last_share": shares[-1], "lowest_share": min(shares)}
    if isinstance(recipe.memory, EpisodicOptions):
        summary["memory"] = {name: last(f"memory/{name}") for name in ("episodes", "tasks")}
    if isinstance(recipe.reward, SharedRewardOptions):
        shared_rewards = [last(f"reward_shared/{skill}") for skill in recipe.tasks.skills]
        summary["shared reward"] = {
            "use": recipe.reward.use,
            "weight": recipe.reward.weight,
            "mean": sum(shared_rewards) / len(shared_rewards),
        }
    if recipe.gossips:
        exchange = recipe.exchange
        summary["exchange"] = {
            "rule": exchange.rule.name,
            "topology": "rotating relays" if recipe.aggregates else recipe.topology.name,
            "codec": exchange.codec.name,
        }
        summary["exchange"] |= {name: last(name) for name in ("density", "envelope_bytes", "merged")}
        summary |= _summarize_expertise(recipe, history)
    return summary


def _summarize_expertise(recipe: Recipe, history: History) -> dict[str, dict[str, float | str]]:
    """Return the agents' accuracy on their own skills and on the others' skills, and their diversity.

    Empty where nothing was evaluated, or all have the same skills.
    """
    skills = recipe.tasks.skills
    if not (history.rounds("evaluate") and recipe.has_scores):
        return {}
    agents, scores_NS = skill_scores(history, history.rounds("evaluate")[-1], skills)
    own_NS = np.array([[skill in recipe.skills_of(agent) for skill in skills] for agent in agents])
    if own_NS.all():
        return {}
    own_accuracy, other_accuracy = (float(scores_NS[which_NS].mean()) for which_NS in (own_NS, ~own_NS))
    return {
        "expertise": {
            "own": own_accuracy,
            "others": other_accuracy,
            "diversity": network_figures(scores_NS)["diversity"],
        }
    }


def _publish_partitions(recipe: Recipe, folder: Path, tracker: Tracker) -> None:
    """Plot how a simulation divides its rows among the agents, unless they are private or on devices."""
    if (
        recipe.autonomous
        or recipe.privacy.epsilon
        or not recipe.tasks.rows
        or not home_folder(folder, 0).is_dir()
    ):
        return
    from symphony_fl.reports.partition import plot_partition  # loads matplotlib

    try:
        partitions = count_partitions(recipe)
    except SkillError as error:  # a file that was moved during the run must not cost its results
        log(WARNING, "symphony: warning: no partition plot: %s", error)
        return
    for index, (skill, counts) in enumerate(partitions.items()):
        file = folder / "plots" / (f"partition_{skill}.png" if index else "partition.png")
        tracker.artifact(plot_partition(counts, f"Training rows of {skill}", file), "plots")


def _publish_adapters(
    recipe: Recipe, folder: Path, roster: Roster, history: History, tracker: Tracker
) -> None:
    """Log each exported adapter in the run directory as an MLflow model, with its provenance and scores."""
    last = max(history.rounds("train"), default=0)
    evaluated = max(history.rounds("evaluate"), default=0)
    earlier = _find_earlier_exports(history)
    for member in roster.members():
        adapter = home_folder(folder, member.agent) / "adapter"
        if adapter.is_dir():  # agents on devices keep theirs
            tags = {
                "base": recipe.select_cohort(member.cohort).model.name,
                "base.digest": member.base,
                "recipe": recipe.name,
                "recipe.digest": recipe.digest,
                "seed": str(recipe.seed),
                "skills": ", ".join(recipe.skills_of(member.agent)),
                "did": member.did,
            }
            metrics = {
                f"model/{name}": value
                for event in history.events("evaluate", earlier.get(member.agent, evaluated))
                for name, value in event.metrics.items()
                if event.agent == member.agent and name.startswith(MODEL_METRICS)
            }
            tracker.adapter(member.agent, adapter, last, tags, metrics)


def _publish_capabilities(
    recipe: Recipe, folder: Path, roster: Roster, history: History, tracker: Tracker
) -> None:
    """Write the exported adapters' scores by did:key to `capabilities.json` and MLflow; skip if any is missing."""
    dids = {member.agent: member.did for member in roster.members()}
    if len(dids) < count_recorded_agents(folder, recipe.agents):
        return  # a resumed run failed to gather its agents again
    skills = recipe.tasks.skills if recipe.has_scores else ()
    vectors = capability_vectors(history, history.rounds("evaluate")[-1], skills, recipe.tasks.held_out)
    earlier = _find_earlier_exports(history)
    for round in set(earlier.values()):
        scores = capability_vectors(history, round, skills, recipe.tasks.held_out)
        vectors |= {agent: vector for agent, vector in scores.items() if earlier.get(agent) == round}
    tracker.artifact(write_json(folder / "capabilities.json", by_did(vectors, dids)))
