"""`symphony_fl.load`: a trained model that answers texts, conversations and rows as its run evaluated them."""

from __future__ import annotations

import copy
import hashlib
import logging
import math
import os
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol

import numpy as np

from symphony_fl.build.components import install_sources
from symphony_fl.build.learners import recipe_policy, task_form
from symphony_fl.build.resources import plan_serving
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.resources import Resources
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.values import is_conversation
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.sampling import complete_greedily, decode_completions
from symphony_fl.learning.skills.base import MIN_SUPPORT
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skipped import LogitsNotFinite
from symphony_fl.requests.aggregation import describe_replaced
from symphony_fl.serving.answer_reader import AnswerReader, Prediction
from symphony_fl.serving.exported import is_export, list_load_arguments, read_export, replace_inputs
from symphony_fl.serving.finished_run import ADAPTER, FinishedRun, RunAgent, load_policy
from symphony_fl.serving.input_rows import RowRenderer
from symphony_fl.serving.replies import TextSkill, keep_preamble, render_input, select_skill
from symphony_fl.serving.run_folder import latest_run
from symphony_fl.storage.folders import named_run, symphony_folder
from symphony_fl.tools.episode import Approve

__all__ = ["SAMPLE_ROWS", "HasFolder", "Prediction", "Predictor", "load"]

SAMPLE_ROWS = 200  # that decide how columns are read

logger = logging.getLogger(__name__)


