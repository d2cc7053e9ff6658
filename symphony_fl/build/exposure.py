"""Checks of a private run's real units before training. Their warnings quote rows, and are for the owner only."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from statistics import fmean

from symphony_fl.build.privacy import compute_plan_cost, compute_rate, get_batch
from symphony_fl.build.sources import Report
from symphony_fl.config.options import Recipe
from symphony_fl.data.units import Unit, find_similar_names, read_name
from symphony_fl.learning.privacy.accounting import Steps, compute_total_epsilon
from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

COUNT_TOLERANCE = 3  # factor between the planned and the real number of units
LISTED_PAIRS = 3


def check_units(recipe: Recipe, skill: PromptAnswer, report: Report) -> None:
    """Raise SkillError if this machine's units would be exposed more than planned, and warn of other mismatches."""
    rows = recipe.tasks.rows[0]
    is_divided = len(set(rows.files)) >= recipe.places if rows.files else rows.partition != "none"
    if not (is_divided or recipe.places == 1 or recipe.autonomous or skill.source != rows.source):
        raise SkillError("privacy: agents must not share rows; give one file per agent, or a partition")
    if not recipe.privacy.epsilon:
        return
    shares = [part.list_units() for part in skill.list_parts()]
    if not any(shares):
        raise SkillError(
            f"{skill.path}: every row is also in the test data, which is public; give separate rows"
        )
    _check_test_units(skill, shares)
    for overlap in _describe_overlap(recipe, shares):
        if skill.privacy_unit:
            raise SkillError(f"privacy: {overlap}")
        report(f"warning: {overlap}")  # equal rows may be different people's, and then each is protected
    for warning in (
        *_describe_counts(recipe, shares),
        *_describe_spending(recipe),
        *_describe_names(skill, shares),
        *_describe_unlisted_labels(skill),
    ):
        report(f"warning: {warning}")


def _describe_counts(recipe: Recipe, shares: Sequence[Sequence[Unit]]) -> Iterator[str]:
    """Yield warnings about agents with far more or fewer units than planned."""
    planned = recipe.privacy.units
    mean = fmean(map(len, shares))
    if not planned / COUNT_TOLERANCE <= mean <= COUNT_TOLERANCE * planned:
        yield (
            f"privacy.units is {planned:,}, but an agent has {mean:,.0f}; the guarantee holds, but a "
            f"step takes about {mean * compute_rate(recipe):,.0f} instead of {get_batch(recipe):,}"
        )
    if empty := [str(agent) for agent, units in enumerate(shares) if not units]:
        yield (
            f"agent {', '.join(empty)} has no unit and adds only noise, since a private partition cannot balance its "
            "shares; use fewer agents, or one file per agent"
        )


def _plan_steps(recipe: Recipe) -> Steps:
    """Return the noisy steps of one agent in the whole run."""
    return Steps(recipe.privacy.noise, compute_rate(recipe), recipe.rounds * recipe.learner.steps)


def _describe_spending(recipe: Recipe) -> Iterator[str]:
    """Yield a warning about steps beyond the budget."""
    options = recipe.privacy
    needed = compute_total_epsilon([_plan_steps(recipe)], [compute_plan_cost(recipe)], options.delta)
    if needed > options.epsilon:
        yield (
            f"{recipe.rounds} rounds would spend epsilon {needed:.3g}; agents stop training at "
            f"{options.epsilon:g}, and then only receive"
        )


def _describe_overlap(recipe: Recipe, shares: Sequence[Sequence[Unit]]) -> Iterator[str]:
    """Yield the problem if several agents spend on one unit."""
    options = recipe.privacy
    holders = Counter(name for units in shares for name in {unit.name for unit in units})
    most = max(holders.values())
    if most > 1:
        repeated = sum(count > 1 for count in holders.values())
        plans = [compute_plan_cost(recipe)] * (1 if options.unit else most)  # a plan counts a named unit once
        total = compute_total_epsilon([_plan_steps(recipe)] * most, plans, options.delta)
        noun = options.unit or "row"
        yield (
            f"{repeated:,} of {len(holders):,} units are in up to {most} files, whose agents together spend epsilon "
            f"{total:.1f} on such a {noun}, not {options.epsilon:g}; keep each {noun} in one file"
        )


def _describe_names(skill: PromptAnswer, shares: Sequence[Sequence[Unit]]) -> Iterator[str]:
    """Yield warnings about units that may have several names."""
    if not (column := skill.privacy_unit):
        return
    names = [unit.name for units in shares for unit in units]
    if pairs := find_similar_names(names):
        listed = "; ".join(f"{first!r:.60} and {second!r:.60}" for first, second in pairs[:LISTED_PAIRS])
        yield (
            f"similar values of {column!r} count as separate units ({len(pairs):,} pairs: {listed}). If they are one, "
            "use one spelling, or it is protected less"
        )


def _check_test_units(skill: PromptAnswer, shares: Sequence[Sequence[Unit]]) -> None:
    """Raise SkillError if a protected unit also has test rows, which get no protection."""
    if not (column := skill.privacy_unit) or (test := skill.load_test()) is None:
        return
    protected = {unit.name for units in shares for unit in units}
    if rows := [i for i, row in enumerate(test.examples) if read_name(row.columns, column) in protected]:
        raise SkillError(
            f"{skill.test}: its rows are public, but {len(rows):,} of them, such as {test.examples.locate(rows[0])}, "
            f"belong to a {column!r} of the protected data; remove them from it"
        )


def _describe_unlisted_labels(skill: PromptAnswer) -> Iterator[str]:
    """Yield a warning for each file with answers outside the public labels."""
    if not skill.labels:
        return
    known = {"", *skill.labels}
    for part in skill.list_parts()[: len(skill.files) or 1]:
        examples = part.load_rows().examples
        if unlisted := [
            index for index, answer in enumerate(examples.first_answers()) if answer not in known
        ]:
            yield (
                f"{part.path}: {len(unlisted):,} of {len(examples):,} rows, such as {examples.locate(unlisted[0])}, "
                "have an answer outside the public labels, which `predict` never gives; list all labels that may be "
                "public in tasks.rows.labels"
            )
