"""The parts of an Ollama template that show tools, calls and results in a model's own format.

They are cut from samples in that format. Ollama reads only calls in JSON, and learns their opening tag from the plain
text after ``if .ToolCalls``. It drops and reorders parts of schemas, so the template holds those of training.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from jinja2 import TemplateError

from symphony_fl.learning.model.text_model import TextModel
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.tools.formats import ToolFormat, Turn, choose_tool_format
from symphony_fl.tools.tool import Signature

_TEXT = "SymphonyText"
_PARAMETERS = {"type": "object", "properties": {"value": {"type": "string", "description": "A value."}}}
_TOOL = {
    "type": "function",
    "function": {"name": "sample", "description": "A tool.", "parameters": _PARAMETERS},
}
_CALL = {"name": "sample", "arguments": {"value": "text"}}
_TOOL_JSON = json.dumps(_TOOL)
_CALL_JSON = json.dumps(_CALL)
_SAMPLE = re.compile(f"({'|'.join(map(re.escape, [_TEXT, _TOOL_JSON, _CALL_JSON]))})")
_OPENING_TAG = re.compile(r"<[\w|]+>\s*")

# Ollama's `json` omits the spaces that chat templates write, so the usual schemas are spelled out.
_GO_PROPERTY = (
    '{{ if eq (json .) (printf `{"type":%s,"description":%s}` (json .Type) (json .Description)) }}'
    '{"type": {{ json .Type }}, "description": {{ json .Description }}}{{ else }}{{ json . }}{{ end }}'
)
_GO_PARAMETERS = (
    '{"type": "object", "properties": {{ "{" }}{{ $comma := "" }}{{ range $key, $_ := .Properties }}'
    "{{ $comma }}{{ json $key }}: " + _GO_PROPERTY + '{{ $comma = ", " }}{{ end }}}'
    '{{ if .Required }}, "required": [{{ range $i, $_ := .Required }}{{ if $i }}, {{ end }}{{ json . }}{{ end }}]'
    '{{ end }}{{ if .Defs }}, "$defs": {{ json .Defs }}{{ end }}}'
)
_GO_TOOL = (
    '{"type": "function", "function": {"name": {{ json .Function.Name }}, '
    '"description": {{ json .Function.Description }}, '
    '"parameters": {{ with .Function.Parameters }}' + _GO_PARAMETERS + "{{ end }}}}"
)
_GO_KEY = (  # Go visits a map's keys in sorted order
    "{{- $key := .Function.Name }}{{ range $name, $_ := .Function.Parameters.Properties }}"
    '{{ $key = printf "%s %s" $key $name }}{{ end }}'
)
_GO_CALL = (
    '{"name": {{ json .Function.Name }}, "arguments": {{ "{" }}{{ $comma := "" }}'
    "{{ range $key, $value := .Function.Arguments }}"
    '{{ $comma }}{{ json $key }}: {{ json $value }}{{ $comma = ", " }}{{ end }}}}'
)


@dataclass(frozen=True)
class ToolTemplate:
    """Go template code for a conversation with tools.

    Attributes
    ----------
    offer : everything before the text of the user's first message.
    turn : an assistant's message, with its calls and its end.
    result_start, result_gap, result_end : around and between results, up to the start of the next turn.
    user_start : from the end of a reply to a user's text.
    reply_end : the end of a reply.
    """

    offer: str
    turn: str
    result_start: str
    result_gap: str
    result_end: str
    user_start: str
    reply_end: str

    def assemble(self, opening: str, user: str) -> str:
        """Return the template. `opening` replaces the offer without tools, and `user` leads from a text to a turn."""
        lines = [
            "{{ if .Tools }}" + self.offer + "{{ else }}" + opening + "{{ end }}",
            '{{- $previous := "" }}{{ range .Messages }}{{ if ne .Role "system" }}',
            '{{- if eq .Role "tool" }}',
            '{{- if eq $previous "tool" }}' + self.result_gap + "{{ else }}" + self.result_start,
            "{{- end }}{{ .Content }}",
            '{{- else }}{{ if eq $previous "tool" }}' + self.result_end + "{{ end }}",
            '{{- if eq .Role "assistant" }}' + self.turn,
            '{{- else }}{{ if eq $previous "tool" "user" }}' + self.reply_end + "{{ end }}",
            "{{- if $previous }}" + self.user_start + "{{ end }}" + user,
            "{{- end }}{{ end }}{{ $previous = .Role }}{{ end }}{{ end }}",
            '{{- if eq $previous "tool" }}' + self.result_end + "{{ end }}",
        ]
        return "\n".join(lines)


def translate_tools(
    model: TextModel, form: TaskForm, system: str, bos: str, trained: Sequence[Signature] = ()
) -> ToolTemplate | None:
    """Return the template's parts, or None unless the model's own format has tools and tagged calls in JSON.

    `system` is the default system text, and `bos` the start of a prompt that Ollama's tokenizer adds. A client's
    tool with the name and the parameters' names of one in `trained` is shown as that one.
    """
    tool_format = choose_tool_format(model.tokenizer, form.thinking)
    if not tool_format.is_native:
        return None
    decode = tool_format.tokenizer.decode
    try:
        offer = _translate_offer(model, form, system, bos, trained)
        _, reply_end = _split(decode(tool_format.write_turn(Turn(_TEXT))), [_TEXT])
        turn = _translate_turn(tool_format, reply_end)
        results = _split(decode(tool_format.encode_results([("sample", _TEXT)] * 2)), [_TEXT] * 2)
        user_start, _ = _split(decode(tool_format.encode_follow_up(_TEXT)), [_TEXT])
    except ValueError, TemplateError:
        return None
    if "sample" in "".join(results):  # Ollama's clients need not name a result's tool
        return None
    return ToolTemplate(offer, turn, *map(quote_text, [*results, user_start, reply_end]))


def quote_text(text: str) -> str:
    """Return a Go template action that prints the text literally; empty for an empty text."""
    return f"{{{{ {json.dumps(text, ensure_ascii=False)} }}}}" if text else ""


def _translate_offer(
    model: TextModel, form: TaskForm, system: str, bos: str, trained: Sequence[Signature]
) -> str:
    """Return the code for the system text and the tools. Raises ValueError."""

    def render(*roles: str, tools: Sequence[Signature] = (_TOOL, _TOOL)) -> str:
        messages = [{"role": role, "content": _TEXT} for role in roles]
        return form.render_messages(model, messages, list(tools)).text.removeprefix(bos)

    samples = [_TOOL_JSON, _TOOL_JSON, _TEXT]
    system_start, system_end, *_ = _split(render("system", "user"), [_TEXT, *samples])
    opening, gap, closing, rest = _split(render("user"), samples)
    definitions = {}
    for tool in trained:
        key = " ".join([tool["name"], *sorted(tool.get("parameters", {}).get("properties", ()))])
        text = render("user", tools=[{"type": "function", "function": tool}])
        definitions[key] = text.removeprefix(opening).removesuffix(closing + _TEXT + rest)
    if system:
        opening = system_start + system + system_end
    lines = [
        "{{ if .System }}" + quote_text(system_start) + "{{ .System }}" + quote_text(system_end),
        "{{- else }}" + quote_text(opening) + "{{ end }}",
        "{{- range $i, $_ := .Tools }}{{ if $i }}" + quote_text(gap) + "{{ end }}",
        _select_definition(definitions),
        "{{- end }}" + quote_text(closing),
    ]
    return "\n".join(lines)


def _select_definition(definitions: Mapping[str, str]) -> str:
    """Return the code for one tool: the text under its key, or else its definition as Ollama has read it."""
    lines = [_GO_KEY + "{{ if false }}"]
    for key, text in definitions.items():
        lines.append(f"{{{{- else if eq $key {json.dumps(key, ensure_ascii=False)} }}}}{quote_text(text)}")
    return "\n".join([*lines, "{{- else }}" + _GO_TOOL + "{{ end }}"])


def _translate_turn(tool_format: ToolFormat, reply_end: str) -> str:
    """Return the code for an assistant's message. Raises ValueError."""
    written = tool_format.tokenizer.decode(tool_format.write_turn(Turn(_TEXT, [_CALL, _CALL])))
    _, after_text, gap, closing = _split(written, [_TEXT, _CALL_JSON, _CALL_JSON])
    opening = after_text.lstrip()
    if not _OPENING_TAG.fullmatch(opening):
        raise ValueError("calls have no opening tag")
    space = quote_text(after_text.removesuffix(opening))
    lines = [
        "{{ .Content }}{{ $calls := .ToolCalls }}{{ if and .Content $calls }}" + space + "{{ end }}",
        "{{- if .ToolCalls }}" + opening + "{{ range $i, $_ := .ToolCalls }}",
        "{{- if $i }}" + quote_text(gap) + "{{ end }}" + _GO_CALL,
        "{{- end }}" + quote_text(closing) + "{{ else }}" + quote_text(reply_end) + "{{ end }}",
    ]
    return "\n".join(lines)


def _split(text: str, samples: Sequence[str]) -> list[str]:
    """Return the texts before, between and after these samples. Raises ValueError if the text has others."""
    parts = _SAMPLE.split(text)
    if parts[1::2] != list(samples):
        raise ValueError("the format changes a sample")
    return parts[::2]
