"""A skill whose answers are episodes."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from functools import cached_property, lru_cache, partial
from statistics import fmean
from typing import TYPE_CHECKING, Any, ClassVar

import numpy as np

from symphony_fl.data.examples import Example
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.data.units import Unit
from symphony_fl.learning.skills.base import SkillError, Task
from symphony_fl.learning.skills.datasets.prompt_answer import Progress, PromptAnswer
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, hash_prompt, read_stamp
from symphony_fl.learning.skills.reward_functions import check_rewards
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.environments.logs import (
    DEMONSTRATION,
    ORIGINAL,
    get_demonstration,
    list_calls,
    list_follow_ups,
    pair_results,
)
from symphony_fl.sources.tools.environments.tasks import (
    IDENTITY,
    KIND_COLUMNS,
    MESSAGES,
    generate_rows,
    list_cells,
    name_kind,
    read_rows,
)
from symphony_fl.storage.transcripts import parse_transcript
from symphony_fl.tools.arguments import match_name
from symphony_fl.tools.episode import FAILURES, Episode, Limits, Scenario, Transcript
from symphony_fl.tools.messages import Message, choose_today, read_messages, read_today
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.short_calls import parse_calls, to_identifier
from symphony_fl.tools.tool import Signature, ToolkitError
from symphony_fl.tools.toolkit import ROUTE, RouteError, Toolkit, load_toolkit
from symphony_fl.tools.worker import get_worker

if TYPE_CHECKING:
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.learning.prompts.task_form import TaskForm

GENERATED = "generated tasks"  # the `path` of a skill without rows
WEAK_SCORE = 0.75
DECLARE = (
    'In their file, name those that only read (READ_ONLY = [...], or a server\'s "read_only"), or declare test data '
    '(DISPOSABLE = True, or "disposable": true)'
)


@dataclass(frozen=True)
class EnvironmentSkill(PromptAnswer):
    """Tasks that a model solves with tools. `RowsOptions` describes the settings. Its levels are `kinds` and a rest."""

    env: str = ""
    tools: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()
    generated_tasks: int = 0
    limits: Limits = field(default_factory=Limits)
    is_plain: bool = False
    runs_tools: ClassVar[bool] = True
    fixed_options: ClassVar[tuple[str, ...]] = ("stop",)

    @property
    def difficulties(self) -> range:
        return range(1, 2 + len(self.kinds) * self.has_levels)

    @property
    def path(self) -> str:
        return super().path or (GENERATED if self.generated_tasks else "")

    @property
    def has_rewards(self) -> bool:
        return self.rewards is not None or self.load_toolkit().has_reward

    @property
    def level_column(self) -> str:  # type: ignore[override]
        """The first column that tells kinds of task apart."""
        return next(iter(_list_kind_columns(self._rows)), "")

    def load_toolkit(self) -> Toolkit:
        """Return the environment and the tools. Raises ToolkitError."""
        return load_toolkit(self.env, self.tools, self.rewards.entries if self.rewards else (), self.is_plain)

    def check_declarations(self) -> None:
        """Raise ToolkitError if the score needs the results of tools about which their owner has said nothing."""
        undeclared = self.load_toolkit().list_names(Access.UNDECLARED)
        if undeclared and (self.has_rewards or self.metric != "tool_calls"):
            raise ToolkitError(
                f"--tools: the score needs the results of {', '.join(undeclared):.1000}, but training and evaluation "
                f"call tools with arbitrary arguments, and these may write. {DECLARE}"
            )

    def _read(self, source: RowSource, progress: Progress | None) -> RowSet:
        toolkit = self.load_toolkit()  # before anything else imports its files
        if source.path in ("", GENERATED):
            return generate_rows(list_cells(toolkit), self.generated_tasks)
        rows = read_rows(source, read_stamp(source.path), self.is_plain)
        if source.protected is None:  # a plan's made-up rows lack the arguments of `reset`
            _check_rows(rows, toolkit, source.path)
        return rows

    def list_units(self) -> list[Unit]:
        _check_rows(self._rows, self.load_toolkit(), self.path)
        return super().list_units()

    def invent_cells(self) -> dict[str, Any]:
        return {ROUTE: next(iter(self.load_toolkit().signatures))}

    @cached_property
    def _levels(self) -> np.ndarray:
        return _assign_levels(self._rows, self.kinds if self.has_levels else ())

    def request(self, text: str) -> Task:
        """Return the task of a user's input. With several environments, it starts with `NAME:`."""
        name, _, rest = text.partition(":")
        route = {ROUTE: name} if name and name in self.load_toolkit().signatures else {}
        task = super().request(rest.strip() if route else text)
        columns = route | ({self.prompt: task.prompt} if self.prompt else {})
        return replace(task, example=Example(0, task.prompt, (), (), columns))

    def chat(self, task: Task) -> list[dict[str, str]]:
        messages = task.example.columns.get(MESSAGES) if task.example and task.example.number else None
        return list(messages or super().chat(task))

    def select_tools(self, task: Task, signatures: list[Signature]) -> list[Signature]:
        """Return those of the tools that a task's prompt offers."""
        return signatures

    def render(self, form: TaskForm, base: Any, task: Task, history: Sequence[tuple[str, str]]) -> Prompt:
        from symphony_fl.learning.prompts.targets import close_reasoning
        from symphony_fl.tools.formats import choose_tool_format

        toolkit = self.load_toolkit()
        messages = self.chat(task)
        tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
        is_request = task.example is None or not task.example.number
        if not is_request:
            self.check_declarations()
        row = {"prompt": messages} | _list_columns(task.example)
        if is_request and self.generated_tasks:
            cell = next(
                (one for one in map(dict, list_cells(toolkit)) if one.get(ROUTE) == row.get(ROUTE)), {}
            )
            row = cell | {"seed": 0} | row
        toolkit.bind(row, pads=True)  # so that a bad cell costs its row, not the batch
        signatures = self.select_tools(task, toolkit.signatures[toolkit.route(row)])
        cells = task.example.columns if task.example and not self.is_plain else {}
        earlier = (
            read_messages([*({"role": role, "content": text} for role, text in history), *messages])
            if self.checks
            else []
        )
        if not self.is_plain:  # the run's tools replace those that the row lists
            messages, _ = tool_format.convert_messages(messages)

        def render(opening: str) -> Prompt:
            """Return the prompt with the text from `reset`, which a request replaces if it is a generated task."""
            added = "" if is_request and self.generated_tasks else tool_format.escape(opening)
            opened = _append_text(messages, added)
            prompt = form.render_messages(
                base, *tool_format.offer_tools(form.add_context(opened, history), signatures)
            )
            return prompt if form.thinking else replace(prompt, text=close_reasoning(prompt.text))

        scenario = Scenario(
            self.load_toolkit,
            row,
            hash_prompt(task.prompt),
            lambda opening: render(opening).text,
            tool_format,
            self.limits,
            is_request,
            follow_ups=list_follow_ups(cells),
            demonstration=get_demonstration(cells),
            logged=pair_results(get_demonstration(cells)),
            needs_reply=self.rewards is not None or self.metric not in ("reward", "tool_calls"),
        )
        if not self.checks:
            return replace(render(""), scenario=scenario)
        today = read_today(row) or (choose_today(earlier) if is_request else None)
        return _add_checks(base, form, replace(scenario, earlier=earlier), signatures, today)

    def extract_reply(self, completion: str) -> tuple[str, str]:
        """Return the last reply, or the result with which the environment ended the episode."""
        role, text = (parse_transcript(completion) or [("reply", completion)])[-1]
        if role == "call":
            return "", "the episode was over before this call"
        return (text, "") if role in ("reply", "result") else ("", text)

    def extract_calls(self, task: Task, completion: str) -> str:
        """Return all calls of an episode in the form of the rows' answers. A malformed one gets an empty name."""
        toolkit = self.load_toolkit()
        tools = toolkit.signatures[toolkit.route(_list_columns(task.example))]
        turns = [text for role, text in parse_transcript(completion) if role == "call"]
        return format_calls([call for text in turns for call in parse_calls(text, tools) or [{"name": ""}]])

    def verify(self, task: Task, completion: str) -> float:
        if self.metric == "reward":
            return self.score([task], [completion])[1][0]
        reply, _ = self.extract_reply(completion)
        if self.metric != "tool_calls" or self.is_plain:
            return super().verify(task, reply)
        calls = self.extract_calls(task, completion)
        if not find_calls(task.answer):  # any reply without a call is right
            return float(bool(reply) and not calls)
        return super().verify(task, calls)

    def break_down(self, task: Task, completion: str, score: float) -> dict[str, float]:
        kind = match_name(name_kind(_list_columns(task.example)), self.kinds)
        return {kind: score} if kind in self.kinds and len(self.kinds) > 1 else {}

    def inspect_answers(self, answers: Sequence[tuple[Task, str, float]]) -> dict[str, float]:
        """Count the tools that no episode called, in environments that often fail. Their names are private."""
        toolkit = self.load_toolkit()
        uncalled = 0
        for name, tools in toolkit.signatures.items():
            own = [
                (text, score)
                for task, text, score in answers
                if toolkit.route(_list_columns(task.example)) == name
            ]
            calls = "\n".join(
                step for text, _ in own for role, step in parse_transcript(text) if role == "call"
            )
            if own and fmean(score for _, score in own) < WEAK_SCORE:
                uncalled += len(
                    {to_identifier(tool["name"]) for tool in tools}
                    - {line.partition("(")[0] for line in calls.splitlines()}
                )
        return {"uncalled_tools": float(uncalled)}

    def score(
        self,
        tasks: Sequence[Task],
        texts: Sequence[str],
        completion_ids: Sequence[list[int]] | None = None,
        step: int = 0,
    ) -> tuple[list[float], list[float]]:
        """Return each episode's reward, the sum of `get_reward` and the reward functions, and its score.

        Without either, the metric on the final reply is the reward. A time-out or a lost server gives the lowest.
        """
        if not self.has_rewards:
            if self.metric == "reward":
                raise SkillError(
                    f"rows of {self.name!r}: metric reward needs get_reward() or reward functions"
                )
            return super().score(tasks, texts)
        if not all(isinstance(text, Transcript) for text in texts):
            raise SkillError(
                f"rows of {self.name!r}: rewards judge an environment after an episode, not a text"
            )
        episodes = [text.episode for text in texts if isinstance(text, Transcript)]
        judged = [index for index, episode in enumerate(episodes) if episode.ending not in FAILURES.values()]
        low, high = self.reward_range
        rewards = np.full(len(tasks), low, dtype=float)
        if judged:
            rewards[judged] = self._judge([tasks[i] for i in judged], [episodes[i] for i in judged], step)
        if self.metric != "reward":
            return rewards.tolist(), list(map(self.verify, tasks, texts, strict=True))
        return rewards.tolist(), np.nan_to_num((rewards - low) / (high - low)).clip(0, 1).tolist()

    def _judge(self, tasks: Sequence[Task], episodes: Sequence[Episode], step: int) -> list[float]:
        """Return the total reward of each episode, or NaN where every source of rewards gave None."""
        instances = [episode.instance for episode in episodes]
        totals = [math.nan] * len(tasks)
        if self.rewards is not None:
            rows = [_list_columns(task.example) for task in tasks]
            columns = {name: [row.get(name) for row in rows] for row in rows for name in row}
            if episodes[0].servers:
                columns["servers"] = [episode.servers for episode in episodes]
            call = partial(
                self.rewards,
                [
                    _append_text(self.chat(task), one.opening)
                    for task, one in zip(tasks, episodes, strict=True)
                ],
                [episode.messages for episode in episodes],
                [episode.ids for episode in episodes],
                columns | ({"environments": instances} if self.env else {}),
                step=step,
                max_steps=self.max_steps,
                answers=[task.answer for task in tasks],
                source=self.name,
            )
            totals = get_worker().run(call, None)
        own = episodes[0].toolkit.collect_rewards(instances, self.limits.tool_seconds)
        for index, reward in check_rewards(f"{self.env}.get_reward", own, len(own)).items():
            totals[index] = reward + (0.0 if math.isnan(totals[index]) else totals[index])
        return totals


