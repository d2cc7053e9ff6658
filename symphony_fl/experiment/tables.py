"""The report's tables as data. They are deterministic in the rows and contain no wall-clock times."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from symphony_fl.experiment.columns import NOTHING, Rows, by_paradigm, cell, difference, ratio, text
from symphony_fl.experiment.paradigms import ALONE, BY_NAME, CENTRAL, GOSSIP
from symphony_fl.experiment.rows import Row
from symphony_fl.experiment.timing import FREE, LINKS
from symphony_fl.metrics.paper_metrics import collaboration
from symphony_fl.metrics.statistics import estimate, paired, spread
from symphony_fl.reports.tables import Table

Columns = dict[str, Callable[[str], str]]
TIMED_SHARE = 0.9
"""The fraction of the upper bound's gain that defines the target accuracy."""


def all_tables(rows: Sequence[Row]) -> dict[str, Table]:
    """Build all tables by key, in the order of the report."""
    grouped = Rows(rows)
    build: tuple[Callable[[Rows], Table], ...] = (
        _tabulate_paradigms,
        _tabulate_broadcast,
        _tabulate_generalisation,
        _tabulate_specialisation,
        _tabulate_similarity,
        _tabulate_interaction,
        _tabulate_bandwidth,
        _tabulate_stability,
        _tabulate_delay,
        _tabulate_time,
    )
    tables = [make(grouped) for make in build]
    return {table.key: table for table in tables}


def _compare_paradigms(rows: Rows, key: str, title: str, columns: Columns, caption: str) -> Table:
    """Return a table with one line per paradigm."""
    return Table(key, title, *by_paradigm(rows, columns), caption)


def _tabulate_paradigms(rows: Rows) -> Table:
    """Tabulate each paradigm's accuracy before and after, its gaps to centralized and gossip training, and kB sent."""
    return _compare_paradigms(
        rows,
        "paradigms",
        "Accuracy of the training paradigms",
        {
            "before": lambda name: cell(rows, name, "accuracy/mean/before"),
            "after": lambda name: cell(rows, name, "accuracy/mean"),
            f"vs. {CENTRAL}": lambda name: difference(rows, name, CENTRAL),
            f"vs. {GOSSIP}": lambda name: difference(rows, name, GOSSIP),
            "kB sent per agent": lambda name: cell(rows, name, "kilobytes/sent", ",.1f"),
        },
        "Held-out accuracy, mean over skills and agents, before and after training; ± is the 95 % "
        "confidence interval over n seeds (Student's t). Differences are paired by seed; positive values "
        "favour the row's paradigm.",
    )


def _tabulate_broadcast(rows: Rows) -> Table:
    """Tabulate each paradigm's traffic, also relative to full-weight broadcasts and FedAvg, and its staleness."""
    return _compare_paradigms(
        rows,
        "broadcast",
        "Communication and staleness",
        {
            "kB sent per agent": lambda name: cell(rows, name, "kilobytes/sent", ",.1f"),
            "kB of parameters, all agents": lambda name: cell(rows, name, "kilobytes/parameters", ",.1f"),
            "relative to full weights": lambda name: ratio(rows, name, "async2_full"),
            "relative to FedAvg": lambda name: ratio(rows, name, "fedavg"),
            "staleness": lambda name: cell(rows, name, "staleness", ".2f"),
        },
        "Bytes on the wire over the whole run, including headers and signatures. Workers send rollouts, so "
        "only their downloads count as parameter traffic; for FedAvg, both directions count. Ratios "
        "compare parameter traffic with `async2_full` and `fedavg`. Staleness is the age of an update, or "
        "of a rollout's weights, when it is used, in rounds (centralized: RL steps).",
    )


