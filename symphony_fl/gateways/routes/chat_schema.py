"""Request and model objects of OpenAI's chat completions API."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, StrictBool

from symphony_fl.requests.request import MAX_COMPLETIONS, MAX_STOP, MAX_STOPS, Chat
from symphony_fl.requests.tool_use import MAX_CALLS, MAX_TOOLS, NAME_PATTERN

MODEL = "symphony"
MAX_WARNINGS = 8
MAX_CALL_ID = 200  # characters
MAX_SEED = 9 * 10**18  # fits int64, and stays exact when FastAPI publishes it as a float
_NO_EFFECT = {"user", "metadata", "safety_identifier", "prompt_cache_key"}  # they only label a request

StopText = Annotated[str, Field(min_length=1, max_length=MAX_STOP)]
TokenLimit = Annotated[int, Field(ge=1, le=1 << 31)]
ToolName = Annotated[str, Field(pattern=NAME_PATTERN)]
CallId = Annotated[str, Field(min_length=1, max_length=MAX_CALL_ID)]


class TextPart(BaseModel):
    """A part of a message; only text is supported."""

    type: Literal["text"]
    text: str


class Tool(BaseModel):
    """A tool that the client executes. `function` has its `name`, `description` and `parameters`, a JSON Schema."""

    type: Literal["function"]
    function: dict[str, Any]

    @property
    def signature(self) -> dict[str, Any]:
        """The fields that the model sees, in the client's order."""
        return {key: value for key, value in self.function.items() if key != "strict" and value is not None}


class FunctionName(BaseModel):
    """The name of a tool."""

    name: ToolName


class NamedChoice(BaseModel):
    """The tool that the model must call."""

    type: Literal["function"]
    function: FunctionName


class FunctionCall(FunctionName):
    """A tool's name, and its arguments as the text of a JSON object."""

    arguments: str


class MessageCall(BaseModel):
    """A call in an earlier message of the assistant."""

    id: CallId
    type: Literal["function"] = "function"
    function: FunctionCall


class ChatMessage(BaseModel):
    """A chat message in the OpenAI format."""

    role: Literal["system", "developer", "user", "assistant", "tool"]
    content: str | list[TextPart] | None = None
    tool_calls: Annotated[list[MessageCall], Field(max_length=MAX_CALLS)] | None = None
    tool_call_id: CallId | None = None

    @property
    def text(self) -> str:
        """The content as one text."""
        content = self.content or ""
        return content if isinstance(content, str) else "\n".join(part.text for part in content)


class StreamOptions(BaseModel):
    """Options of a streamed response."""

    include_usage: StrictBool | None = None


class ChatRequest(BaseModel):
    """A chat completion request. Decoding is greedy unless `temperature` is set.

    `model` is `symphony`, a skill, `agent-N` or `SKILL@agent-N`. Unsupported options are listed in `warnings`.
    With `constrain` false, the whole completion is returned instead of a classifier's label or a reward run's result.
    The client executes the calls of its `tools`, and sends each result as a message with the role `tool`.
    """

    model_config = ConfigDict(extra="allow")

    model: Annotated[str, Field(max_length=200)] | None = MODEL
    messages: list[ChatMessage] = Field(min_length=1)
    stream: StrictBool | None = False
    stream_options: StreamOptions | None = None
    max_tokens: TokenLimit | None = None
    max_completion_tokens: TokenLimit | None = None
    temperature: Annotated[float, Field(ge=0, le=2)] | None = None
    top_p: Annotated[float, Field(ge=0, le=1)] | None = None
    stop: StopText | Annotated[list[StopText], Field(max_length=MAX_STOPS)] | None = None
    n: Annotated[int, Field(ge=1, le=MAX_COMPLETIONS)] | None = None
    seed: Annotated[int, Field(ge=-MAX_SEED, le=MAX_SEED)] | None = None
    constrain: StrictBool | None = True
    tools: Annotated[list[Tool], Field(max_length=MAX_TOOLS)] | None = None
    tool_choice: Literal["auto", "none", "required"] | NamedChoice | None = None
    parallel_tool_calls: StrictBool | None = None

    @property
    def depends_on_tools(self) -> bool:
        """Whether the request requires a call, or its messages hold calls or results."""
        has_calls = any(message.tool_calls or message.role == "tool" for message in self.messages)
        return has_calls or self.tool_choice not in (None, "auto", "none")

    def build_chat(self, history: Sequence[ChatMessage]) -> Chat:
        """Return the decoding options and earlier messages for the agents, with a random seed if none was given.

        Raises RequestError if the history is too long.
        """
        temperature = self.temperature or 0.0
        return Chat(
            history=tuple(("system" if one.role == "developer" else one.role, one.text) for one in history),
            max_tokens=self.max_completion_tokens or self.max_tokens or 0,
            temperature=temperature if temperature >= 1e-3 else 0.0,  # less would overflow the logits
            top_p=1.0 if self.top_p is None else self.top_p,
            stop=(self.stop,) if isinstance(self.stop, str) else tuple(self.stop or ()),
            n=self.n or 1,
            seed=secrets.randbits(62) if self.seed is None else self.seed,
            stream=bool(self.stream),
            constrain=self.constrain is not False,
        )

    def list_warnings(self) -> list[str]:
        """Return a warning for each unsupported option that would change the answer, up to `MAX_WARNINGS`."""
        extra: dict[str, Any] = self.model_extra or {}
        names = [name for name, value in extra.items() if value and name not in _NO_EFFECT]
        if any(tool.function.get("strict") for tool in self.tools or ()):
            names.insert(0, "strict")
        return [f"{name[:40]!r} is not supported and was ignored" for name in names[:MAX_WARNINGS]]


class Model(BaseModel):
    """A model in the OpenAI format."""

    id: str = MODEL
    object: Literal["model"] = "model"
    created: int = 0
    owned_by: str


class ModelList(BaseModel):
    """A list of models in the OpenAI format."""

    object: Literal["list"] = "list"
    data: list[Model]