def _add_checks(
    base: Any, form: TaskForm, scenario: Scenario, tools: Sequence[Signature], today: date | None
) -> Prompt:
    """Return the prompt of a scenario whose greedy turns are checked."""
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.tools.conversation import Conversation, encode_conversation

    def converse(later: Sequence[Message]) -> Conversation:
        messages = [*scenario.earlier, *later]
        encode = partial(encode_conversation, base, form, today)
        return Conversation(scenario.format, messages, tools, encode, today, retrieves=True)

    text = scenario.format.tokenizer.decode(converse(()).ids)
    return Prompt(
        text, whole=True, scenario=replace(scenario, render=lambda opening: text, converse=converse)
    )


def _append_text(messages: Sequence[dict[str, str]], text: str) -> list[dict[str, str]]:
    """Return the messages with the text from `reset` at the end of the last one."""
    *earlier, last = messages
    return [*earlier, last | {"content": last["content"] + text}]


def _list_columns(example: Example | None) -> dict[str, Any]:
    """Return the user's own columns of a row."""
    columns = example.columns if example else {}
    added = (IDENTITY, MESSAGES, DEMONSTRATION, ORIGINAL)
    own = {name: value for name, value in columns.items() if name not in added}
    return own | dict(columns.get(ORIGINAL) or {})