class Predictor:
    """One agent's adapter with its run's prompts. Create it with `load`.

    Predictors of one base model share its weights, so call them from one thread at a time.

    Attributes
    ----------
    recipe : the run's recipe.
    labels : the labels that the run was trained on; empty unless its answers recur.
    approve : decides on each tool call that may write; with None, such calls are returned instead.
    """

    def __init__(
        self,
        recipe: Recipe,
        adapter: Path | None,
        *,
        agent: int = 0,
        skill: str = "",
        resources: Resources | None = None,
    ) -> None:
        self.recipe = recipe
        self._adapter = adapter
        install_sources(recipe)
        selected = select_skill(recipe, skill)
        self.skill: TextSkill | None = (
            replace(selected, agent=agent) if isinstance(selected, PromptAnswer) else selected
        )
        self.labels: tuple[str, ...] = selected.labels if isinstance(selected, PromptAnswer) else ()
        self.reader = AnswerReader(recipe, selected)
        self._placement = plan_serving(recipe, resources or Resources(at_once=1))
        self.approve: Approve | None = None
        self._frozen: tuple[Policy, np.ndarray] | None = None

    @classmethod
    def from_run(cls, run: FinishedRun, agent: RunAgent, skill: str = "") -> Predictor:
        """Return the predictor of a loaded run's agent."""
        return cls(
            run.select_recipe(agent),
            agent.home / ADAPTER,
            agent=agent.number,
            skill=skill,
            resources=run.resources,
        )

    def __call__(self, item: Any, *, constrain: bool = True) -> Prediction:
        """Answer one text, list of messages or row. See `predict`."""
        return self.predict([item], constrain=constrain)[0]

    def predict(
        self,
        inputs: Iterable[Any],
        *,
        column: str = "",
        constrain: bool = True,
        max_new_tokens: int | None = None,
    ) -> list[Prediction]:
        """Answer inputs greedily, and return one prediction for each in their order.

        Parameters
        ----------
        inputs : texts, lists of messages or rows as dicts; or a `pandas.DataFrame` or `datasets.Dataset`.
        column : the rows' input column, if it is not the one that the run was trained on.
        constrain : read the answer in each completion; see `Prediction`. Replaced answers are counted in a logged
            warning. With False, every answer is the whole completion, and tool calls are not checked.
        max_new_tokens : the limit of a completion; by default the run's.

        Raises
        ------
        DataError
            The rows lack the input columns, or the inputs are of another type.
        """
        items = _list_inputs(inputs)
        rows = [item for item in items if isinstance(item, Mapping)]
        render: Callable[[Policy, Any], Prompt] = self.render_text
        if rows:
            if len(rows) < len(items):
                raise DataError("inputs must be all texts, all lists of messages or all rows")
            names = list(dict.fromkeys(str(name) for row in rows for name in row))
            render = RowRenderer(self.recipe, self.skill, names, rows[:SAMPLE_ROWS], column).render
        predictions = self.answer_all(items, render, constrain=constrain, max_new_tokens=max_new_tokens)
        if count := sum(prediction.replaced for prediction in predictions):
            logger.warning(describe_replaced(count, len(predictions)))
        return predictions

    @property
    def runs_tools(self) -> bool:
        """Whether answers are episodes with tools."""
        return isinstance(self.skill, PromptAnswer) and self.skill.runs_tools

    def permit_calls(self, execute: bool | Approve) -> Predictor:
        """Set `approve` as `load` describes, and return this predictor. Raises RecipeError if the run has no tools."""
        if not (isinstance(execute, bool) or callable(execute)):
            raise RecipeError(f"execute = {execute!r:.60}: must be True, False or a function")
        if execute and not self.runs_tools:
            raise RecipeError("execute: the model was not trained with tools; remove the argument")
        self.approve = (lambda call: True) if execute is True else execute or None
        return self

    def freeze(self) -> Predictor:
        """Return a copy that keeps the current adapter, even if a running device replaces its file."""
        frozen = copy.copy(self)
        policy = self._load_policy()
        frozen._frozen = policy, policy.get().copy()  # noqa: SLF001
        return frozen

    def remove_adapter(self) -> Predictor:
        """Return a copy that answers with the base model, for comparison."""
        policy = self._load_policy()
        plain = copy.copy(self)
        plain._frozen = policy, np.zeros_like(policy.get())  # noqa: SLF001
        return plain

    def _load_policy(self) -> Policy:
        """Install the run's skills and adapter, since another run may have used this process since the last call."""
        install_sources(self.recipe)
        if self._frozen is None:
            if self._adapter is None:  # a merged export, which a zero adapter leaves as it is
                policy = recipe_policy(self.recipe, 0, self._placement)
                policy.set(policy.initial(0))
                return policy
            return load_policy(self.recipe, self._adapter, self._placement)
        policy, vector = self._frozen
        policy.set(vector)
        return policy

    def compute_fingerprint(self) -> list[str]:
        """Return texts that change with the weights, the recipe, the skill, the chat template or a database."""
        policy = self._load_policy()
        parts = [
            policy.base.digest.hex(),
            hashlib.sha256(policy.get().tobytes()).hexdigest(),
            self.recipe.to_json(),
        ]
        if task_form(self.recipe).chat:
            parts.append(str(policy.base.transformers_tokenizer().chat_template))
        if isinstance(self.skill, PromptAnswer) and self.skill.reads_source:
            parts.append(self.skill.stamp_source())
        return [*parts, self.skill.name if self.skill else ""]

    def answer_all(
        self,
        items: Sequence[Any],
        render: Callable[[Policy, Any], Prompt],
        *,
        constrain: bool,
        max_new_tokens: int | None,
    ) -> list[Prediction]:
        """Load the adapter, convert each item to a prompt with `render`, and return one greedy prediction per item.

        A RowError, as an item or raised by `render`, becomes that prediction's `problem`. `predict` has the options.
        """
        policy = self._load_policy()
        predictions: dict[int, Prediction] = {}
        prompts: dict[int, Prompt] = {}
        for index, item in enumerate(items):
            try:
                if isinstance(item, RowError):
                    raise item
                prompts[index] = render(policy, item)
            except RowError as error:
                predictions[index] = Prediction("", None, str(error))
        limit = max_new_tokens or self.recipe.learner.max_new_tokens
        if self.approve is None:
            batch = list(prompts.values())
            with keep_preamble(policy, batch):
                completed = self._complete(policy, batch, limit, constrain)
            predictions |= zip(prompts, completed, strict=True)
        else:  # one at a time, so that their effects follow the order of the inputs
            for index, prompt in prompts.items():
                assert prompt.scenario is not None
                permitted = replace(prompt, scenario=replace(prompt.scenario, approve=self.approve))
                (predictions[index],) = self._complete(policy, [permitted], limit, constrain)
        return [self._add_rows(predictions[index]) for index in range(len(items))]

    def _add_rows(self, prediction: Prediction) -> Prediction:
        """Run the answer if it is a query, and return the prediction with its rows or its error."""
        if prediction.problem or not isinstance(self.skill, PromptAnswer):
            return prediction
        try:
            result = self.skill.run_answer(prediction.answer)
        except SqlError as error:
            return replace(prediction, error=error.detail)
        return replace(prediction, **result._asdict()) if result else prediction

    def render_text(self, policy: Policy, text: str | None) -> Prompt:
        """Return the run's prompt for a text. Raises RowError if the text is missing or blank."""
        if not text or not text.strip():
            raise RowError("the input is empty")
        return render_input(policy, self.recipe, self.skill, text)

    def _complete(
        self, policy: Policy, prompts: list[Prompt], limit: int, constrain: bool
    ) -> list[Prediction]:
        """Complete prompts greedily with up to `limit` tokens; with `constrain`, read the answer in each completion.

        A prompt that exceeds the context or gives non-finite logits gets a prediction with a `problem`.
        """
        skips: Counter[str] = Counter()
        reader = self.reader if constrain else AnswerReader(self.recipe, None)
        prompts = prompts if constrain else list(map(_remove_checks, prompts))
        predictions: dict[int, Prediction] = {}
        for batch, rollout in complete_greedily(
            policy.forward(train=False),
            policy.base.tokenizer,
            prompts,
            [len(prompt.text) for prompt in prompts],
            max_new_tokens=limit,
            skips=skips,
            end_ids=policy.base.end_ids,
        ):
            is_label = self.reader.is_classifier and not self.recipe.tasks.thinking
            confidences = rollout.logprobs.sum(1).exp().tolist() if is_label else rollout.confidences()
            for index, text, confidence in zip(batch, rollout.texts, confidences, strict=True):
                predictions[index] = reader.read(policy, prompts[index], text, confidence)
            for row, support in rollout.support.items():
                index = batch[row]
                ids = rollout.completion_ids[row : row + 1]
                (written,) = decode_completions(policy.base.tokenizer, [prompts[index]], ids)
                predictions[index] = replace(
                    predictions[index], completion=written, unsure=support < MIN_SUPPORT
                )
        problem = f"the prompt and its answer exceed the model's context of {policy.base.context} tokens"
        if skips[LogitsNotFinite.name]:
            cause = "the model's logits are not finite"
            problem = cause if skips.total() == skips[LogitsNotFinite.name] else f"{cause}, or {problem}"
        return [predictions.get(index, Prediction("", None, problem)) for index in range(len(prompts))]


