"""One episode: the model's turns, its tools' results, and the limits that end it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from symphony_fl.storage.transcripts import Step, format_transcript
from symphony_fl.tools.messages import Message
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.seeding import call_seeded, restore_generators
from symphony_fl.tools.tool import NOT_EXECUTED, ServerError, ToolkitError
from symphony_fl.tools.toolkit import Toolkit
from symphony_fl.tools.worker import TimeLimitError, run_calls

if TYPE_CHECKING:
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.tools.conversation import Conversation
    from symphony_fl.tools.formats import ToolFormat, Turn
    from symphony_fl.tools.short_calls import Call

MAX_TOKEN_CHARACTERS = 32  # bounds the text that is tokenized to cut a result
BRIEF_TOKENS = 10
CUT = " [cut]"
ENDINGS = {
    "turns": "reached the limit of turns (tasks.rows.max_turns)",
    "turn_tokens": "reached the token limit of a turn (tasks.rows.turn_tokens)",
    "tokens": "reached the token limit of an episode (learner.max_new_tokens)",
    "timeout": "had a tool that timed out (tasks.rows.tool_seconds)",
    "server": "had an MCP server that stopped or did not answer",
}
"""The ways to end unfinished."""
FAILURES = {TimeLimitError: "timeout", ServerError: "server"}
"""The errors after which an episode cannot be judged, with their endings."""
HELD = "the call was not executed"
_VALID = object()  # the outcome of a valid call that has not run

Approve = Callable[["Call"], bool]
"""Returns whether a call that may write shall run."""


@dataclass(frozen=True)
class Limits:
    """The bounds of an episode. `RowsOptions` describes them."""

    max_turns: int = 6
    turn_tokens: int = 96
    observation_tokens: int = 200
    tool_seconds: float = 30.0


class Target(NamedTuple):
    """Tokens to learn after a prompt, with each one's weight in the loss.

    A token with a negative weight is to be avoided, until its log-odds are well below minus `margin`.
    """

    prompt: list[int]
    ids: list[int]
    weights: Sequence[float]
    margin: float = 0.0


@dataclass(frozen=True)
class Scenario:
    """The setting of a task's episodes.

    Attributes
    ----------
    load : returns the toolkit.
    row, seed : the arguments of `reset`, and the seed of the global generators during it.
    render : returns the prompt's text, given the text from `reset`.
    is_request : the task is a user's input, which may lack columns.
    approve : decides on a request's calls that may write. Without it, the first one ends the episode.
    is_dry : no tool runs, so that no real value enters training.
    detour : the turn, from 1, that starts with a call of an unused tool (`rl/exploration.py`); 0 for none.
    follow_ups : the user's further messages, each of which follows a reply.
    demonstration : the messages after the prompt in a right episode, if one is known.
    list_targets : returns the turns to learn, if they are not those of the demonstration.
    logged : the calls of the row's log with their results, which stand in for calls that may not run.
    needs_reply : the reply may be judged, so the model may write it after the environment is done.
    last_turn : the turn, from 1, whose results end the episode; 0 for none.
    brief_from : the turn, from 1, from which a reply stops after `BRIEF_TOKENS`, since it is not judged; 0 for none.
    earlier : the prompt's messages, if a conversation can continue them.
    converse : returns the conversation with further messages. With it, greedy turns are checked (`turn_writer.py`).
    """

    load: Callable[[], Toolkit]
    row: Mapping[str, Any]
    seed: int
    render: Callable[[str], str]
    format: ToolFormat
    limits: Limits
    is_request: bool = False
    approve: Approve | None = None
    is_dry: bool = False
    detour: int = 0
    follow_ups: Sequence[str] = ()
    demonstration: Sequence[Mapping[str, Any]] = ()
    list_targets: Callable[[], Sequence[Target]] | None = None
    logged: Sequence[tuple[Call, str]] = ()
    needs_reply: bool = True
    last_turn: int = 0
    brief_from: int = 0
    earlier: Sequence[Message] = ()
    converse: Callable[[Sequence[Message]], Conversation] | None = None


class Episode:
    """An episode with an instance of its environment, which is reset here.

    Attributes
    ----------
    prompt : the rendered prompt.
    ids, sampled, logprobs : for each token after the prompt: its id, whether the model wrote it, and its
        log-probability (0 if not).
    messages : the turns and results, as TRL's reward functions receive them.
    history : the same as `Message`s. A call without a result has `HELD` instead.
    confidence : that of the least certain checked turn, if any.
    servers : the MCP servers in this episode's state, by name.
    ending : "reply", "done", "held", one of `ENDINGS`, or empty while the episode lasts.
    held : the calls of a request's last turn that were not executed.
    calls, failures, cuts : the numbers of calls, of those that failed, and of results that were cut.
    """

    def __init__(self, scenario: Scenario, toolkit: Toolkit) -> None:
        self.scenario = scenario
        self.toolkit = toolkit
        self.limits = scenario.limits
        name = toolkit.route(scenario.row)
        self.instance = toolkit.take_instance(name)
        self.signatures = toolkit.signatures[name]
        self.opening = toolkit.reset(
            self.instance, scenario.row, scenario.seed, self.limits.tool_seconds, pads=scenario.is_request
        )
        self.servers = {
            server.name: server.open_session(
                scenario.row, self.limits.tool_seconds, is_request=scenario.is_request
            )
            for server in toolkit.servers
        }
        self.tools = toolkit.bind_tools(self.instance, self.servers.values())
        self._can_finish = not toolkit.is_done(self.instance)  # or else the attribute means something else
        self._follow_ups = list(scenario.follow_ups)
        self.prompt = scenario.render(self.opening)
        self.prompt_ids: list[int] = []
        self.ids: list[int] = []
        self.sampled: list[bool] = []
        self.logprobs: list[float] = []
        self.messages: list[dict[str, Any]] = []
        self.history: list[Message] = []
        self.confidence: float | None = None
        shown = scenario.format.escape(self.opening).strip()  # a request replaces a generated task's text
        self.steps: list[Step] = [("user", shown)] if shown and shown in self.prompt else []
        self.ending = ""
        self.reply = ""
        self.held: list[Call] = []
        self.turns = self.calls = self.failures = self.cuts = 0

    def choose_detour(self, draw: int) -> list[int]:
        """Return the tokens with which the next turn must start, if it explores. `draw` is a random integer."""
        used = {message.get("name") for message in self.messages}
        unused = [tool["name"] for tool in self.signatures if tool["name"] not in used]
        if self.scenario.detour != self.turns + 1 or not unused:
            return []
        return self.scenario.format.start_call(unused[draw % len(unused)])

    def add_turn(self, ids: Sequence[int], logprobs: Sequence[float], ending: str = "") -> Turn:
        """Record a turn and return its reading. `ending` names the limit that cut it off, if any."""
        from symphony_fl.tools.short_calls import format_call

        turn = self.scenario.format.read_turn(ids, [*self.prompt_ids, *self.ids], self.signatures)
        self._extend(ids, logprobs)
        self.turns += 1
        calls = [{"type": "function", "function": call} for call in turn.calls]
        self.messages.append(
            {"role": "assistant", "content": turn.text} | ({"tool_calls": calls} if calls else {})
        )
        self.history.append(Message("assistant", turn.text, turn.calls, [HELD] * len(turn.calls)))
        is_call = bool(turn.calls or turn.problem)
        self.steps.append(
            ("call" if is_call else "reply", "\n".join(map(format_call, turn.calls)) or turn.text)
        )
        if self.scenario.brief_from and not (is_call or ending or ids[-1] in self.scenario.format.end_ids):
            self.steps[-1] = ("reply", turn.text + CUT)
        continues = is_call or bool(self._follow_ups)
        if ending:
            self.end(ending)
        elif is_call and self.is_done():
            self.ending = "done"
        elif continues and self.turns >= self.limits.max_turns:
            self.end("turns")
        elif not continues:
            self.ending = "reply"
            self.reply = turn.text
        return turn

    def can_stop_reply(self, ids: Sequence[int]) -> bool:
        """Return whether the start of a turn shows that it is a reply whose rest does not matter."""
        if len(ids) != BRIEF_TOKENS or not 0 < self.scenario.brief_from <= self.turns + 1:
            return False
        turn = self.scenario.format.read_turn(ids, [*self.prompt_ids, *self.ids], self.signatures)
        return " " in turn.text and not (turn.calls or turn.problem)

    def may_continue(self) -> bool:
        """Return whether another turn can follow the last one."""
        return not self.ending and self.turns != self.scenario.last_turn

    def is_done(self) -> bool:
        """Return whether the environment has ended the episode. No tool runs after that."""
        return self._can_finish and self.toolkit.is_done(self.instance)

    def make_call(self, call: Call, *, is_approved: bool = False) -> Any:
        """Run a call if it is permitted, and else only validate it. An error tells the model its mistake."""
        if (tool := self.tools.get(call["name"])) is None:
            raise ValueError(f"Tool {call['name']} not found.")
        if self.scenario.is_request:
            is_permitted = is_approved or tool.access is Access.READS
        else:
            is_permitted = tool.access.runs_in_training and not self.scenario.is_dry
        if is_permitted:
            return tool.call(deepcopy(call["arguments"]))
        tool.validate(deepcopy(call["arguments"]))
        return _VALID

    def ask_consent(self, call: Call) -> bool:
        """Return whether the user lets a request's call run."""
        approve = self.scenario.approve
        if approve is None or self.tools[call["name"]].access is Access.NEVER:
            return False
        return bool(approve(deepcopy(call)))

    def bind_call(self, call: Call, position: int = 0, *, is_approved: bool = False) -> Callable[[], Any]:
        """Return `make_call` for a turn's call, with seeded generators unless the task is a request."""
        run = partial(self.make_call, call, is_approved=is_approved)
        if self.scenario.is_request:
            return run
        return partial(call_seeded, run, self.scenario.seed + 1 + self.calls + position)

    def add_follow_up(self, limit: int) -> None:
        """Show the model the user's next message, unless the episode would reach `limit` tokens."""
        text = self._follow_ups.pop(0)
        self.steps.append(("user", text))
        self.history.append(Message("user", text))
        self._show(self.scenario.format.encode_follow_up(text), [{"role": "user", "content": text}], limit)

    def add_results(self, results: Sequence[tuple[str, Any]], limit: int) -> None:
        """Show the model each (tool, result or exception), unless the episode would reach `limit` tokens."""
        self.calls += len(results)
        self.failures += sum(isinstance(result, Exception) for _, result in results)
        if failure := FAILURES.get(type(results[-1][1])):
            if failure == "timeout":
                self.toolkit.discard_instance(self.instance)
            self.end(failure)
            return
        texts = [(name, self._describe_result(result)) for name, result in results]
        self.steps += [("result", text) for _, text in texts]
        last = self.history[-1]
        known = [text for _, text in texts][: len(last.calls)]
        self.history[-1] = replace(last, results=[*known, *last.results[len(known) :]])
        if self.held:
            return
        messages = [{"role": "tool", "name": name, "content": text} for name, text in texts]
        if is_done := self.is_done():
            self._follow_ups.clear()
        if self.turns == self.scenario.last_turn or (is_done and not self.scenario.needs_reply):
            self.messages += messages
            self.ending = "done"
            return
        self._show(self.scenario.format.encode_results(texts), messages, limit)

    def _show(self, ids: list[int], messages: list[dict[str, Any]], limit: int) -> None:
        """Append messages that the model has not written."""
        if ids[:1] == self.ids[-1:]:  # some models stop at the token that opens a result
            ids = ids[1:]
        if len(self.ids) + len(ids) >= limit:
            self.end("tokens")
            return
        self.messages += messages
        self._extend(ids, None)

    def end(self, ending: str) -> None:
        """End the episode for one of `ENDINGS`."""
        self.ending = ending
        self.steps.append(("end", f"the episode {ENDINGS[ending]}"))

    def _extend(self, ids: Sequence[int], logprobs: Sequence[float] | None) -> None:
        self.ids += ids
        self.sampled += [logprobs is not None] * len(ids)
        self.logprobs += [0.0] * len(ids) if logprobs is None else logprobs

    def _describe_result(self, result: Any) -> str:
        """Return a result's text as TRL writes it, cut to `observation_tokens`."""
        limit = self.limits.observation_tokens
        tokenizer = self.scenario.format.tokenizer
        whole = str({"error": str(result)} if isinstance(result, Exception) else result)
        text = whole[: limit * MAX_TOKEN_CHARACTERS].encode(errors="replace").decode()
        ids = tokenizer(text, add_special_tokens=False, split_special_tokens=True)["input_ids"]
        if len(ids) <= limit and len(text) == len(whole):
            return text
        self.cuts += 1
        return str(tokenizer.decode(ids[:limit])) + CUT


