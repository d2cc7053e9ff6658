"""The proposer of questions about a database (eq. 5 and 6).

A program samples each query from the agent's tables, and SQLite gives its answer. The solver's record decides the
shapes, each weighted by its prior and by the network's need of it (the shared reward):

- GRPO prompts by learnability, the share of a shape's groups in which only some samples were right.
- Supervised targets by the failure rate, so that a new shape is taught until GRPO has something to reinforce.

Templates ask the questions. A writer's question replaces one only if it holds every value of the query and the solver
recovers the query's result from it, as in Zhong et al., "Grounded Adaptation for Zero-shot Executable Semantic
Parsing", arXiv 2009.07396.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from symphony_fl.learning.memory.episodes import Cell, Counts
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.selfplay.label_check import ROUND_TRIP, confirm_labels
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.curriculum import learnability
from symphony_fl.sources.databases.generator import Draft
from symphony_fl.sources.databases.names import contains_words, spell_cell, split_words
from symphony_fl.sources.databases.selfplay.writers import Writer
from symphony_fl.sources.databases.skill import LEVELS, DatabaseSkill

MAX_QUESTION_CHARS = 300
_STREAM = 0x51554552  # separates this random stream from others of the same seed


@dataclass(frozen=True)
class QueryProposer:
    """Proposes a round's tasks about an agent's databases.

    Attributes
    ----------
    prompts, targets : the tasks per round for GRPO, and for the supervised loss.
    counts, needs : the solver's attempts, and the factors from the shared reward, by (skill, level).
    floor : share of the tasks whose shape is drawn by its prior alone.
    writers, written : the writers by skill, and the share of the targets whose question they write.
    """

    skills: Sequence[DatabaseSkill]
    prompts: int
    targets: int
    counts: Mapping[Cell, Counts]
    needs: Mapping[Cell, float]
    floor: float
    writers: Mapping[str, Writer]
    written: float
    seed: int

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Scored]]:
        """Generate a round's SQL tasks: `prompts` for GRPO, followed by `targets` for the supervised loss.

        A writer rephrases a share `written` of the targets. The second list, of proposer rollouts, is always empty.
        """
        rng = np.random.default_rng([self.seed, _STREAM, round])
        prompts = self._draw(rng, self.prompts, learnability)
        targets = self._draw(rng, self.targets, estimate_failure_rate)
        tasks = [skill.build_task(draft) for skill, draft in (*prompts, *targets)]
        if targets:
            for shape in LEVELS:
                meter.add(f"shapes/{shape}", sum(draft.shape == shape for _, draft in targets), len(targets))
        for skill in self.skills:
            indices = [index for index, (owner, _) in enumerate(targets) if owner is skill]
            chosen = rng.permutation(indices)[: int(self.written * len(indices))].tolist()
            if skill.name in self.writers and chosen:
                drafts = [targets[index][1] for index in chosen]
                for index, task in zip(
                    chosen, self._rewrite(gradient, skill, drafts, rng, meter), strict=True
                ):
                    tasks[len(prompts) + index] = task
        return tasks, []

    def weigh_shapes(self, weigh: Callable[[Counts], float]) -> dict[Cell, float]:
        """Return the probability of drawing each (skill, level), where a level is a query shape such as a join.

        It is proportional to the shape's prior, `weigh` of the solver's counts, and `needs`; a share `floor` follows
        the prior alone.
        """
        priors = {
            (skill.name, LEVELS[shape]): skill.generator.priors[shape]
            for skill in self.skills
            for shape in skill.generator.shapes
        }
        prior_C = np.array(list(priors.values()))
        record_C = np.array([weigh(self.counts.get(cell, Counts(0.0, 0.0))) for cell in priors])
        weights_C = prior_C * record_C * [self.needs.get(cell, 1.0) for cell in priors]
        mixed_C = (1 - self.floor) * weights_C / weights_C.sum() + self.floor * prior_C / prior_C.sum()
        return dict(zip(priors, mixed_C.tolist(), strict=True))

    def _draw(
        self, rng: np.random.Generator, count: int, weigh: Callable[[Counts], float]
    ) -> list[tuple[DatabaseSkill, Draft]]:
        """Generate `count` queries with their skills, with shapes drawn by `weigh_shapes(weigh)`."""
        probabilities = self.weigh_shapes(weigh)
        skills = {skill.name: skill for skill in self.skills}
        cells = list(probabilities)
        drawn = [cells[index] for index in rng.choice(len(cells), count, p=list(probabilities.values()))]
        return [(skills[name], skills[name].draw_draft(rng, level)) for name, level in drawn]

    def _rewrite(
        self,
        gradient: PolicyGradient,
        skill: DatabaseSkill,
        drafts: Sequence[Draft],
        rng: np.random.Generator,
        meter: Meter,
    ) -> list[Task]:
        """Return a task for each draft, with the writer's question if it passes the checks, or else the template's.

        It must pass `find_question_fault`, and at least one of the solver's samples must give the query's result.
        """
        write_seed, solve_seed = rng.integers(2**31, size=2).tolist()
        with meter.clock("generate"):
            texts = self.writers[skill.name].write(gradient, skill, drafts, write_seed)
        written = [
            replace(draft, question=" ".join(text.split())) for draft, text in zip(drafts, texts, strict=True)
        ]
        faults = list(map(find_question_fault, written))
        tasks = {
            index: skill.build_task(draft, "proposed")
            for index, draft in enumerate(written)
            if not faults[index]
        }
        candidates = [task for task in tasks.values() if not skill.is_held_out(task.prompt)]
        confirmed = confirm_labels(gradient, candidates, 1 / gradient.settings.samples, solve_seed, meter)
        for index, draft in enumerate(written):
            fault = faults[index] or ("" if tasks[index] in confirmed else ROUND_TRIP)
            meter.record_verdict(draft.question, draft.query.to_sql(), fault)
        return [
            tasks[index] if tasks.get(index) in confirmed else skill.build_task(draft)
            for index, draft in enumerate(drafts)
        ]


def estimate_failure_rate(counts: Counts) -> float:
    """Return the posterior mean of the share of wrong samples, under a uniform prior."""
    return (counts.attempts - counts.solved + 1) / (counts.attempts + 2)


def find_question_fault(draft: Draft) -> str:
    """Return the reason to reject a written question by its text alone, or an empty string."""
    text = draft.question
    words = split_words(draft.question)
    if not words or len(text) > MAX_QUESTION_CHARS or not text.isprintable() or "SELECT " in text:
        return "invalid"
    values = map(spell_cell, draft.query.values)
    return "" if all(contains_words(words, split_words(value)) for value in values) else "missing_value"
