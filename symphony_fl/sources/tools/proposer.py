"""A round's tasks: calls first, their wording afterwards (eq. 5 and 6).

A step's dialogues are the user's examples for the tools that it offers, written ones, and requests that none of
them serves. More of the written ones go to the tools on which the model is weak, and with GRPO, to those on which the
network's shared reward is low. Calls before requests: Zhou et al., "ToolGrad", arXiv 2508.04086.
"""

from __future__ import annotations

import logging
import random
from bisect import bisect
from collections import Counter
from collections.abc import Container, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import accumulate, chain, cycle, islice
from typing import cast

import numpy as np

from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl import grpo
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import Sampler
from symphony_fl.sources.tools.composer import Composer, Composition
from symphony_fl.sources.tools.examples import list_calls
from symphony_fl.sources.tools.offers import list_offers
from symphony_fl.sources.tools.plans import Plan
from symphony_fl.sources.tools.skill import ADVICE, ToolSkill, WrittenRequest
from symphony_fl.sources.tools.weakness import Weakness
from symphony_fl.sources.tools.writer_training import WriterTrainer
from symphony_fl.tools.evidence import list_words
from symphony_fl.tools.short_calls import format_call
from symphony_fl.tools.tool import Signature, ToolkitError

logger = logging.getLogger(__name__)

CURRICULUM_DRAWS = 1024  # that estimate the tools' shares
_WEAKNESS = "weakness"
_WRITER = "writer_"  # before the names of its arrays


@dataclass(frozen=True)
class DialogueProposer:
    """The `TaskProposer` of `selfplay=requests`. It returns `count` tasks for each of a round's `steps`.

    Attributes
    ----------
    sampler : draws tools by the curriculum; None gives them equal shares.
    held_out : the tasks of the evaluation, whose requests are never trained on.
    trainer : trains the writer, unless it is frozen.
    """

    skill: ToolSkill
    sampler: Sampler | None
    held_out: Sequence[Task]
    steps: int
    count: int
    trainer: WriterTrainer | None
    weakness: Weakness
    seed: str

    def propose(
        self, gradient: PolicyGradient, round: int, meter: Meter
    ) -> tuple[list[Task], list[grpo.Draft]]:
        """Write the round's tasks, those of the steps in turn. Raises ToolkitError if no call succeeds."""
        skill = self.skill
        rng = random.Random(f"{self.seed} {round}")
        tools = skill.select_own()
        steps = range((round - 1) * self.steps, round * self.steps)
        offers = list_offers(self._select_taught(tools), skill.add_needed, steps, self.seed)
        with meter.clock("generate"):
            reserved = {_identify(task.prompt) for task in skill.write_tasks(gradient.policy, self.held_out)}
            writer = skill.load_writer(gradient.policy)
            if self.trainer:
                writer = self.trainer.update_writer(writer)
            composer = skill.build_composer(
                writer, tools, sorted(set(chain(*offers))) if skill.play.fraction else [], rng
            )
            given = [self._choose_examples(offer, rng) for offer in offers]
            plans = [self._draw_plans(composer, *pair, round) for pair in zip(offers, given, strict=True)]
            worded = iter(composer.word_plans(list(chain(*plans))))
        written = [_replace_lost(own, list(islice(worded, len(own))), reserved) for own in plans]
        tasks = []
        for offer, examples, planned, own in zip(offers, given, plans, written, strict=True):
            plain = [] if own else list(map(composer.compose, planned))
            if planned:
                meter.add("proposals/written", len(own), len(own) + len(plain))
            chosen = examples + (own or _drop_reserved(plain, reserved) or plain)
            if not chosen:
                continue
            unserved = int(self.count * skill.play.unserved + rng.random()) if skill.play.fraction else 0
            chosen += [composer.decline(composer.draw_unrelated(offer)) for _ in range(unserved)]
            offered = [tools[name] for name in offer]
            built = [skill.build_task(one, offered, rng) for one in chosen[: self.count]]
            tasks.append(list(islice(cycle(rng.sample(built, len(built))), self.count)))
        if not tasks or not (any(given) or any(not plan.is_choice for plan in chain(*plans))):
            raise ToolkitError(f"--tools: no sampled call succeeded in round {round}; {ADVICE}")
        for cue, wording, fault in composer.attempts:
            answer = format_call(
                {"name": cue.tool["name"], "arguments": {one.name: one.value for one in cue.facts}}
            )
            meter.record_verdict(f"{wording.question} {wording.text}".strip(), answer, fault)
        if self.trainer:
            self.trainer.train(gradient, composer, [tools[name] for name in offers[0]], plans[0], meter)
        return list(chain(*zip(*islice(cycle(tasks), self.steps), strict=True))), []

    def _select_taught(self, tools: dict[str, Signature]) -> dict[str, Signature]:
        """Return the tools that have dialogues: all, or if none is written, those that the examples call."""
        called = {call["name"] for dialogue in self.skill.load_examples() for call in list_calls(dialogue)}
        taught = {name: tool for name, tool in tools.items() if name in called}
        return tools if self.skill.play.fraction else taught or tools

    def _choose_examples(self, offer: Sequence[str], rng: random.Random) -> list[Composition]:
        """Return some of the user's examples for the offered tools. Those without a call are drawn as rarely."""
        share = len(offer) / len(self.skill.own_tools)
        fitting = [
            Composition(calls[-1]["name"] if calls else "", dialogue)
            for dialogue in self.skill.load_examples()
            for calls in [list_calls(dialogue)]
            if all(call["name"] in offer for call in calls) and (calls or rng.random() < share)
        ]
        places = round((1 - self.skill.play.fraction) * self.count)
        return rng.sample(fitting, min(len(fitting), places))

    def _draw_plans(
        self, composer: Composer, offer: Sequence[str], examples: Sequence[Composition], round: int
    ) -> list[Plan]:
        """Return plans for the rest of a step, in the curriculum's proportions."""
        play = self.skill.play
        count = max(1, int(self.count * (1 - play.unserved))) - len(examples) if play.fraction else 0
        drawn = self.sampler.sample(CURRICULUM_DRAWS, round, 0) if self.sampler else ()
        draws = Counter([*offer, *(task.prompt for task in drawn)])
        weights = {name: draws[name] * self.weakness.weigh_tool(name) for name in offer}
        # Systematic sampling gives each tool its share, rounded up or down at random.
        ends = list(accumulate(weights.values()))
        offset = composer.rng.random()
        shares = Counter(offer[bisect(ends, (place + offset) / count * ends[-1])] for place in range(count))
        plans = [(name, composer.planner.draw(name, offer)) for name in shares.elements()]
        failed = {name for name, plan in plans if not plan} - {name for name, plan in plans if plan}
        for name in sorted(failed):
            logger.warning(
                "round %d: no sampled call of %s succeeded, so only its choice is taught; %s",
                round,
                name,
                ADVICE,
            )
        return [plan or composer.planner.draw_choice(name) for name, plan in plans if plan or name in failed]


