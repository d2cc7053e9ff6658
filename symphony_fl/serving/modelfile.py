"""An Ollama Modelfile that reproduces a run's prompts.

Its Go template is derived from the model's chat template, by rendering conversations of placeholders. Fixed text is
written as Go string literals, so that none of it is read as template code.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.data.tool_calls import split_tools
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.serving.card_code import describe_skill
from symphony_fl.serving.exported import omits_joins
from symphony_fl.serving.input_rows import list_input_columns
from symphony_fl.serving.portable import adds_bos
from symphony_fl.serving.replies import select_skill
from symphony_fl.serving.tools.export import has_native_tools, has_tools
from symphony_fl.serving.tools.ollama import ToolTemplate, quote_text, translate_tools
from symphony_fl.tools.tool import Signature

MIN_CONTEXT = 8192
CONTEXT_EPISODES = 4  # an episode's token limit grows with the tools, and exceeds the length of their list
_SLOT = "\ue000"  # a private-use character that stands for a message
_TAG = re.compile(r"<[^<>\s]+>|\[/?[A-Z_]+\]")


def build_modelfile(
    recipe: Recipe, skill_name: str, report: Callable[[str], None], trained: Sequence[Signature] = ()
) -> str:
    """Return an Ollama Modelfile with a skill's prompt and stop strings, for a merged model in the same folder.

    `report` receives warnings about parts that Ollama cannot reproduce, and `trained` has the run's own tools. Raises
    SkillError for an unknown or ambiguous skill, and RecipeError for a model that cannot answer under Ollama.
    """
    if omits_joins(recipe):
        raise RecipeError(
            "--ollama: this model leaves out joins, which Ollama cannot add; export it without --ollama for sf.load, "
            "or train with tasks.rows.grammar=templates tasks.rows.candidates=0"
        )
    skill = select_skill(recipe, skill_name)
    form = describe_skill(recipe, skill_name or (skill.name if skill else recipe.tasks.skills[0]))
    if skill is None:
        form |= {"before": "", "after": ""}
    before = quote_text(form["before"])
    after = quote_text(form["after"])
    system = form.get("system", "")
    stops = list(form["stop"])
    runs_tools = getattr(skill, "runs_tools", False)
    tools = _translate_tools(recipe, split_tools(system)[0], trained)
    if tools is not None:
        system = split_tools(system)[0]  # clients send the tools
    elif runs_tools:
        raise RecipeError(f"--ollama: {_explain_tools(recipe)}")
    elif has_tools(recipe):
        raise RecipeError(f"--ollama: {_explain_tools(recipe)}, or train with tasks.tool_format=text")
    if recipe.tasks.prompt == "chat":
        skips_reasoning = "skips_reasoning" in form or (runs_tools and not recipe.tasks.thinking)
        template, end = _build_chat_template(recipe, system, before, after, skips_reasoning, tools)
        stops += [end] if end else []
    else:
        template = f"{before}{{{{ .Prompt }}}}{after}"
    lines = ["FROM .", f'TEMPLATE """{template}"""']
    if _fits_quotes(system):  # the template has any other as its default
        lines.append(f'SYSTEM """{system}"""')
    for stop in dict.fromkeys(stops):
        if _fits_quotes(stop):
            lines.append(f'PARAMETER stop """{stop}"""')
        else:
            report(f"warning: a Modelfile cannot hold the stop string {stop!r}; pass it with each request")
    if form.get("stop_after"):
        report("warning: Ollama cannot stop after a marked answer, so completions may continue beyond it")
    if len(list_input_columns(skill)) > 1 or getattr(skill, "reads_source", False):
        report("note: the run's prompts have several parts; the model card shows the text to send")
    settings = {"temperature": 0, "repeat_penalty": 1, "num_predict": recipe.learner.max_new_tokens}
    if tools is not None:
        settings["num_ctx"] = _choose_context(recipe)
    return "\n".join([*lines, *(f"PARAMETER {name} {value}" for name, value in settings.items()), ""])


def _choose_context(recipe: Recipe) -> int:
    """Return a context with room for the tools and a conversation. Ollama silently drops what exceeds its own."""
    wanted = max(MIN_CONTEXT, CONTEXT_EPISODES * recipe.learner.max_new_tokens)
    return min(wanted, load_text_model(recipe.model.name, recipe.model.revision).context or wanted)


def _translate_tools(recipe: Recipe, system: str, trained: Sequence[Signature]) -> ToolTemplate | None:
    """Return the template's parts for tools; None unless the run has tools in a format that Ollama reads."""
    if not has_native_tools(recipe):
        return None
    model = load_text_model(recipe.model.name, recipe.model.revision)
    bos = model.tokenizer.bos_token if adds_bos(recipe) else ""
    return translate_tools(model, task_form(recipe), system, bos, trained)