def _tabulate_generalisation(rows: Rows) -> Table:
    """Tabulate final accuracy on held-out tasks, own skills, harder tasks and unseen skills, and the last two gains."""

    def gain(name: str, split: str) -> str:
        """Format the accuracy gain of the paradigm `name` on `split` since the start, paired by seed."""
        after = rows.values(name, f"accuracy/{split}")
        before = rows.values(name, f"accuracy/{split}/before")
        return text(paired(after, before), "+.3f")

    return _compare_paradigms(
        rows,
        "generalisation",
        "Task accuracy and generalization",
        {
            "held-out": lambda name: cell(rows, name, "accuracy/mean"),
            "lowest agent": lambda name: cell(rows, name, "accuracy/lowest"),
            "own skills": lambda name: cell(rows, name, "accuracy/own"),
            "harder": lambda name: cell(rows, name, "accuracy/harder"),
            "gain on harder": lambda name: gain(name, "harder"),
            "unseen skills": lambda name: cell(rows, name, "accuracy/unseen"),
            "gain on unseen": lambda name: gain(name, "unseen"),
        },
        "Accuracy after training; gains are relative to the start. Harder: questions longer than any seen "
        "in training. Unseen: skills that no agent trained on. The bundled toy model saw these skills in "
        "its warm start, with the same systematic error as the trained skills, so a gain means that it "
        "unlearned the error, not that it acquired a new skill.",
    )


def _tabulate_specialisation(rows: Rows) -> Table:
    """Tabulate each paradigm's specialization, diversity of expertise and mean absolute agent-skill affinity."""
    return _compare_paradigms(
        rows,
        "specialisation",
        "Skill specialization",
        {
            "specialisation": lambda name: cell(rows, name, "specialisation"),
            "diversity of expertise": lambda name: cell(rows, name, "diversity"),
            "mean distance from the agents’ mean": lambda name: cell(rows, name, "affinity/mean_abs"),
        },
        "Specialisation is 0 for an agent that is equally good at all skills and 1 for an agent that is "
        "good at only one. Diversity is 0 for identical skill profiles and 1 for disjoint ones; it needs "
        "at least two evaluated agents. Affinity is an agent's accuracy on a skill minus the mean over "
        "agents.",
    )


def _tabulate_similarity(rows: Rows) -> Table:
    """Tabulate the cosine similarity of updates over time and between agents, and the drift from neighbours."""
    return _compare_paradigms(
        rows,
        "similarity",
        "Parameter similarity",
        {
            "smoothness": lambda name: cell(rows, name, "smoothness", "+.3f"),
            "between agents, last updates": lambda name: cell(rows, name, "similarity/updates", "+.3f"),
            "between agents, total change": lambda name: cell(rows, name, "similarity/movements", "+.3f"),
            "drift": lambda name: cell(rows, name, "drift"),
        },
        "Cosine similarities. Smoothness compares an agent's successive local updates, each of 8 steps "
        "(centralized: 1 step); optimizer momentum contributes more to shorter updates. Between agents: "
        "mean over pairs, for the last local updates and for the total change since the start. Drift: "
        "distance to the neighbours (when deltas are exchanged, to their copy of the agent) divided by the "
        "distance moved.",
    )


def _tabulate_interaction(rows: Rows) -> Table:
    """Tabulate first and last rewards, completion and rejection rates, and the accuracy gain over isolated agents."""

    def quality(name: str) -> str:
        """Format the final accuracy of the paradigm `name` minus that of isolated agents, paired by seed."""
        after = rows.values(name, "accuracy/mean")
        alone = rows.values(ALONE, "accuracy/mean")
        both = sorted(after.keys() & alone.keys())
        return text(estimate(collaboration(after[seed], alone[seed]) for seed in both), "+.3f")

    return _compare_paradigms(
        rows,
        "interaction",
        "Interaction success",
        {
            "first reward": lambda name: cell(rows, name, "reward/first"),
            "last reward": lambda name: cell(rows, name, "reward/last"),
            "rounds completed": lambda name: cell(rows, name, "completion/rounds", ".1%"),
            "updates merged": lambda name: cell(rows, name, "completion/updates", ".1%"),
            "messages rejected": lambda name: cell(rows, name, "refused", ".1%"),
            "collaboration": quality,
        },
        "Reward: mean over the first and the last 1/15 of all samples, which is one round of "
        "`given_tasks`. Merged: fraction of updates that their recipient merged, not counting those still "
        "in transit as merged; centralized: fraction of assigned rollouts that were used. Collaboration: "
        "accuracy minus that of `isolated` at equal samples, paired by seed.",
    )


def _tabulate_bandwidth(rows: Rows) -> Table:
    """Tabulate each paradigm's parameter traffic, and its accuracy and reward gains per MB."""
    return _compare_paradigms(
        rows,
        "bandwidth",
        "Bandwidth efficiency",
        {
            "kB of parameters, all agents": lambda name: cell(rows, name, "kilobytes/parameters", ",.1f"),
            "accuracy gain per MB": lambda name: cell(rows, name, "accuracy/per_kilobyte", ",.3f", 1000),
            "reward gain per MB": lambda name: cell(rows, name, "reward/per_kilobyte", ",.3f", 1000),
        },
        "Gain since the start divided by the mean parameter traffic per agent. Divide by 1,000 for the "
        "paper's gain per kilobyte.",
    )


