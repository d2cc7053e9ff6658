"""A skill whose tasks the model writes for its tools.

Its rows only name the tools, which the curriculum draws. So planning and serving never call a tool.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from itertools import cycle, islice, takewhile
from typing import TYPE_CHECKING, Any, ClassVar
from weakref import WeakKeyDictionary

import numpy as np

from symphony_fl.config.learning import RequestsOptions
from symphony_fl.data.examples import Example, load_examples
from symphony_fl.data.tables import Table
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.learning.skills.base import SkillError, Task
from symphony_fl.learning.skills.datasets.prompt_answer import Progress
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, Stamp, read_stamp
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.chains import Reference
from symphony_fl.sources.tools.environments.limits import TOKEN_CHARACTERS
from symphony_fl.sources.tools.environments.skill import GENERATED, EnvironmentSkill
from symphony_fl.sources.tools.judge import Judge
from symphony_fl.sources.tools.requests import check_conversations, read_requests
from symphony_fl.sources.tools.starter.dialogues import Dialogue
from symphony_fl.sources.tools.survey import Survey, survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.messages import DECLINE, TODAY, Message
from symphony_fl.tools.tool import Signature
from symphony_fl.tools.toolkit import Toolkit

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.learning.prompts.task_form import TaskForm
    from symphony_fl.sources.tools.composer import Composer, Composition
    from symphony_fl.sources.tools.writing import Writer

UNSERVED = "no tool"
INCOMPLETE = "missing value"
MIN_DIVIDED = 4  # tools; fewer are not divided among agents
SPARE_TOKENS = 16  # of a turn in training, beyond the right call
UNWRITTEN = "unwritten"  # the origin of a held-out task that only names its kind
ADVICE = "allow a tool that lists valid values, add `examples` to a schema, or give --examples"

_surveys: WeakKeyDictionary[Toolkit, dict[bool, Survey]] = WeakKeyDictionary()  # by `invents_cells`


@dataclass(frozen=True)
class WrittenRequest(Example):
    """A `dialogue` up to one of the user's turns, which is shown with the tools `offered`.

    Attributes
    ----------
    tool : the one that the dialogue is about, if any.
    kind : the tool that is due, `UNSERVED` or `INCOMPLETE`.
    references : those among the calls that are due.
    must_stop : whether those calls fail, so that a reply must follow.
    """

    dialogue: Dialogue = field(kw_only=True)
    offered: Sequence[Signature] = field(kw_only=True)
    tool: str = field(kw_only=True)
    kind: str = field(kw_only=True)
    references: Sequence[Reference] = field(kw_only=True)
    must_stop: bool = field(kw_only=True)


@dataclass(frozen=True)
class ToolSkill(EnvironmentSkill):
    """Dialogues with tools, which are written as `play` says, besides the user's in the file `questions`.

    Attributes
    ----------
    invents_cells : no tool runs for a written dialogue, so that no real value becomes a target.
    writer : as in `RowsOptions`.
    load_writer : returns the writer for a policy; with `is_local`, one that repeats its results.
    """

    invents_cells: bool = False
    play: RequestsOptions = field(default_factory=RequestsOptions)
    questions: str = ""
    writer: str = ""
    load_writer: Any = field(default=None, compare=False)
    fixed_options: ClassVar[tuple[str, ...]] = ("stop", "metric", "rewards", "template")
    input_column: ClassVar[str] = "request"
    held_out_note: ClassVar[str] = "scoring dialogues that a model wrote; name DATA for real ones"

    @property
    def path(self) -> str:
        return GENERATED

    def _index_tools(self) -> dict[str, Signature]:
        return {tool["name"]: tool for tool in self.load_toolkit().signatures[""]}

    @cached_property
    def tool_names(self) -> list[str]:
        """The names of all tools."""
        return [tool["name"] for tool in self.load_toolkit().signatures[""]]

    @cached_property
    def own_tools(self) -> list[str]:
        """The tools of this agent. Simulated agents divide the servers if there are enough, or else the tools."""
        agents = self.partition.agents
        if agents < 2 or len(self.tool_names) < MIN_DIVIDED:
            return self.tool_names
        units = [list(server.validators) for server in self.load_toolkit().servers]
        if len(units) < agents or sum(map(len, units)) < len(self.tool_names):
            units = [[name] for name in self.tool_names]
        random.Random(self.partition.seed).shuffle(units)
        own = units[self.agent % len(units) :: agents]
        return [name for name in self.tool_names if any(name in unit for unit in own)]

    def begin_conversation(self) -> None:
        if self.checks:
            self.load_toolkit().keep_objects()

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

    def is_tested(self, prompt: str) -> bool:
        """Return whether a prompt is that of a test row."""
        return self._test is not None and self._test.find(prompt) is not None

    def draw_held_out(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Return the test rows, or else tasks for all tools that `write_tasks` completes."""
        if self.test:
            return self.test_tasks()
        kinds = [UNSERVED] * int(count * self.play.unserved + 0.5)
        tools = rng.permutation(self.tool_names).tolist()
        kinds += islice(cycle(tools), count - len(kinds))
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

    def load_examples(self) -> Sequence[Dialogue]:
        """Return the user's examples. Raises SkillError."""
        return _convert_examples(self, read_stamp(self.questions)) if self.questions else ()

    def read_examples(self) -> RowSet:
        """Return the rows of the user's examples, without calling a tool. Raises SkillError."""
        rows = self._load(self.questions, self.split, None, deduplicate=False)
        with self._naming_errors():
            check_conversations(self.questions, rows, with_logs=True)
        return rows

    def add_needed(self, tools: set[str]) -> set[str]:
        """Return the tools with those that provide their ids, or that an example calls with them."""
        from symphony_fl.sources.tools.examples import list_calls

        called = ({call["name"] for call in list_calls(one)} for one in self.load_examples())
        return self.load_survey().add_providers(tools.union(*(names for names in called if names & tools)))

    def select_own(self) -> dict[str, Signature]:
        """Return this agent's tools with all that they need, by name."""
        names = self.add_needed(set(self.own_tools))
        return {name: tool for name, tool in self._index_tools().items() if name in names}

    def build_composer(
        self, writer: Writer, tools: dict[str, Signature], names: Sequence[str], rng: random.Random
    ) -> Composer:
        """Return a composer of dialogues about some of the tools, for which the writer first thinks of values."""
        from symphony_fl.sources.tools.composer import Composer  # loads torch
        from symphony_fl.sources.tools.examples import collect_values
        from symphony_fl.sources.tools.moments import draw_day
        from symphony_fl.sources.tools.plans import Planner

        written = writer.write_values([tools[name] for name in names], rng)
        stated = collect_values(self.load_examples())
        today = draw_day(rng) if self.checks else None
        planner = Planner(
            self.open_trials(), self.load_survey(), written, stated, today, self.play.incomplete, rng
        )
        characters = TOKEN_CHARACTERS * self.limits.observation_tokens
        return Composer(tools, planner, writer, self.play.group if self.writer else 0, characters, rng)

    def compose_dialogues(
        self, writer: Writer, kinds: Sequence[str], rng: random.Random
    ) -> list[Composition]:
        """Return a dialogue for each tool or `UNSERVED`, with all tools on offer. A program words any that is left."""
        tools = self._index_tools()
        names = sorted(self.load_survey().add_providers(tools.keys() & kinds))
        composer = self.build_composer(writer, tools, names, rng)
        plans = [plan for kind in kinds if kind in tools and (plan := composer.planner.draw(kind, names))]
        pairs = zip(composer.word_plans(plans), plans, strict=True)
        compositions = [worded or composer.compose(plan) for worded, plan in pairs]
        compositions += [
            composer.decline(composer.draw_unrelated(list(tools))) for kind in kinds if kind not in tools
        ]
        return compositions

    def build_task(self, composition: Composition, offered: Sequence[Signature], rng: random.Random) -> Task:
        """Return the task of a dialogue. All of it is taught, and an episode starts after one of the user's turns."""
        dialogue = composition.dialogue
        messages = dialogue.messages
        turns = [index + 1 for index, one in enumerate(messages) if one.role == "user"]
        cut = rng.choice([*turns, turns[-1]])
        calls = [call for one in takewhile(lambda one: one.calls, messages[cut:]) for call in one.calls]
        is_last = cut == turns[-1] and len(messages) - 1 not in dialogue.unlearned
        kind = composition.tool or UNSERVED
        answer = format_calls(calls) or messages[cut].text or DECLINE
        example = WrittenRequest(
            1,
            messages[cut - 1].text,
            tuple(row for one in messages[:cut] for row in _flatten_message(one)),
            (answer,),
            {TODAY: str(dialogue.today or "")},
            dialogue=dialogue,
            offered=offered,
            tool=composition.tool,
            kind=kind if calls or kind == UNSERVED else INCOMPLETE,
            references=composition.references if is_last else (),
            must_stop=not is_last,
        )
        prompt = " ".join(one.text for one in messages[:cut] if one.role == "user")
        return Task(self.name, prompt, answer, self._find_level(kind), example=example)

    def select_tools(self, task: Task, signatures: list[Signature]) -> list[Signature]:
        return list(task.example.offered) if isinstance(task.example, WrittenRequest) else signatures

    def render(self, form: TaskForm, base: Any, task: Task, history: Sequence[tuple[str, str]]) -> Prompt:
        from symphony_fl.sources.tools.targets import encode_targets
        from symphony_fl.tools.formats import Turn

        prompt = super().render(form, base, task, history)
        scenario = prompt.scenario
        if scenario is None or scenario.is_request or scenario.follow_ups:
            return prompt
        calls = find_calls(task.answer) or []
        scenario = replace(scenario, brief_from=len(calls) + 1 if calls else 0)
        if isinstance(written := task.example, WrittenRequest):
            lengths = [len(scenario.format.write_turn(Turn("", [call]))) for call in calls]
            turn_tokens = scenario.limits.turn_tokens  # a batch waits for its longest turn
            scenario = replace(
                scenario,
                limits=replace(
                    scenario.limits,
                    turn_tokens=min(turn_tokens, max(lengths, default=turn_tokens) + SPARE_TOKENS),
                ),
                last_turn=len(calls) + (written.must_stop or not calls),
                brief_from=len(calls) + 1,
                is_dry=self.invents_cells,
                list_targets=lambda: list(encode_targets(base, form, written.offered, written.dialogue)),
            )
        return replace(prompt, scenario=scenario)

    def verify(self, task: Task, completion: str) -> float:
        wanted = find_calls(task.answer) or []
        if not isinstance(task.example, WrittenRequest):
            real = replace(self, invents_cells=False) if self.invents_cells else self
            return float(Judge(real.open_trials(), real.load_survey).accepts(completion, wanted))
        judge = Judge(self.open_trials(), self.load_survey)
        written = task.example
        return float(judge.accepts(completion, wanted, written.references, must_stop=written.must_stop))

    def break_down(self, task: Task, completion: str, score: float) -> dict[str, float]:
        if isinstance(task.example, WrittenRequest):
            kind = task.example.kind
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


