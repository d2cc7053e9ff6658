"""A skill whose tasks the model writes for its tools.

Its rows only name the tools, which the curriculum draws. So planning and serving never call a tool.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from itertools import cycle, islice
from typing import TYPE_CHECKING, Any, ClassVar
from weakref import WeakKeyDictionary

import numpy as np

from symphony_fl.data.examples import Example, load_examples
from symphony_fl.data.tables import Table
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.learning.skills.base import Task
from symphony_fl.learning.skills.datasets.prompt_answer import Progress
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, read_stamp
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.drafts import INCOMPLETE, UNSERVED, Draft, Drafter
from symphony_fl.sources.tools.environments.limits import TOKEN_CHARACTERS
from symphony_fl.sources.tools.environments.logs import DEMONSTRATION
from symphony_fl.sources.tools.environments.skill import GENERATED, EnvironmentSkill
from symphony_fl.sources.tools.judge import Judge
from symphony_fl.sources.tools.requests import read_requests
from symphony_fl.sources.tools.survey import Survey, survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.messages import Message
from symphony_fl.tools.tool import Signature
from symphony_fl.tools.toolkit import Toolkit

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.learning.prompts.task_form import TaskForm

MIN_DIVIDED = 4  # tools; fewer are not divided among agents
SPARE_TOKENS = 16  # of a turn in training, beyond the right call
UNWRITTEN = "unwritten"  # the origin of a held-out task that only names its kind

_surveys: WeakKeyDictionary[Toolkit, dict[bool, Survey]] = WeakKeyDictionary()  # by `invents_cells`


@dataclass(frozen=True)
class WrittenRequest(Example):
    """A request for a `draft`, which is shown with the tools `offered`. `last_turn` is that of its `Scenario`."""

    draft: Draft = field(kw_only=True)
    offered: Sequence[Signature] = field(kw_only=True)
    last_turn: int = field(kw_only=True)


@dataclass(frozen=True)
class ToolSkill(EnvironmentSkill):
    """Requests for tools. `unserved` and `incomplete` are the shares of those that need no call.

    With `invents_cells`, no tool runs for a written request, so that no real value becomes a target.
    """

    invents_cells: bool = False
    unserved: float = 0.0
    incomplete: float = 0.0
    fixed_options: ClassVar[tuple[str, ...]] = ("stop", "metric", "rewards", "template")
    input_column: ClassVar[str] = "request"
    held_out_note: ClassVar[str] = "scoring requests that the untrained model wrote; name DATA for real ones"

    @property
    def path(self) -> str:
        return GENERATED

    @cached_property
    def tool_names(self) -> list[str]:
        """The names of all tools."""
        return [tool["name"] for tool in self.load_toolkit().signatures[""]]

    @cached_property
    def own_tools(self) -> list[str]:
        """The tools of this agent. Each pair of simulated agents divides the servers, or else the tools, anew."""
        if self.partition.agents < 2 or len(self.tool_names) < MIN_DIVIDED:
            return self.tool_names
        units = [list(server.validators) for server in self.load_toolkit().servers]
        if len(units) < 2 or sum(map(len, units)) < len(self.tool_names):
            units = [[name] for name in self.tool_names]
        pair, side = divmod(self.agent, 2)
        random.Random(f"{self.partition.seed} {pair}").shuffle(units)
        return [name for name in self.tool_names if any(name in unit for unit in units[side::2])]

    def begin_conversation(self) -> None:
        if self.checks:
            self.load_toolkit().keep_objects()

    def list_declined(self, count: int, offset: float) -> list[str]:
        """Return the kinds of those among `count` requests that need no call. `offset` in [0, 1) rounds them.

        Their shares are fixed, since a surplus in one step makes the model decline every request.
        """
        unserved = int(count * self.unserved + offset)
        both = int(count * (self.unserved + self.incomplete) + offset)
        return [UNSERVED] * unserved + [INCOMPLETE] * (both - unserved)

    def _find_level(self, kind: str) -> int:
        return 1 + [*self.kinds, kind].index(kind) if self.has_levels else 1

    def _read(self, source: RowSource, progress: Progress | None) -> RowSet:
        if source.path == GENERATED:
            return _list_kinds(tuple(self.own_tools))
        return read_requests(
            replace(source, config=self.config),
            read_stamp(source.path),
            self.load_toolkit(),
            is_checked=self.checks,
        )

    @cached_property
    def _levels(self) -> np.ndarray:
        return np.array([self._find_level(one.prompt) for one in self._rows.examples])

    @cached_property
    def own_rows(self) -> np.ndarray:
        return np.arange(len(self._rows.examples))

    def build_example(self) -> Task:
        return replace(self.get_task(0), prompt="A WRITTEN REQUEST")  # the row only names a tool

    def is_held_out(self, prompt: str) -> bool:
        return False  # a row is a kind; the proposer rejects held-out requests

    def draw_held_out(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Return the test rows, or else tasks for all tools that `write_tasks` completes."""
        if self.test:
            return self.test_tasks()
        kinds = self.list_declined(count, 0.5)
        kinds += islice(cycle(self.tool_names), count - len(kinds))
        return [Task(self.name, kinds[index], "", origin=UNWRITTEN) for index in rng.permutation(count)]

    def write_tasks(self, policy: Policy, tasks: Sequence[Task]) -> Sequence[Task]:
        if any(task.origin != UNWRITTEN for task in tasks):
            return tasks
        return _write_held_out(replace(self, agent=0), policy, tuple(task.prompt for task in tasks))

    def open_trials(self) -> Trials:
        """Return the tools for calls outside episodes."""
        return Trials(self.load_toolkit, self.limits.tool_seconds, is_dry=self.invents_cells)

    def load_survey(self) -> Survey:
        """Return the survey of the tools, which calls them once per process."""
        survey = _surveys.get(self.load_toolkit(), {}).get(self.invents_cells) or survey_tools(
            self.open_trials()
        )
        # This is another toolkit if a call has timed out.
        return _surveys.setdefault(self.load_toolkit(), {}).setdefault(self.invents_cells, survey)

    def build_drafter(self, policy: Policy, tools: Sequence[str], rng: random.Random) -> Drafter:
        """Return a drafter with the survey's values and the base model's, which are written once per process."""
        from symphony_fl.sources.tools.writing import write_values  # loads torch

        survey = self.load_survey()
        trials = self.open_trials()
        if policy.base.digest not in survey.written:
            survey.written[policy.base.digest] = write_values(policy, trials.signatures, survey.origins)
        return Drafter(trials, {**survey.origins, **survey.written[policy.base.digest]}, tools, rng)

    def build_task(
        self, request: str, draft: Draft, offered: Sequence[Signature], *, has_reply: bool
    ) -> Task:
        """Return the task of a written request. Without `has_reply`, its episodes end once they can be judged."""
        chain = draft.chain
        turns: list[dict[str, Any]] = []
        for call, result in zip(chain.calls, chain.results, strict=True):
            turns.append({"role": "assistant", "content": format_calls(call)})
            turns.append(
                {"role": "tool", "content": result[: TOKEN_CHARACTERS * self.limits.observation_tokens]}
            )
        if draft.reply or has_reply:
            turns.append({"role": "assistant", "content": draft.format_reply(), "is_open": True})
        else:
            turns.pop()
        answer = format_calls(chain.calls) or draft.reply
        if draft.reply:
            last_turn = len(chain.calls) + 1
        else:
            last_turn = 0 if has_reply else len(chain.calls)
        columns = {DEMONSTRATION: {"turns": turns}}
        example = WrittenRequest(
            1, request, (), (answer,), columns, draft=draft, offered=offered, last_turn=last_turn
        )
        return Task(self.name, request, answer, self._find_level(draft.kind), example=example)

    def select_tools(self, task: Task, signatures: list[Signature]) -> list[Signature]:
        from symphony_fl.tools.conversation import retrieve_tools

        if not isinstance(task.example, WrittenRequest):
            return signatures
        offered = task.example.offered
        if not self.checks:
            return list(offered)
        names = {tool["name"] for tool in retrieve_tools(offered, [Message("user", task.prompt)])}
        names |= {call["name"] for call in task.example.draft.chain.calls}
        return [tool for tool in offered if tool["name"] in names]

    def render(self, form: TaskForm, base: Any, task: Task, history: Sequence[tuple[str, str]]) -> Prompt:
        from symphony_fl.tools.formats import Turn

        prompt = super().render(form, base, task, history)
        scenario = prompt.scenario
        if scenario is None or scenario.is_request or scenario.follow_ups:
            return prompt
        calls = find_calls(task.answer) or []
        last_turn = task.example.last_turn if isinstance(task.example, WrittenRequest) else 0
        limits = scenario.limits
        if last_turn and calls:  # a batch waits for its longest turn
            longest = max(len(scenario.format.write_turn(Turn("", [call]))) for call in calls)
            limits = replace(limits, turn_tokens=min(limits.turn_tokens, longest + SPARE_TOKENS))
        brief_from = len(calls) + 1 if calls or last_turn else 0
        is_dry = self.invents_cells and isinstance(task.example, WrittenRequest)
        scenario = replace(scenario, limits=limits, last_turn=last_turn, brief_from=brief_from, is_dry=is_dry)
        return replace(prompt, scenario=scenario)

    def verify(self, task: Task, completion: str) -> float:
        wanted = find_calls(task.answer) or []
        if not isinstance(task.example, WrittenRequest):
            real = replace(self, invents_cells=False) if self.invents_cells else self
            return float(Judge(real.open_trials(), real.load_survey).accepts(completion, wanted))
        judge = Judge(self.open_trials(), self.load_survey)
        draft = task.example.draft
        return float(judge.accepts(completion, wanted, draft.chain.references, must_stop=bool(draft.reply)))

    def break_down(self, task: Task, completion: str, score: float) -> dict[str, float]:
        if isinstance(task.example, WrittenRequest):
            kind = task.example.draft.kind
        else:
            calls = find_calls(task.answer)
            kind = calls[-1]["name"] if calls else UNSERVED
        return {kind: score} if kind in self.kinds else {}

    def locate(self, example: Example) -> str:
        return "" if isinstance(example, WrittenRequest) else super().locate(example)

    def list_public_fields(self) -> Sequence[str]:
        return self.kinds

    def inspect_answers(self, answers: Sequence[tuple[Task, str, float]]) -> dict[str, float]:
        return {} if self.test else {"own_requests": 1.0}


@lru_cache(maxsize=1)
def _write_held_out(skill: ToolSkill, policy: Policy, kinds: tuple[str, ...]) -> list[Task]:
    """Return a task of each kind, which is the same before and after training."""
    from symphony_fl.sources.tools.writing import write_untrained  # loads torch

    rng = random.Random(0)
    drafter = skill.build_drafter(policy, skill.tool_names, rng)
    drafts = list(map(drafter.draw, kinds))
    pairs = zip(write_untrained(policy, drafter, drafts, rng), drafts, strict=True)
    offered = list(drafter.signatures.values())
    return [skill.build_task(text, draft, offered, has_reply=True) for text, draft in pairs]


@lru_cache(maxsize=64)
def _list_kinds(kinds: tuple[str, ...]) -> RowSet:
    table = Table(GENERATED)
    table.extend(enumerate(({"prompt": kind} for kind in kinds), start=1))
    return RowSet(load_examples(table, prompt="prompt", require_answer=False, use_layout=False))
