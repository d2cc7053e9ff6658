"""A round's requests: calls first, the wording afterwards (eq. 5 and 6).

The curriculum draws tools, with more weight on those where the network's shared reward is low. The proposer writes a
group of requests for each sampled call. GRPO trains it on

    reward = 0 for a fault of `checks.py`, and otherwise 1 + (novelty + 4 p (1 - p)) / 2

where p is the solver's success rate, and novelty the distance to the nearest other request for that tool. A request
that a program cannot confirm earns nothing, however hard it is. Calls before requests: Zhou et al., "ToolGrad", arXiv
2508.04086.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import cycle, islice
from statistics import fmean

import torch

from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl import grpo
from symphony_fl.learning.rl.batches import Scored
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.selfplay.chat_writer import ChatWriter
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.tasks.task_sampler import Sampler
from symphony_fl.sources.tools.checks import find_fault
from symphony_fl.sources.tools.decoys import draw_decoys, list_rivals, offer_tools, redirect_drafts
from symphony_fl.sources.tools.drafts import INCOMPLETE, UNSERVED, Draft
from symphony_fl.sources.tools.skill import ToolSkill
from symphony_fl.sources.tools.variation import vary_case, vary_words
from symphony_fl.sources.tools.words import split_words
from symphony_fl.sources.tools.writing import (
    build_chat,
    count_request_tokens,
    write_requests,
)
from symphony_fl.tools.short_calls import format_call

TASKS_PER_DRAFT = 1.6  # expected of a group
OVERSAMPLING = 16  # draws of the curriculum for each draft
TRAINED_GROUPS = 8  # per round; each costs as much as two of the solver's targets
_P_REPLY = 0.15  # that a task's episodes continue to the reply, which costs nearly as much as the call


@dataclass
class Proposal:
    """A written request with its fault, and its task if the solver gets it."""

    draft: Draft
    text: str
    fault: str
    task: Task | None = None


@dataclass(frozen=True)
class RequestProposer:
    """The `TaskProposer` of `selfplay=requests`. It returns exactly `count` tasks.

    Attributes
    ----------
    sampler : draws kinds of request.
    held_out : the tasks of the evaluation, whose requests are never trained on.
    writer : another model, "self" for the adapter, or "" for a program.
    unsampled : how many of the last tasks are only targets. Requests for decoys must be, since nothing can run them.
    weight : of the proposer's loss; with 0, the base model writes.
    """

    skill: ToolSkill
    sampler: Sampler
    held_out: Sequence[Task]
    writer: ChatWriter | str
    count: int
    unsampled: int
    group: int
    weight: float
    seed: int

    def propose(
        self, gradient: PolicyGradient, round: int, meter: Meter
    ) -> tuple[list[Task], list[grpo.Draft]]:
        """Write the round's tasks. A program words those that the model's requests leave open."""
        rng = random.Random(f"{self.seed} {round}")
        policy = gradient.policy
        skill = self.skill
        own = sorted(skill.load_survey().add_providers(set(skill.own_tools)))
        kinds = self._draw_kinds(round, rng)
        with meter.clock("generate"):
            reserved = {_identify(task.prompt) for task in skill.write_tasks(policy, self.held_out)}
            drafter = skill.build_drafter(policy, own, rng)
            drafts = list(map(drafter.draw, kinds))
            decoys = draw_decoys(drafter.signatures, set(skill.kinds) - {UNSERVED, INCOMPLETE}, rng)
            contrasts = redirect_drafts(drafts, decoys, rng)[: min(self.unsampled, len(drafts) // 2)]
            written, rollout = self._write(gradient, [*contrasts, *drafts], rng)
        signatures = drafter.signatures
        proposals = [
            Proposal(draft, text, find_fault(text, draft, list_rivals(draft, signatures, decoys)))
            for draft, text in written
        ]
        places = min(self.unsampled, self.count * len(contrasts) // (len(contrasts) + len(drafts)))
        last = self._rank(proposals, contrasts, reserved)[:places]
        if not (ranked := self._rank(proposals, drafts, reserved)):
            raise SkillError("--test: holds every request that was written for these tools; remove some rows")
        chosen = list(islice(cycle(ranked), self.count - len(last)))
        rng.shuffle(chosen)
        asked = {one.draft.tool for one in last}
        offered = offer_tools(signatures, [one for one in decoys if one.name in asked], rng)
        names = [tool["name"] for tool in offered]
        tasks = []
        for proposal in [*chosen, *last]:
            draft = proposal.draft
            text = vary_words(proposal.text, draft, list_rivals(draft, signatures, decoys), names, rng)
            text = vary_case(proposal.text if _identify(text) in reserved else text, rng)
            has_reply = draft.tool not in asked and rng.random() < _P_REPLY
            proposal.task = skill.build_task(text, draft, offered, has_reply=has_reply)
            tasks.append(proposal.task)
        for one in proposals:
            answer = "\n".join([*map(format_call, one.draft.chain.calls), one.draft.reply]).strip()
            meter.record_verdict(one.text, answer, one.fault)
        meter.add("proposals/written", sum(one.task is not None for one in proposals), len(tasks))
        if rollout is None or not self.weight:
            return tasks, []
        return tasks, [partial(self._score, gradient, rollout, proposals)]

    def _draw_kinds(self, round: int, rng: random.Random) -> list[str]:
        """Return the drafts' kinds, in the curriculum's proportions. A chance surplus would bias a step to one tool."""
        count = count_drafts(self.count) if self.writer == "self" else self.count
        declined = self.skill.list_declined(self.count, rng.random())[:count]
        drawn = self.sampler.sample(OVERSAMPLING * (count - len(declined)), round, 0)
        tools = sorted(task.prompt for task in drawn)[rng.randrange(OVERSAMPLING) :: OVERSAMPLING]
        return declined + rng.sample(tools, len(tools))

    def _write(
        self, gradient: PolicyGradient, drafts: Sequence[Draft], rng: random.Random
    ) -> tuple[list[tuple[Draft, str]], Rollout | None]:
        if isinstance(self.writer, ChatWriter):
            texts = self.writer.reply(
                list(map(build_chat, drafts)), count_request_tokens(drafts), rng.getrandbits(31)
            )
            return list(zip(drafts, texts, strict=True)), None
        if not self.writer:
            return [], None
        policy = gradient.policy
        with nullcontext() if self.weight else policy.without_adapter():
            texts, rollout = write_requests(policy, drafts, self.group, gradient.settings.temperature, rng)
        return [(drafts[row // self.group], text) for row, text in enumerate(texts)], rollout

    def _rank(
        self, proposals: Sequence[Proposal], drafts: Sequence[Draft], reserved: set[str]
    ) -> list[Proposal]:
        """List a distinct faithful request of each draft in turn, so that easy wordings displace no tool."""
        seen = set(reserved)
        ranked = []
        for draft in drafts:
            faithful = {_identify(one.text): one for one in proposals if one.draft is draft and not one.fault}
            new = [one for key, one in faithful.items() if key not in seen]
            seen.update(faithful)
            plain = Proposal(draft, draft.format_plainly(), "")
            is_free = _identify(plain.text) not in reserved
            if not draft.chain.calls:
                ranked += [(0, one) for one in [*new, plain][:1] if new or is_free]
                continue
            ranked += list(enumerate(new))
            if is_free:
                ranked.append((self.group if new else 1, plain))
        ranked.sort(key=lambda pair: pair[0])
        return [proposal for _, proposal in ranked]

    def _score(
        self,
        gradient: PolicyGradient,
        rollout: Rollout,
        proposals: Sequence[Proposal],
        rates: Mapping[Task, float],
    ) -> list[Scored]:
        advantages = group_advantages(torch.tensor(compute_rewards(proposals, rates)).view(-1, self.group))
        tried = {row // self.group for row, one in enumerate(proposals) if one.task and one.task in rates}
        # Requests for no tool come first, and teach the writer least.
        groups = sorted(range(len(advantages)), key=lambda group: (group in tried, group))
        advantages[groups[:-TRAINED_GROUPS]] = 0
        return [Scored(rollout, gradient.digest(), advantages.flatten(), self.group, self.weight)]


def count_drafts(tasks: int) -> int:
    """Return the number of drafts whose groups of requests should yield that many tasks."""
    return min(tasks, 1 + int(tasks / TASKS_PER_DRAFT))


def compute_rewards(proposals: Sequence[Proposal], rates: Mapping[Task, float]) -> list[float]:
    """Return each proposal's reward. One that the solver has not tried gets the mean learnability."""
    tried = {_identify(one.text): rates[one.task] for one in proposals if one.task and one.task in rates}
    learnability = {text: 4 * rate * (1 - rate) for text, rate in tried.items()}
    mean = fmean(learnability.values() or [0.0])
    rewards = []
    for proposal in proposals:
        words = set(split_words(proposal.text))
        others = [one for one in proposals if one is not proposal and one.draft.kind == proposal.draft.kind]
        sets = [set(split_words(one.text)) for one in others if not one.fault]
        novelty = 1 - max((len(words & one) / len(words | one) for one in sets), default=0.0)
        bonus = (novelty + learnability.get(_identify(proposal.text), mean)) / 2
        rewards.append(0.0 if proposal.fault else 1 + bonus)
    return rewards


def _identify(request: str) -> str:
    """Return a request without case and punctuation."""
    return " ".join(split_words(request))