class Transcript(str):
    """An episode's text. Its `episode` can be scored until `release_episodes` or the toolkit's next batch."""

    episode: Episode

    @classmethod
    def of(cls, episode: Episode) -> Transcript:
        """Return the transcript of a finished episode."""
        transcript = cls(format_transcript(episode.steps))
        transcript.episode = episode
        return transcript

    def __deepcopy__(self, memo: object) -> str:
        return str(self)


def start_episodes(prompts: Sequence[Prompt]) -> list[Episode]:
    """Reset one environment for each prompt's scenario, reusing those of the previous batch. Raises ToolkitError."""
    scenarios = [prompt.scenario for prompt in prompts if prompt.scenario]
    assert len(scenarios) == len(prompts)  # an environment is its recipe's only skill
    toolkit = scenarios[0].load()
    toolkit.release_instances()
    return [Episode(scenario, toolkit) for scenario in scenarios]


def release_episodes(episodes: Sequence[Episode]) -> None:
    """Close the environments and servers of a batch that has been judged."""
    if episodes:
        episodes[0].toolkit.release_instances()


def end_detours(episodes: Sequence[Episode]) -> None:
    """End the exploring episodes that outlast most samples of their task, after at least one call of their own.

    Otherwise a useless call would be rewarded whenever the model starts over after it.
    """
    for episode in episodes:
        if not episode.ending and 0 < episode.scenario.detour < episode.turns - 1:
            samples = [
                one
                for one in episodes
                if one.scenario.row is episode.scenario.row and not one.scenario.detour
            ]
            if 2 * sum(bool(one.ending) for one in samples) >= len(samples):
                episode.end("turns")


