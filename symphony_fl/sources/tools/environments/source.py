"""The kind of source for environments and tools."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import fields as list_fields
from dataclasses import replace
from typing import TYPE_CHECKING, Any, cast

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import task_form
from symphony_fl.build.sources import PlanContext, Report, Source, Values
from symphony_fl.config.learning import GRPOOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.names import list_names, normalize_name
from symphony_fl.errors import printable
from symphony_fl.learning.model.model_check import choose_plain_rank
from symphony_fl.learning.skills.answers import infer_metric
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.row_sets import RowSet
from symphony_fl.sources.tools.environments.limits import THINKING_TOKENS, choose_limits
from symphony_fl.sources.tools.environments.logs import DEMONSTRATION, ORIGINAL
from symphony_fl.sources.tools.environments.skill import DECLARE, EnvironmentSkill, list_kinds
from symphony_fl.sources.tools.environments.tasks import IDENTITY, MAX_KINDS
from symphony_fl.sources.tools.starter.adapter import STARTER_KINDS, StarterAdapter
from symphony_fl.sources.tools.starter.location import STARTER
from symphony_fl.tools.episode import Limits, Transcript, start_episodes
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.toolkit import Toolkit
from symphony_fl.training.choices import ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.selfplay.common_start import Teacher
    from symphony_fl.tools.formats import ToolFormat
    from symphony_fl.training.duration import Costs

SAMPLE_ROWS = 500  # that decide the metric and the limits
GENERATED_TASKS = 10_000
WARM_START_STEPS = 16
TYPICAL_TOKENS = 55  # of an episode with two calls; also the decoding steps of a batch
DISTINCT_TOKENS = 10  # that each further episode of a group adds, since equal ones are computed once
MAX_UNRETRIEVED = 64  # tools
_LIMITS = tuple(field.name for field in list_fields(Limits))


class Environments(Source):
    """Environments and tools, with or without rows. GRPO learns from the outcomes of whole episodes."""

    name = "environments"
    noun = "an environment or tools (kind: environments)"
    skill: type[EnvironmentSkill] = EnvironmentSkill
    selfplay = "none"  # the only choice
    own_options: tuple[str, ...] = (
        "env",
        "tools",
        "episodes",
        "kinds",
        "generated_tasks",
        "warm_start",
        "warm_start_tools",
        *_LIMITS,
    )
    unused_options: tuple[str, ...] = ("documents", "labels", "stop", "multiline", "unlabelled")
    exported_options = (
        *("name", "kind", "metric", "prompt", "template", "layout", "max_new_tokens", "generated_tasks"),
        *_LIMITS,
        "episodes",
    )
    load_arguments = ("env", "tools")
    min_steps = 30

    def detect(self, paths: Sequence[str], options: Values) -> bool:
        return bool(options.get("env") or options.get("tools"))

    def prepare_options(self, options: Values, earlier: RowsOptions | None) -> Values:
        options = ({"episodes": earlier.episodes} if earlier and earlier.has_tools else {}) | options
        if options.get("source") or options.get("files"):
            return options | self.selector
        if not options.get("env"):
            raise LocalRecipeError(
                "--tools: also name the rows with the tasks, or an --env that generates them"
            )
        return {"generated_tasks": GENERATED_TASKS} | options | self.selector

    def infer_tasks(self, plan: PlanContext) -> Values:
        tool_format = load_format(plan)
        thinking = plan.recipe.tasks.thinking
        skill = cast(EnvironmentSkill, build_row_skill(plan.recipe, plan.recipe.tasks.rows[0]))
        try:
            sets = [
                part.load_rows()
                for part in replace(skill, metric="reward").list_parts()[: len(skill.files) or 1]
            ]
            toolkit = skill.load_toolkit()
        except SkillError as error:
            raise LocalRecipeError(str(error)) from None
        check_count(toolkit)
        examples = sets[0].examples
        has_reward = toolkit.has_reward
        sample = examples[:: -(-len(examples) // SAMPLE_ROWS)]
        values: Values = choose_limits(plan.model, tool_format, toolkit.signatures.values(), sample, thinking)
        answers = [one.answers for one in sample if one.answers]
        if not (has_reward or skill.rewards or answers):
            raise LocalRecipeError(
                "nothing judges the episodes; add get_reward(), --reward, or a column of answers"
            )
        if plan.given.get("metric"):
            values["metric"] = plan.given["metric"]
        elif has_reward or not answers:
            values["metric"] = "reward"
        elif any(examples.answer_column in (one.columns.get(ORIGINAL) or ()) for one in sample):
            values["metric"] = "tool_calls"
        else:
            values["metric"] = infer_metric(answers)
        try:
            replace(skill, metric=values["metric"]).check_declarations()
        except SkillError as error:
            raise LocalRecipeError(str(error)) from None
        if values["metric"] != "reward":
            values["answer"] = examples.answer_column
        if examples.prompt_column != IDENTITY and not (examples.conversational or examples.template):
            values["prompt"] = examples.prompt_column
        if plan.given.get("levels") != "none":
            values["kinds"] = _choose_kinds(sets)
        return {"rows": [values | choose_warm_start(plan, tool_format) | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        parts = ["step", "loss", "penalty", "order"]
        if not plan.recipe.tasks.thinking:  # a given call would skip the reasoning
            parts.append("exploration")
        if getattr(plan.recipe.reward, "use", "") == "curriculum":
            parts.append("reward")
        if general["exchange"]["selection"]["name"] == "topk":
            parts.append("exchange")
        skill = cast(EnvironmentSkill, build_row_skill(plan.recipe, plan.recipe.tasks.rows[0]))
        if not plan.recipe.privacy.epsilon and _has_logs(replace(skill, metric="reward")):
            parts.append("demonstrations")
        elif getattr(plan.recipe.learner, "supervised", 0):
            raise LocalRecipeError(
                "learner.supervised: with tools, it needs logs, and a run that is not private"
            )
        choices = select_parts("tools", *parts)
        if not plan.recipe.open_ended:
            choices += select_parts("text", "decay")
        return ExplainedValues(choices)

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        lines = self.describe_tools(plan, recipe)
        if getattr(recipe.learner, "supervised", 0):
            lines.append(
                "logs       an episode starts at the request, and the logged turns are supervised targets"
            )
        return lines

    def describe_tools(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        """Return the plan's lines about the tools and the episodes."""
        rows = recipe.tasks.rows[0]
        toolkit = cast(EnvironmentSkill, build_row_skill(recipe, rows)).load_toolkit()
        names = list(dict.fromkeys(tool["name"] for tools in toolkit.signatures.values() for tool in tools))
        is_native = load_format(plan).is_native
        form = "in the model's own format" if is_native else "called as name(key=value)"
        lines = {"tools": f"{list_names(names)}, {form}", "kinds": list_names(rows.kinds)}
        if rows.kinds and plan.on_devices:
            lines["kinds"] += "; these names are sent to the devices"
        lines["episode"] = (
            f"up to {rows.max_turns} turns of {rows.turn_tokens} tokens; a result may have "
            f"{rows.observation_tokens} tokens and take {rows.tool_seconds:g} s"
        )
        if any(map(toolkit.can_close, toolkit.samples.values())):
            lines["episode"] += "; close() cleans up, and is not a tool"
        if starter := self.find_starter(recipe):
            lines["start"] = starter.describe()
        elif rows.warm_start:
            lines["warm start"] = (
                f"{rows.warm_start} steps on made-up episodes with {rows.warm_start_tools} tools"
            )
        described = [f"{name:<10} {printable(text, 400)}" for name, text in lines.items() if text]
        return described + _describe_access(toolkit, is_dry=rows.cells == "invented")

    def list_constraints(self, rows: RowsOptions) -> Iterable[tuple[str, object, str]]:
        yield "kind", rows.has_tools, "needs tasks.rows.env or tasks.rows.tools"
        yield "generated_tasks", rows.env and not (rows.source or rows.files), "needs an env, and no rows"
        yield (
            "kinds",
            len(set(rows.kinds)) == len(rows.kinds) <= MAX_KINDS,
            f"must be at most {MAX_KINDS} distinct names",
        )
        yield "kinds", rows.levels == "auto", "needs levels auto"
        yield "warm_start_tools", rows.warm_start, "needs warm_start above 0"

    def check_recipe(self, recipe: Recipe) -> None:
        teaches = getattr(recipe.learner, "supervised", 0)
        for key, is_valid, fix in (
            ("learner", isinstance(recipe.learner, GRPOOptions), "must be 'grpo'"),
            ("learner.supervised", not (teaches and recipe.privacy.epsilon), "must be 0 in a private run"),
            ("strategy", recipe.strategy.name != "centralized", "cannot be 'centralized'"),
            ("selfplay", recipe.selfplay.name == self.selfplay, f"must be {self.selfplay!r}"),
            (
                "adapter.kind",
                recipe.adapter.kind in STARTER_KINDS or not self.find_starter(recipe),
                "must be 'lora' or 'cores' with the starter",
            ),
            (
                "adapter.rank",
                choose_plain_rank(recipe.adapter.kind, recipe.adapter.rank),
                "must be at least 2 for cores",
            ),
            ("feedback", recipe.feedback.name == "none", "must be 'none'"),
            ("tasks.prompt", recipe.tasks.prompt == "chat", "must be 'chat'"),
            (
                "tasks.skills",
                len(recipe.tasks.skills) == 1,
                "must have one skill; a dict in --env can hold several",
            ),
            (
                "tasks.rows.warm_start",
                not (recipe.adapter.start and recipe.tasks.rows[0].warm_start),
                "must be 0 after --from",
            ),
        ):
            if not is_valid:
                raise RecipeError(f"{key}: for an environment or tools, it {fix}")

    def check_privacy(self, recipe: Recipe) -> None:
        if recipe.tasks.rows[0].generated_tasks:
            raise RecipeError("--epsilon and --audit: concern rows, but this environment generates its tasks")

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: EnvironmentSkill, report: Report) -> None:
        """Judge an episode without calls of each kind, so that faults of `reset` and the rewards show early."""
        from symphony_fl.learning.model.text_model import load_text_model
        from symphony_fl.tools.formats import Turn

        if getattr(recipe.learner, "supervised", 0) and not _has_logs(skill):
            report(f"warning: {skill.path}: has no logs with calls, so learner.supervised has no effect here")
        check_servers(skill, report)
        model = load_text_model(recipe.model.name, recipe.model.revision)
        form = task_form(recipe)
        for part in skill.list_parts()[: len(skill.files) or 1]:
            firsts = {kind: index for index, kind in reversed(list(enumerate(list_kinds(part.load_rows()))))}
            tasks = [part.get_task(index) for index in sorted(firsts.values())[:MAX_KINDS]]
            episodes = start_episodes([form.prompt(model, task) for task in tasks])
            for episode in episodes:
                ids = episode.scenario.format.write_turn(Turn("Done."))
                episode.add_turn(ids, [0.0] * len(ids))
                if not (
                    episode.opening.strip() or any(one["content"].strip() for one in part.chat(tasks[0]))
                ):
                    fix = "return its text from reset, or name the rows' input column with --prompt"
                    raise SkillError(f"{part.path}: the tasks have no prompt; {fix}")
            scores = part.score(tasks, list(map(Transcript.of, episodes)))[1]
            if solved := sum(score == 1 for score in scores):
                report(
                    f"warning: {part.path}: {solved} of {len(tasks)} tried tasks get the full reward without any call"
                )
        skill.load_toolkit().close()

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> EnvironmentSkill:
        return self.skill(
            env=rows.env,
            tools=tuple(rows.tools),
            kinds=tuple(rows.kinds),
            generated_tasks=rows.generated_tasks,
            limits=Limits(**rows.model_dump(include=set(_LIMITS))),
            is_plain=rows.episodes == "plain",
            **fields,
        )

    def find_starter(self, recipe: Recipe) -> StarterAdapter | None:
        rows = recipe.tasks.rows[0]
        return StarterAdapter(recipe, rows.warm_start) if rows.warm_start_tools == STARTER else None

    def build_warm_start(self, recipe: Recipe) -> Teacher | None:
        from symphony_fl.sources.tools.environments.warm_start import RATE, WarmStart
        from symphony_fl.training.scaling import choose_scale

        if not (rows := recipe.tasks.rows[0]).warm_start:
            return None
        skill = cast(EnvironmentSkill, build_row_skill(recipe, rows))
        toolsets = list(skill.load_toolkit().signatures.values()) if rows.warm_start_tools == "own" else []
        # Stored runs with plain episodes must rebuild their start, whose rate ignored the weights.
        scale = choose_scale(recipe, by_weights=rows.episodes != "plain")
        return WarmStart(toolsets, rows.warm_start, recipe.seed, RATE * scale.rate_factor)

    def adjust_costs(self, recipe: Recipe, costs: Costs) -> Costs:
        thoughts = recipe.tasks.thinking * THINKING_TOKENS
        lengths = costs.prompt + TYPICAL_TOKENS, DISTINCT_TOKENS + thoughts, TYPICAL_TOKENS + 2 * thoughts
        return costs._replace(**dict(zip(("prompt", "completion", "longest"), lengths, strict=True)))

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        from symphony_fl.sources.tools.environments.warm_start import BATCH

        if starter := self.find_starter(recipe):
            return starter.estimate_seconds(costs), 0.0
        return recipe.tasks.rows[0].warm_start * costs.train(BATCH), 0.0