@lru_cache(maxsize=16)
def _assign_levels(rows: RowSet, kinds: tuple[str, ...]) -> np.ndarray:
    """Return each row's level, from 1: the position of its kind, or one more for any other kind."""
    levels = {kind: level for level, kind in enumerate(kinds, start=1)}
    return np.array([levels.get(match_name(kind, levels), len(kinds) + 1) for kind in list_kinds(rows)])


def _list_kind_columns(rows: RowSet) -> list[str]:
    """Return the columns that tell kinds of task apart."""
    names = rows.examples.column_names
    return [column for name in KIND_COLUMNS if (column := match_name(name, names)) in names]


@lru_cache(maxsize=16)
def _check_rows(rows: RowSet, toolkit: Toolkit, path: str) -> None:
    """Raise SkillError for the first row that no environment's `reset` can take, or that calls an unknown tool."""
    has_logs = DEMONSTRATION in rows.examples.column_names
    for index, example in enumerate(rows.examples if toolkit.env or has_logs else ()):
        try:
            toolkit.bind({"prompt": []} | _list_columns(example), pads=False)
        except RouteError as error:
            raise SkillError(f"{path}, {rows.examples.locate(index)}: {error}") from None
        known = {tool["name"] for tool in toolkit.signatures[toolkit.route(example.columns)]}
        for call in list_calls(get_demonstration(example.columns)):
            if call["name"] not in known:
                problem = f"the log calls {call['name']!r:.80}; add that tool, or remove the row"
                raise SkillError(f"{path}, {rows.examples.locate(index)}: {problem}")


def list_kinds(rows: RowSet) -> list[str]:
    """Return the kind of each row."""
    columns = {name: rows.examples.column(name) for name in _list_kind_columns(rows)}
    return [
        name_kind({name: values[index] for name, values in columns.items()})
        for index in range(len(rows.examples))
    ]