def measure_episodes(episodes: Sequence[Episode]) -> Iterator[tuple[str, float, int]]:
    """Yield the name, total and count of each metric of finished episodes. Exploring ones count only if they hang."""
    episodes = [one for one in episodes if not one.scenario.detour or one.ending in FAILURES.values()]
    calls = sum(episode.calls for episode in episodes)
    yield "sampled/turns", sum(episode.turns for episode in episodes), len(episodes)
    yield "sampled/calls", calls, len(episodes)
    yield "sampled/failed_calls", sum(episode.failures for episode in episodes), calls
    yield "sampled/cut_results", sum(episode.cuts for episode in episodes), calls
    for ending in ENDINGS:
        yield f"sampled/ended_{ending}", sum(episode.ending == ending for episode in episodes), len(episodes)


def answer_calls(turns: Mapping[Episode, Turn], limit: int) -> None:
    """Answer each episode's last turn: its calls in order, or a reply by the next message. They advance together."""
    results: dict[Episode, list[tuple[str, Any]]] = {
        episode: [("unknown", ValueError(turn.problem))] if turn.problem else []
        for episode, turn in turns.items()
    }
    for position in range(max((len(turn.calls) for turn in turns.values()), default=0)):
        due = {
            episode: turn.calls[position]
            for episode, turn in turns.items()
            if position < len(turn.calls)
            and not any(type(one) in FAILURES for _, one in results[episode])
            and not (episode.held or episode.is_done())
        }
        for episode, outcome in _make_calls(due, position).items():
            call = due[episode]
            if outcome is _VALID and not episode.scenario.is_request:
                outcome = next((text for one, text in episode.scenario.logged if one == call), NOT_EXECUTED)
            elif outcome is _VALID and episode.ask_consent(call):
                outcome = _make_calls({episode: call}, position, is_approved=True)[episode]
            if outcome is _VALID:
                episode.held = list(turns[episode].calls[position:])
            else:
                results[episode].append((call["name"], outcome))
    for episode, pairs in results.items():
        if pairs:
            episode.add_results(pairs, limit)
        if episode.held:
            episode.ending = "held"
            episode.steps.append(("end", HELD))
        elif not pairs and turns[episode].calls:  # its environment finished by itself
            episode.ending = "done"
        elif not pairs:
            episode.add_follow_up(limit)


def _make_calls(
    due: Mapping[Episode, Call], position: int, *, is_approved: bool = False
) -> dict[Episode, Any]:
    """Return the result or the exception of one call per episode. Raises ToolkitError."""
    outcomes: dict[Episode, Any] = {}
    local = {}
    for episode, call in due.items():
        tool = episode.tools.get(call["name"])
        if tool is None or not tool.is_remote:
            local[episode] = episode.bind_call(call, position, is_approved=is_approved)
            continue
        try:
            outcomes[episode] = episode.make_call(call, is_approved=is_approved)
        except ToolkitError:  # the owner's mistake, not the model's
            raise
        except (ValueError, ServerError) as error:
            outcomes[episode] = error
    if local:
        scenario = next(iter(local)).scenario
        with nullcontext() if scenario.is_request else restore_generators():
            outcomes |= zip(local, run_calls(list(local.values()), scenario.limits.tool_seconds), strict=True)
    return outcomes
