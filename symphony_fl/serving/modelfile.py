"""An Ollama Modelfile that reproduces a run's prompts.

Its Go template is derived from the model's chat template, by rendering conversations of placeholders. Fixed text is
written as Go string literals, so that none of it is read as template code.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.serving.card_code import describe_skill
from symphony_fl.serving.input_rows import list_input_columns
from symphony_fl.serving.portable import adds_bos
from symphony_fl.serving.replies import select_skill

_SLOT = "\ue000"  # a private-use character that stands for a message
_TAG = re.compile(r"<[^<>\s]+>|\[/?[A-Z_]+\]")


def build_modelfile(recipe: Recipe, skill_name: str, report: Callable[[str], None]) -> str:
    """Return an Ollama Modelfile with a skill's prompt and stop strings, for a merged model in the same folder.

    `report` receives warnings about parts that Ollama cannot reproduce. Raises SkillError for an unknown or ambiguous
    skill, and RecipeError for a chat template that cannot be translated.
    """
    skill = select_skill(recipe, skill_name)
    form = describe_skill(recipe, skill_name or (skill.name if skill else recipe.tasks.skills[0]))
    if skill is None:
        form |= {"before": "", "after": ""}
    before = _quote(form["before"])
    after = _quote(form["after"])
    system = form.get("system", "")
    stops = list(form["stop"])
    if recipe.tasks.prompt == "chat":
        template, end = _build_chat_template(recipe, system, before, after, "skips_reasoning" in form)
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
    if any(rows.grammar == "composed" for rows in recipe.tasks.rows):
        report(
            "warning: this model leaves out joins, which Ollama cannot add; serve it with sf.load, or train with "
            "tasks.rows.grammar=templates"
        )
    if recipe.tasks.tool_format == "native":
        report(
            "warning: the Modelfile cannot show tools in this model's own format; train with tasks.tool_format=text"
        )
    if len(list_input_columns(skill)) > 1 or getattr(skill, "reads_source", False):
        report("note: the run's prompts have several parts; the model card shows the text to send")
    settings = {"temperature": 0, "repeat_penalty": 1, "num_predict": recipe.learner.max_new_tokens}
    return "\n".join([*lines, *(f"PARAMETER {name} {value}" for name, value in settings.items()), ""])


def _build_chat_template(
    recipe: Recipe, system: str, before: str, after: str, skips_reasoning: bool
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
    template = (
        f"{{{{ if .System }}}}{_quote(system_start)}{{{{ .System }}}}{_quote(system_end)}"
        f"{{{{ else }}}}{_quote(opening)}{{{{ end }}}}\n"
        "{{- range $i, $_ := .Messages }}{{ $last := eq (len (slice $.Messages $i)) 1 }}\n"
        f'{{{{- if eq .Role "user" }}}}{before}{{{{ .Content }}}}{after}\n'
        f"{{{{- if $last }}}}{_quote(reply_start)}{{{{ else }}}}{_quote(user_end)}{{{{ end }}}}\n"
        f'{{{{- else if eq .Role "assistant" }}}}{{{{ .Content }}}}'
        f"{{{{ if not $last }}}}{_quote(reply_end)}{{{{ end }}}}\n"
        "{{- end }}{{ end }}"
    )
    end = _TAG.match(reply_end.lstrip())
    return template, end[0] if end else ""


def _quote(text: str) -> str:
    """Return a Go template action that prints the text literally; empty for an empty text."""
    return f"{{{{ {json.dumps(text, ensure_ascii=False)} }}}}" if text else ""


def _fits_quotes(text: str) -> bool:
    """Return whether a Modelfile, which has no escapes, can hold a text between triple quotes."""
    is_plain = all(character.isprintable() or character == "\n" for character in text)
    return bool(text) and is_plain and '"""' not in text and '"' not in (text[0], text[-1])