def _explain_tools(recipe: Recipe) -> str:
    """Return why Ollama cannot serve a run's tools, and what can."""
    if has_native_tools(recipe):
        return (
            "the Modelfile cannot show tools in this model's own format, which is not JSON between tags; "
            "use --merge with llama.cpp's server"
        )
    return "Ollama cannot read calls in Symphony-FL's short format; serve the run with `symphony gateway`"


def _build_chat_template(
    recipe: Recipe, system: str, before: str, after: str, skips_reasoning: bool, tools: ToolTemplate | None
) -> tuple[str, str]:
    """Return the Go template, and the tag that ends a reply. `before` and `after` surround a user's text.

    `skips_reasoning` closes a reasoning block that the chat template opens, so that the model answers at once.
    """
    model = load_text_model(recipe.model.name, recipe.model.revision)
    form = task_form(recipe)
    start = model.tokenizer.bos_token if adds_bos(recipe) else ""  # Ollama's tokenizer adds it

    def split(*roles: str) -> list[str]:
        """Render one message per role, and return the chat template's text before, between and after their contents.

        Raises RecipeError if the template drops or repeats a content.
        """
        text = form.render_messages(model, [{"role": role, "content": _SLOT} for role in roles]).text
        parts = text.removeprefix(start).split(_SLOT)
        if len(parts) != len(roles) + 1:
            raise RecipeError(
                f"--ollama: the chat template of {model.name} cannot be translated; use --merge"
            )
        return parts

    system_start, system_end, _ = split("system", "user")
    opening, reply_start = split("user")
    _, user_end, reply_end, _ = split("user", "assistant", "user")
    if system:
        opening = system_start + system + system_end
    if skips_reasoning:
        reply_start = close_reasoning(reply_start)
    header = (
        f"{{{{ if .System }}}}{quote_text(system_start)}{{{{ .System }}}}{quote_text(system_end)}"
        f"{{{{ else }}}}{quote_text(opening)}{{{{ end }}}}"
    )
    template = (
        f"{header}\n"
        "{{- range $i, $_ := .Messages }}{{ $last := eq (len (slice $.Messages $i)) 1 }}\n"
        f'{{{{- if eq .Role "user" }}}}{before}{{{{ .Content }}}}{after}\n'
        f"{{{{- if $last }}}}{quote_text(reply_start)}{{{{ else }}}}{quote_text(user_end)}{{{{ end }}}}\n"
        f'{{{{- else if eq .Role "assistant" }}}}{{{{ .Content }}}}'
        f"{{{{ if not $last }}}}{quote_text(reply_end)}{{{{ end }}}}\n"
        "{{- end }}{{ end }}"
    )
    if tools is not None:
        template = tools.assemble(header, f"{before}{{{{ .Content }}}}{after}{quote_text(reply_start)}")
    end = _TAG.match(reply_end.lstrip())
    return template, end[0] if end else ""


def _fits_quotes(text: str) -> bool:
    """Return whether a Modelfile, which has no escapes, can hold a text between triple quotes."""
    is_plain = all(character.isprintable() or character == "\n" for character in text)
    return bool(text) and is_plain and '"""' not in text and '"' not in (text[0], text[-1])