ENVIRONMENTS = Environments()


def load_format(plan: PlanContext) -> ToolFormat:
    """Return the model's format of calls. Raises RecipeError without a chat template."""
    from symphony_fl.tools.formats import choose_tool_format

    if not plan.chat:
        raise LocalRecipeError(
            f"{plan.model.name}: tools need a model with a chat template, such as an instruct one"
        )
    return choose_tool_format(plan.model.tokenizer, plan.recipe.tasks.thinking)


def choose_warm_start(plan: PlanContext, tool_format: ToolFormat) -> Values:
    """Return the options of `tasks.rows` that teach the format of calls to a model without one."""
    values: Values = {}
    if not (plan.recipe.tasks.thinking or tool_format.is_native or plan.recipe.adapter.start):
        values["warm_start"] = WARM_START_STEPS
    # All devices need the same start, and their tools are private.
    if plan.on_devices and plan.given.get("warm_start", values.get("warm_start")):
        values["warm_start_tools"] = "invented"
    return values


def check_count(toolkit: Toolkit) -> None:
    """Raise RecipeError if a prompt would show too many tools."""
    if (count := max(map(len, toolkit.signatures.values()))) > MAX_UNRETRIEVED:
        raise LocalRecipeError(
            f"--tools: {count} tools, but this run shows all in each prompt, and takes at most {MAX_UNRETRIEVED}; "
            "name fewer, or give the tools alone, and leave tasks.rows.checks on"
        )