def _tabulate_stability(rows: Rows) -> Table:
    """Tabulate the standard deviation over seeds, the samples to 95 % of the gain, and the largest accuracy drop."""

    def deviation(name: str) -> str:
        """Format the standard deviation over seeds of the paradigm `name`'s final accuracy; a dash for one seed."""
        std = spread(rows.values(name, "accuracy/mean").values())
        return NOTHING if std is None else f"{std:.4f}"

    return _compare_paradigms(
        rows,
        "stability",
        "Stability",
        {
            "standard deviation over seeds": deviation,
            "samples to 95 % of the gain": lambda name: cell(rows, name, "converged", ",.0f"),
            "largest drop": lambda name: cell(rows, name, "worst_drop"),
        },
        "Standard deviation of the final accuracy; samples to convergence, interpolated linearly between "
        "evaluations; largest drop in accuracy from an earlier evaluation.",
    )


def _tabulate_delay(rows: Rows) -> Table:
    """Tabulate each asynchronous paradigm's staleness and its accuracy minus that of its synchronous counterpart."""
    lines = []
    for name in rows.paradigms:
        sibling = BY_NAME[name].sibling
        if sibling in rows.paradigms:
            cells = (BY_NAME[name].title, f"`{name}`", f"`{sibling}`", cell(rows, name, "staleness", ".2f"))
            lines.append((*cells, difference(rows, name, sibling)))
    return Table(
        "delay",
        "Sensitivity to delay",
        ("paradigm", "recipe", "without delay", "staleness", "difference in accuracy"),
        tuple(lines),
        "Each asynchronous paradigm compared with its synchronous counterpart, paired by seed; negative "
        "values are the cost of delay. `async_gossip` also differs in other ways: its devices have four "
        "speeds, so a slow device's skills get fewer rounds, and it uses a complete graph instead of a "
        "ring.",
    )


def _tabulate_time(rows: Rows) -> Table:
    """Tabulate the simulated minutes to a target accuracy at each link speed.

    The target is `TIMED_SHARE` of the gain of synchronous centralized training, or else of the first paradigm, so that
    it applies to any model.
    """
    best = CENTRAL if CENTRAL in rows.paradigms else rows.paradigms[0]
    base = estimate(rows.values(best, "accuracy/mean/before").values())
    final = estimate(rows.values(best, "accuracy/mean").values())
    assert base is not None and final is not None, "every row has accuracies"
    level = base.mean + TIMED_SHARE * (final.mean - base.mean)

    def minutes(name: str, link: str) -> str:
        """Format the mean minutes until the paradigm `name` reaches the target accuracy at the speed `link`.

        Seeds that miss the target are left out, and "(k of n)" then counts those that reached it.
        """
        curves = [row["curves"].get(f"accuracy/seconds/{link}", []) for row in rows.of(name)]
        reached = [_find_time_to_level(curve, level) for curve in curves if curve]
        times = [seconds / 60 for seconds in reached if seconds is not None]
        if not reached:
            return NOTHING
        missed = f" ({len(times)} of {len(reached)})" if len(times) < len(reached) else ""
        return (text(estimate(times), ",.1f") if times else "not reached") + missed

    columns = {f"{name} Mbit/s": partial(minutes, link=name) for name in LINKS}
    return Table(
        "time",
        "Simulated minutes to accuracy",
        *by_paradigm(rows, columns | {"instant transfers": partial(minutes, link=FREE)}),
        f"Time until the first evaluation with accuracy {level:.3f} ({TIMED_SHARE:.0%} of the gain of "
        f"`{best}`) at each link speed. Each agent has one simulated device: RTX 4090, RTX 3060, Jetson AGX "
        f"Orin or Apple M2; `{CENTRAL}` uses only the first. `async_gossip` is timed by its own clock on "
        "these devices, with instant transfers. In brackets: seeds that reached the target.",
    )


def _find_time_to_level(curve: Sequence[Sequence[float]], level: float) -> float | None:
    """Return the simulated seconds of the first evaluation at or above `level`."""
    return next((seconds for seconds, accuracy in curve if accuracy >= level), None)