def _flatten_message(message: Message) -> list[dict[str, str]]:
    """Return a message and its results as a row holds them."""
    text = f"{message.text}\n{format_calls(list(message.calls))}".strip()
    return [
        {"role": message.role, "content": text},
        *({"role": "tool", "content": one} for one in message.results),
    ]


@lru_cache(maxsize=4)
def _convert_examples(skill: ToolSkill, stamp: Stamp) -> list[Dialogue]:
    from symphony_fl.sources.tools.examples import convert_example  # loads torch

    trials = skill.open_trials()
    return [
        convert_example(one, trials)
        for one in skill.read_examples().examples
        if not skill.is_tested(one.prompt)
    ]


@lru_cache(maxsize=1)
def _write_held_out(skill: ToolSkill, policy: Policy, kinds: tuple[str, ...]) -> list[Task]:
    """Return as many tasks as `kinds`, which are the same before and after training."""
    rng = random.Random(0)
    written = skill.compose_dialogues(skill.load_writer(policy, is_local=True), kinds, rng)
    if not written:
        raise SkillError(f"--tools: no sampled call succeeded; {ADVICE}")
    offered = skill.load_toolkit().signatures[""]
    return [skill.build_task(one, offered, rng) for one in islice(cycle(written), len(kinds))]


@lru_cache(maxsize=64)
def _list_kinds(kinds: tuple[str, ...]) -> RowSet:
    table = Table(GENERATED)
    table.extend(enumerate(({"prompt": kind} for kind in kinds), start=1))
    return RowSet(load_examples(table, prompt="prompt", require_answer=False, use_layout=False))
