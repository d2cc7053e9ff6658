"""A skill defined by a user's rows and a metric or reward functions.

    {"prompt": "What is the capital of France?", "answer": "Paris"}

With test data, all of it is evaluated and none of its prompts is trained on. Without, the tenth of the prompts that
`is_reserved` selects is held out. Rows are grouped into levels (labels, or length classes), so that the curriculum and
the shared reward have a choice to make within a single skill.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import cached_property, partial
from itertools import zip_longest
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, Self

import numpy as np

from symphony_fl.data.examples import Example, RoleCheck
from symphony_fl.data.independent_rows import PublicForm
from symphony_fl.data.tables import DataError
from symphony_fl.data.templates import parse_template, split_template
from symphony_fl.data.units import Unit
from symphony_fl.learning.skills.answers import score_answer, score_fields
from symphony_fl.learning.skills.base import SkillError, Task, Vote, check_difficulty, is_reserved
from symphony_fl.learning.skills.datasets.protected import split_units
from symphony_fl.learning.skills.datasets.row_sets import (
    LENGTH_LEVELS,
    Partition,
    RowSet,
    RowSource,
    assign_levels,
    hash_prompt,
    load_row_set,
    read_stamp,
    select_validation_rows,
    split_rows,
)
from symphony_fl.learning.skills.datasets.unlabelled import Unlabelled, load_unlabelled, split_unlabelled
from symphony_fl.learning.skills.questions import ONE_LINE
from symphony_fl.learning.skills.reward_functions import RewardFunctions

Progress = Callable[[str], None]


class QueryResult(NamedTuple):
    """A query as it was run, and its result."""

    sql: str
    columns: tuple[str, ...]
    rows: list[tuple[Any, ...]]


@dataclass(frozen=True)
class PromptAnswer:
    """A skill whose tasks are rows. Files are read on first use; `RowsOptions` describes the settings.

    Attributes
    ----------
    stop, chat_stop : strings that end a completion of a plain prompt, and of a chat prompt.
    has_levels : whether rows are grouped into levels.
    max_steps : training steps of the run, for reward functions.
    agent : the agent whose file or partition `generate` draws from.
    description, example_requests : public texts by which requests are routed to the skill.
    validation : number of rows that are set aside for validation, over all `files`.
    check_roles : finds the conversations that the model's chat template rejects, which are skipped.
    skips_reasoning : close a reasoning block that the chat template opens, because the targets have no reasoning.
    unlabelled : a file of further rows, whose answers are unknown.
    keeps_duplicates : train on every row of a prompt, so that no row displaces another.
    canaries : made-up rows that are added to each training file.
    privacy_unit : in a private run, the column that names the units, or empty for rows. The training rows are then
        read and divided independently of each other, and none is evaluated.
    """

    name: str
    source: str
    split: str
    metric: str
    prompt: str
    answer: str
    max_new_tokens: int
    stop: tuple[str, ...] = ONE_LINE
    chat_stop: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    config: str = ""
    test: str = ""
    test_split: str = "test"
    template: str = ""
    labels: tuple[str, ...] = ()
    has_levels: bool = False
    partition: Partition = field(default_factory=Partition)
    rewards: RewardFunctions | None = None
    reward_range: tuple[float, ...] = (0.0, 1.0)
    max_steps: int = 0
    agent: int = 0
    description: str = ""
    example_requests: tuple[str, ...] = ()
    _: KW_ONLY  # subclasses have positional fields after these
    validation: int = 0
    layout: str = "plain"
    check_roles: RoleCheck | None = None
    skips_reasoning: bool = False
    unlabelled: str = ""
    keeps_duplicates: bool = False
    canaries: int = 0
    privacy_unit: str | None = None
    label_map: tuple[str, ...] = ()
    checks: bool = False
    reads_source: ClassVar[bool] = False  # a request's prompt and answer show the agent's private data
    runs_tools: ClassVar[bool] = False  # a completion is the transcript of an episode
    fixed_options: ClassVar[tuple[str, ...]] = ()  # that `symphony eval` cannot change
    input_column: ClassVar[str] = ""  # of new inputs, if the run names none
    held_out_note: ClassVar[str] = ""  # about the evaluation without test data
    level_column: ClassVar[str] = ""  # by which partitions are reported; empty: the answer

    @property
    def difficulties(self) -> range:
        """The levels: one per label or length class, or only 1 without `has_levels`. An agent may lack some."""
        return range(1, 1 + ((len(self.labels) or len(LENGTH_LEVELS) + 1) if self.has_levels else 1))

    @property
    def path(self) -> str:
        """The source of this agent's training rows."""
        return self.files[self.agent % len(self.files)] if self.files else self.source

    @property
    def has_rewards(self) -> bool:
        """Whether the user's code judges the completions."""
        return self.rewards is not None

    @property
    def is_protected(self) -> bool:
        """Whether the training rows are those of a private run."""
        return self.privacy_unit is not None

    @cached_property
    def frame(self) -> tuple[str, str]:
        """The template's fixed text before and after a row's input."""
        return split_template(self.template) if self.template else ("", "")

    def list_parts(self) -> list[Self]:
        """Return this skill as each of its agents holds it."""
        return [replace(self, agent=agent) for agent in range(len(self.files) or self.partition.agents)]

    @staticmethod
    def read_file(path: str) -> Iterable[dict[str, Any]] | None:
        """Return the rows of a file in a subclass's own format, or None to read it as a table."""
        return None

    def load_rows(self, progress: Progress | None = None) -> RowSet:
        """Return all rows of this agent's training source, without duplicate prompts. Raises SkillError."""
        self._require_path()
        return self._load(self.path, self.split, progress, deduplicate=True)

    def load_test(self, progress: Progress | None = None) -> RowSet | None:
        """Read the test source, if there is one. Raises SkillError."""
        return self._load(self.test, self.test_split, progress, deduplicate=False) if self.test else None

    @cached_property
    def _rows(self) -> RowSet:
        """All rows of this agent's training source, read on first use."""
        return self.load_rows()

    @cached_property
    def _test(self) -> RowSet | None:
        """The rows of the test source, read on first use; None without one."""
        return self.load_test()

    @cached_property
    def own_rows(self) -> np.ndarray:
        """Indices of the rows that this agent trains on."""
        if self.is_protected:
            return np.array(sorted(index for unit in self.list_units() for index in unit.indices), np.int64)
        with self._naming_errors(f"{self.path}: "):
            shares = split_rows(self._rows, self._test, self.partition, self._validation_hashes)
        return shares[self.agent % len(shares)]

    def list_units(self) -> list[Unit]:
        """Return the units that this agent trains on in a private run. Raises SkillError."""
        with self._naming_errors(f"{self.path}: "):
            shares = split_units(self._rows, self._test, self.partition, self.privacy_unit or "", self.labels)
        return shares[self.agent % len(shares)]

    def invent_cells(self) -> dict[str, Any]:
        """Return the cells that a made-up row needs besides its prompt and answer."""
        return {}

    @cached_property
    def validation_tasks(self) -> tuple[Task, ...]:
        """Rows that are neither trained on nor held out. Agents of a simulation all get the same."""
        if not self.validation:
            return ()
        if self.files:
            share = -(-self.validation // len(self.files))
            parts = [replace(self, files=(), source=file, validation=share) for file in self.files]
            return tuple(_interleave([part.validation_tasks for part in parts])[: self.validation])
        return self._select_validation_tasks()

    def _select_validation_tasks(self) -> tuple[Task, ...]:
        """Return up to `validation` trainable rows of this agent's source as tasks, chosen by prompt hash."""
        indices = select_validation_rows(self._rows, self._test, self.validation)
        return tuple(map(self.get_task, indices.tolist()))

    @cached_property
    def _validation_hashes(self) -> frozenset[int]:
        """Prompt hashes of the validation tasks."""
        return frozenset(hash_prompt(task.prompt) for task in self.validation_tasks)

    @cached_property
    def _reserved_hashes(self) -> frozenset[int]:
        """Prompt hashes of the rows that are held out when there is no test data."""
        return frozenset(self._rows.examples.hashes[self._rows.reserved].tolist())

    @cached_property
    def _levels(self) -> np.ndarray:
        """Each row's level, from 1: by its label or its length class, or always 1 without `has_levels`."""
        if not self.has_levels:
            return np.ones(len(self._rows.examples), dtype=np.int64)
        with self._naming_errors(f"{self.path}: "):
            return assign_levels(self._rows, self.labels, sum(map(len, self.frame)))

    @cached_property
    def rows_by_level(self) -> dict[int, np.ndarray]:
        """Indices of this agent's training rows, for each level that has any."""
        levels = self._levels[self.own_rows]
        return {int(level): self.own_rows[levels == level] for level in np.unique(levels)}

    def count_levels(self) -> list[int]:
        """Return the number of this agent's training rows at each level."""
        return [len(self.rows_by_level.get(level, ())) for level in self.difficulties]

    @cached_property
    def pooled_counts(self) -> list[int]:
        """The number of rows at each level, over all agents of a simulation. A device counts only its own."""
        parts = [
            replace(self, files=(), source=source, partition=Partition(), validation=0).count_levels()
            for source in self.files or [self.source]
        ]
        return list(map(sum, zip(*parts, strict=True)))

    def weigh_levels(self) -> dict[int, float]:
        """Return the prior probability of each level of this agent's rows.

        A label counts with the square root of its row count, which lessens label skew without repeating a few rows all
        the time. A length class counts with its row count.
        """
        sizes = {
            level: len(rows) ** (0.5 if self.labels else 1.0) for level, rows in self.rows_by_level.items()
        }
        total = sum(sizes.values())
        return {level: size / total for level, size in sizes.items()}

    @cached_property
    def tasks(self) -> tuple[Task, ...]:
        """All rows of the training source as tasks, held-out ones included."""
        return tuple(map(self.get_task, range(len(self._rows.examples))))

    def get_task(self, index: int) -> Task:
        """Return the task of a row of the training source."""
        return self._make_task(self._rows.examples[index], int(self._levels[index]))

    def build_example(self) -> Task:
        """Return the task that a plan shows."""
        return self.get_task(0)

    def find_training_task(self, prompt_hash: int) -> Task | None:
        """Return the task of the source's row with this `hash_prompt`, unless it is held out."""
        index = self._rows.find_index(prompt_hash)
        return None if index is None or self.is_held_out((task := self.get_task(index)).prompt) else task

    def test_tasks(self) -> list[Task]:
        """Return every row of the test data as a task; none without test data."""
        return [] if self._test is None else [self._make_task(example) for example in self._test.examples]

    def draw_held_out(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Return all test data, or else up to `count` held-out rows. Raises SkillError if there are none.

        Agents of a simulation all get the same. Protected rows are never held out.
        """
        if self.test or self.is_protected:
            return self.test_tasks()
        if self.files:
            parts = [replace(self, files=(), source=file) for file in self.files]
            drawn = [part._draw_reserved(rng, count) for part in parts]  # noqa: SLF001
            tasks = _interleave(drawn)[:count]
        else:
            tasks = self._draw_reserved(rng, count)
        if not tasks:
            problem = f"rows of {self.name!r}: too few to hold any out; add rows, or name test data"
            raise SkillError(". ".join([problem, *self._rows.examples.report()]))
        return tasks

    def write_tasks(self, policy: Any, tasks: Sequence[Task]) -> Sequence[Task]:
        """Return held-out tasks in their final wording, if the base model of `policy` writes that."""
        return tasks

    def _draw_reserved(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Draw up to `count` distinct tasks from the tenth of the training source that is held out."""
        reserved = self._rows.reserved
        count = min(count, int(reserved.sum()))
        chosen: dict[int, None] = {}
        while len(chosen) < count:  # rejection sampling: stored runs were evaluated on these draws
            index = int(rng.integers(len(reserved)))
            if reserved[index]:
                chosen[index] = None
        return list(map(self.get_task, chosen))

    def locate(self, example: Example) -> str:
        """Return the file row of a held-out example for a message, such as "row 12"; empty if it was generated."""
        if self._test is not None:
            return self._test.examples.locate_row(example.number)
        for file in self.files or [self.source]:
            rows = self._load(file, self.split, None, deduplicate=True)
            if (match := rows.find(example.prompt)) is not None and match.number == example.number:
                return f"{Path(file).name}, " * bool(self.files) + rows.examples.locate_row(example.number)
        return ""

    def is_held_out(self, prompt: str) -> bool:
        """Return whether a prompt is for validation, or in the test data or, without any, in the reserved tenth."""
        if self.validation and hash_prompt(prompt) in self._validation_hashes:
            return True
        if self._test is not None:
            return self._test.find(prompt) is not None
        return is_reserved(prompt) or (self.layout == "auto" and hash_prompt(prompt) in self._reserved_hashes)

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        """Draw one of this agent's rows, of the given level if it has any.

        Without levels and a partition, held-out rows can be drawn too; `draw_training_task` filters them out.
        """
        if difficulty is not None:
            check_difficulty(self.difficulties, difficulty, self.name)
        if not self.has_levels and self.partition.method == "none":
            return self.get_task(int(rng.integers(len(self._rows.examples))))
        rows = self.rows_by_level.get(difficulty or 0, self.own_rows)
        return self.get_task(int(rows[rng.integers(len(rows))]))

    @cached_property
    def own_unlabelled(self) -> list[tuple[Unlabelled, np.ndarray]]:
        """The training source and the `unlabelled` file, with the indices of this agent's rows without answers."""
        parts = [(self.path, True, self.partition)]
        if self.unlabelled:
            parts.append(
                (
                    self.unlabelled,
                    False,
                    Partition("iid", agents=len(self.files)) if self.files else self.partition,
                )
            )
        local_parts = []
        for path, only_blank, partition in parts:
            with self._naming_errors():
                rows = load_unlabelled(self._describe_source(path, self.split, True), only_blank=only_blank)
                shares = split_unlabelled(rows, partition)
            local_parts.append((rows, shares[self.agent % len(shares)]))
        return local_parts

    def count_unlabelled(self) -> int:
        """Return the number of this agent's rows without answers."""
        return sum(len(indices) for _, indices in self.own_unlabelled)

    def draw_unlabelled(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Draw up to `count` of this agent's rows without answers. None is held out or has an answer elsewhere."""
        blank, blank_rows = self.own_unlabelled[0]
        other, other_rows = self.own_unlabelled[-1]
        total = self.count_unlabelled()
        examples = [
            blank.examples[blank_rows[at]]
            if at < len(blank_rows)
            else other.examples[other_rows[at - len(blank_rows)]]
            for at in rng.choice(total, min(count, total), replace=False)
        ]
        return [
            self._make_task(replace(example, answers=()))
            for example in examples
            if not self.is_held_out(example.prompt) and self._rows.find(example.prompt) is None
        ]

    def derive_columns(self, seed: Example, text: str) -> dict[str, Any]:
        """Return the reward functions' columns for a new input `text` that has the answer of the row `seed`.

        The answer is copied and a single prompt column becomes `text`. Others would describe `seed`, and are None.
        """
        examples = self._rows.examples
        fields = parse_template(self.template).fields if self.template else (examples.prompt_column,)
        answer = examples.answer_column.partition(".")[0] if self.metric != "reward" else ""
        columns = {name: value if name == answer else None for name, value in seed.columns.items()}
        return columns | ({fields[0]: text} if len(fields) == 1 and not examples.conversational else {})

    def request(self, text: str) -> Task:
        """Return a task without an answer for a user's input, rendered by the template like a row."""
        before, after = self.frame
        return Task(self.name, before + self.extract_input(text) + after, "", origin="requested")

    def request_row(self, text: str, row: Mapping[str, Any], folder: Path) -> Task | None:
        """Return the task for an input if other cells of its row change it. Its paths are relative to `folder`."""
        return None

    def add_context(self, question: str, document: str, *, may_quote: bool) -> tuple[str, str]:
        """Return a request's question with the context that it needs, and the name of any private file it quotes.

        An empty question declines the request.
        """
        return question, ""

    def render(self, form: Any, base: Any, task: Task, history: Sequence[tuple[str, str]]) -> Any:
        """Return a task's `Prompt` if the skill renders it itself; None for the usual prompt of `chat`."""
        return None

    def extract_reply(self, completion: str) -> tuple[str, str]:
        """Return the part of a completion that addresses the user, and the reason if there is none."""
        return completion, ""

    def inspect_answers(self, answers: Sequence[tuple[Task, str, float]]) -> dict[str, float]:
        """Return further statistics of an evaluation's tasks, completions and scores."""
        return {}

    def build_vote(self, task: Task) -> Vote | None:
        """Return the vote that chooses a task's answer; None for the greedy completion."""
        return None

    def describe_answer(self, answer: str) -> str:
        """Return text to show below an answer, such as the rows that a query returns."""
        return ""

    def run_answer(self, answer: str) -> QueryResult | None:
        """Return the result of an answer, if the skill's answers are queries. Raises SqlError if it fails."""
        return None

    def stamp_source(self) -> str:
        """Return a text that changes with the data from which a skill that `reads_source` answers."""
        return f"{self.path} {read_stamp(self.path)}"

    def begin_conversation(self) -> None:
        """Let the following requests share their state, if the skill has any."""

    def extract_input(self, prompt: str) -> str:
        """Return a prompt without the template's fixed text."""
        before, after = self.frame
        framed = prompt.startswith(before) and prompt.endswith(after)
        return prompt.removeprefix(before).removesuffix(after) if framed else prompt

    def restore_example(self, task: Task) -> Task:
        """Return a task with `example` set to the row of its prompt, or None if there is none.

        Tasks from the episodic memory need this, since it stores only prompt and answer.
        """
        return replace(task, example=self._rows.find(task.prompt))

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return the row's messages, or the prompt as one user message."""
        if task.example is not None and task.example.messages:
            return [dict(message) for message in task.example.messages]
        return [{"role": "user", "content": task.prompt}]

    def verify(self, task: Task, completion: str) -> float:
        """Score a completion in [0, 1] by the metric; under `reward`, by the rescaled reward functions."""
        if self.metric == "reward":
            return self.score([task], [completion])[1][0]
        return score_answer(self.metric, *_prepare_scoring(task, completion))

    def verify_fields(self, task: Task, completion: str) -> dict[str, float]:
        """Return the score of each field of the answer; none if the metric has no fields."""
        return score_fields(self.metric, *_prepare_scoring(task, completion))

    def break_down(self, task: Task, completion: str, score: float) -> dict[str, float]:
        """Return the scores that are reported by name besides a completion's `score`: by default its fields'."""
        return self.verify_fields(task, completion)

    def list_public_fields(self) -> Sequence[str]:
        """Return the names of `break_down` that the recipe holds, which are reported however rare they are."""
        return ()

    def score(
        self,
        tasks: Sequence[Task],
        texts: Sequence[str],
        completion_ids: Sequence[list[int]] | None = None,
        step: int = 0,
    ) -> tuple[list[float], list[float]]:
        """Return each completion's training reward, and its score in [0, 1] by the metric.

        Rewards come from the reward functions (NaN where all gave None), or else equal the scores. Under the metric
        `reward`, a score is the reward rescaled from `reward_range` and clipped.
        """
        if self.rewards is None:
            scores = list(map(self.verify, tasks, texts, strict=True))
            return scores, scores
        prompts: list[Any] = [task.prompt for task in tasks]
        if any(task.example is not None and task.example.messages for task in tasks):
            prompts = list(map(self.chat, tasks))
            for messages, task in zip(prompts, tasks, strict=True):
                if task.example is not None and task.example.prefill:
                    messages.append({"role": "assistant", "content": task.example.prefill})
        rows = [{} if task.example is None else task.example.columns for task in tasks]
        names = dict.fromkeys(name for row in rows for name in row)
        columns = {name: [row.get(name) for row in rows] for name in names}
        ids = [[] for _ in texts] if completion_ids is None else list(completion_ids)
        answers = [task.answer for task in tasks]
        rewards = self.rewards(
            prompts,
            texts,
            ids,
            columns,
            step=step,
            max_steps=self.max_steps,
            answers=answers,
            source=self.name,
        )
        if self.metric != "reward":
            return rewards, list(map(self.verify, tasks, texts, strict=True))
        low, high = self.reward_range
        scaled = [0.0 if math.isnan(reward) else (reward - low) / (high - low) for reward in rewards]
        return rewards, np.clip(scaled, 0.0, 1.0).tolist()

    def _require_path(self) -> None:
        """Raise SkillError if this agent has no training source."""
        if not self.path:
            raise SkillError(
                f"rows of {self.name!r}: no data; set tasks.rows.source, or start the device with "
                f"symphony up --data {self.name}=PATH"
            )

    def _make_task(self, example: Example, level: int = 1) -> Task:
        """Build a row's task at difficulty `level`. Its answer is the first accepted one, or empty if there is none."""
        return Task(self.name, example.prompt, next(iter(example.answers), ""), level, example=example)

    def _load(self, path: str, split: str, progress: Progress | None, *, deduplicate: bool) -> RowSet:
        """Read a file, folder or hub split with this skill's column options. Raises SkillError.

        `deduplicate` keeps only the first row with each prompt.
        """
        with self._naming_errors():
            return self._read(self._describe_source(path, split, deduplicate), progress)

    def _describe_source(self, path: str, split: str, deduplicate: bool) -> RowSource:
        """Return the loading options, also the cache key, for a source read with this skill's columns and metric."""
        # A sheet or hub configuration does not apply to test data of another file type.
        config = self.config if not self.path or Path(path).suffix == Path(self.path).suffix else ""
        mapping = self.prompt, self.answer, self.template
        every_reply = self.rewards is None  # the columns that a reward function reads describe the last reply
        return RowSource(
            path,
            split,
            config,
            *mapping,
            self.metric,
            deduplicate and not self.keeps_duplicates,
            self.layout,
            self.labels,
            every_reply,
            self.check_roles,
            self.canaries if deduplicate else 0,
            self._describe_public_form() if deduplicate and self.is_protected else None,
            self.label_map,
        )

    def _describe_public_form(self) -> PublicForm:
        """Return the facts about protected rows that the test rows show."""
        if self._test is None:
            return PublicForm()
        return PublicForm(tuple(self._test.examples.column_names), self._test.examples.columns.notation)

    def _read(self, source: RowSource, progress: Progress | None) -> RowSet:
        """Load a source's rows as prompts and answers. Subclasses override this to read other kinds of source."""
        return load_row_set(source, progress, self.read_file)

    @contextmanager
    def _naming_errors(self, where: str = "") -> Iterator[None]:
        """Re-raise OSError and DataError as a SkillError that starts with the skill's name and `where`."""
        try:
            yield
        except (OSError, DataError) as error:
            raise SkillError(f"rows of {self.name!r}: {where}{str(error).removeprefix(where)}") from None


def _prepare_scoring(task: Task, completion: str) -> tuple[tuple[str, ...], str]:
    """Return the accepted answers, and the completion after its prefill if the answer includes the prefill."""
    if task.example is None:
        return (task.answer,), completion
    prefill = task.example.prefill
    return task.example.answers, prefill + completion if task.answer.startswith(prefill) else completion


def _interleave(parts: Sequence[Sequence[Task]]) -> list[Task]:
    """Return one task from each part in turn, until all parts are exhausted."""
    return [task for turn in zip_longest(*parts) for task in turn if task is not None]


def stop_of(metric: str) -> tuple[str, ...]:
    """Return a metric's default stop strings for plain prompts."""
    return () if metric in ("contains", "python", "tool_calls", "reward") else ONE_LINE


def _score_one(metric: str, answer: str, completion: str) -> float:
    """Score a completion against a single accepted `answer` with the named metric."""
    return score_answer(metric, [answer], completion)


METRICS: dict[str, Callable[[str, str], float]] = {
    name: partial(_score_one, name)
    for name in ("exact", "match", "numeric", "f1", "contains", "math", "python")
}
"""(answer, completion) -> score, by the metric's name."""