class HasFolder(Protocol):
    """The result of a run."""

    @property
    def folder(self) -> Path:
        """The run's directory."""
        ...


def load(
    run: str | Path | HasFolder | None = None,
    *,
    agent: int = 0,
    skill: str = "",
    database: str | Path = "",
    env: str = "",
    tools: str | Path | Sequence[str | Path] = (),
    execute: bool | Approve = False,
) -> Predictor:
    """Load a trained agent for predictions.

    Parameters
    ----------
    run : a run's directory, name or `Result`, or the export of a run on a database or with tools; by default
        the run that finished last.
    agent : the agent whose adapter is used.
    skill : the skill whose prompts apply, if the run has several.
    database : an SQLite file, a folder of tables or a PostgreSQL URL to answer from; by default the agent's own.
        An export needs one.
    env, tools : the environment as "file.py:Class", and files of tools; by default the run's. An export needs them.
    execute : whether to run tool calls that may write, or a function that decides for each call, given its `name`
        and `arguments`. By default they are returned as `Prediction.calls`.

    Raises
    ------
    FolderError
        There is no such run, or it has not finished.
    RecipeError
        The run has no such agent, or its adapters are on devices.
    """
    if not isinstance(run, str | Path | None):
        run = run.folder
    files = list(map(str, [tools] if isinstance(tools, str | Path) else tools))
    inputs = {key: one for key, one in {"database": str(database), "env": env, "tools": files}.items() if one}
    if run is not None and is_export(folder := named_run(run)):
        recipe, adapter = read_export(folder)
        if agent or not inputs:
            needed = "database=PATH_OR_URL" if "database" in list_load_arguments(recipe) else "env= or tools="
            raise RecipeError(f"{folder}: an export holds one agent and no data; pass {needed}, and no agent")
        return Predictor(replace_inputs(recipe, inputs), adapter, skill=skill).permit_calls(execute)
    finished = FinishedRun(latest_run(symphony_folder() / "runs") if run is None else named_run(run))
    if not 0 <= agent < len(finished.agents):
        raise RecipeError(f"agent = {agent}: must be 0 to {len(finished.agents) - 1}")
    if inputs:
        chosen = finished.agents[agent]
        recipe = replace_inputs(finished.select_recipe(chosen), inputs)
        adapter = chosen.home / ADAPTER
        return Predictor(recipe, adapter, skill=skill, resources=finished.resources).permit_calls(execute)
    return Predictor.from_run(finished, finished.agents[agent], skill).permit_calls(execute)


def _remove_checks(prompt: Prompt) -> Prompt:
    """Return a prompt whose completion is the model's own."""
    return replace(prompt, vote=None, scenario=prompt.scenario and replace(prompt.scenario, converse=None))


def _list_inputs(inputs: Any) -> list[Any]:
    """Convert a list, DataFrame or Series to texts, None for missing ones, or dict rows; a conversation becomes a row.

    Raises DataError for a single input, or an item of another type.
    """
    if isinstance(inputs, str | bytes | os.PathLike | Mapping) or is_conversation(inputs):
        raise DataError("predict takes a list of inputs; call the predictor itself for a single one")
    if hasattr(inputs, "notna"):  # a DataFrame or a Series
        inputs = inputs.astype(object).where(inputs.notna(), None)
        inputs = inputs.to_dict("records") if inputs.ndim == 2 else inputs
    items: list[Any] = []
    for item in map(_convert_arrays, inputs):
        if is_conversation(item):
            items.append({"messages": item})
        elif isinstance(item, Mapping):
            items.append({str(name): value for name, value in item.items()})
        elif item is None or (isinstance(item, float) and math.isnan(item)):
            items.append(None)
        elif isinstance(item, str):
            items.append(item)
        else:
            raise DataError(
                f"input {len(items)} must be a text, a list of messages or a dict, got {item!r:.60}"
            )
    return items


def _convert_arrays(value: Any) -> Any:
    """Recursively replace NumPy arrays, which pandas makes of nested lists, by Python lists."""
    if isinstance(value, Mapping):
        return {key: _convert_arrays(item) for key, item in value.items()}
    if isinstance(value, np.ndarray):
        value = value.tolist()
    return list(map(_convert_arrays, value)) if isinstance(value, list) else value