class DialogueLearner(grpo.GRPO):
    """GRPO whose state includes that of its proposer."""

    proposer: DialogueProposer

    def improve(self, round: int, steps: int) -> LearnReport:
        # The tool list then costs one forward pass per round, which allows small steps. Samples need the exact policy.
        with nullcontext() if self.settings.prompts else self.gradient.policy.hold_prefixes():
            report = super().improve(round, steps)
        self.proposer.weakness.record_round(
            (cast(WrittenRequest, task.example).tool, chance) for task, chance in report.taught
        )
        return report

    def state(self) -> dict[str, np.ndarray]:
        trainer = self.proposer.trainer
        writer = {_WRITER + name: one for name, one in (trainer.state if trainer else {}).items()}
        return super().state() | writer | {_WEAKNESS: self.proposer.weakness.counts}

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        super().load_state(
            {name: one for name, one in state.items() if not name.startswith((_WRITER, _WEAKNESS))}
        )
        weakness = self.proposer.weakness
        # A server's tools can change before a run resumes.
        if _WEAKNESS in state and state[_WEAKNESS].shape == weakness.counts.shape:
            weakness.counts = state[_WEAKNESS]
        if trainer := self.proposer.trainer:
            trainer.state = {
                name.removeprefix(_WRITER): one for name, one in state.items() if name.startswith(_WRITER)
            }


def _replace_lost(
    plans: Sequence[Plan], worded: Sequence[Composition | None], reserved: Container[str]
) -> list[Composition]:
    """Return the dialogues, with another of the same tool for each lost one, so that easy wordings displace no tool."""
    kept = _drop_reserved(worded, reserved)
    counts = Counter(plan.chain.calls[-1]["name"] for plan in plans)
    return [
        one
        for tool, count in counts.items()
        for one in islice(cycle(one for one in kept if one.tool == tool), count)
    ]


def _drop_reserved(compositions: Iterable[Composition | None], reserved: Container[str]) -> list[Composition]:
    """Return the dialogues that do not start with a reserved request."""
    return [one for one in compositions if one and _identify(one.dialogue.messages[0].text) not in reserved]


def _identify(request: str) -> str:
    """Return a request without case and punctuation."""
    return " ".join(list_words(request))