def check_servers(skill: EnvironmentSkill, report: Report) -> None:
    """Report doubtful settings of the MCP servers."""
    for server in skill.load_toolkit().servers:
        for warning in server.list_warnings():
            report(f"warning: {printable(warning, 800)}")


def _describe_access(toolkit: Toolkit, *, is_dry: bool) -> list[str]:
    """Return the plan's lines that name every tool, by whether training executes it."""
    groups = (
        ("executed", Access.READS, "they only read"),
        ("executed", Access.DISPOSABLE, "their data is disposable, or has a reset"),
        ("compared", Access.WRITES, "they may write, so their calls are only validated"),
        ("compared", Access.UNDECLARED, f"they may write, so their calls are only validated. {DECLARE}"),
        ("compared", Access.NEVER, 'they have no code, or are outside "allow"'),
    )
    lines = [
        f"{label:<10} {printable(', '.join(names), 8000)}: {reason}"
        for label, access, reason in groups
        if (names := toolkit.list_names(access))
    ]
    if is_dry:
        lines.append(f"{'':<10} only --test rows execute any; tasks.rows.cells=real lets training do so too")
    return lines


def _has_logs(skill: EnvironmentSkill) -> bool:
    """Return whether any training file has demonstrations."""
    parts = skill.list_parts()[: len(skill.files) or 1]
    return any(DEMONSTRATION in part.load_rows().examples.column_names for part in parts)


def _choose_kinds(sets: Sequence[RowSet]) -> list[str]:
    """Return the kinds of task in the rows; none if they are too many to be kinds, or only one."""
    kinds = Counter(kind for rows in sets for kind in list_kinds(rows) if kind)
    spellings = {normalize_name(kind): kind for kind, _ in reversed(kinds.most_common())}
    return sorted(spellings.values()) if 1 < len(spellings) <= MAX_KINDS else []
