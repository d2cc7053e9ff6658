"""The user's own examples as dialogues, and written dialogues as a file of examples."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from symphony_fl.data.examples import Example
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.chains import Parameter
from symphony_fl.sources.tools.environments.logs import get_demonstration
from symphony_fl.sources.tools.starter.dialogues import Dialogue
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import list_scalars
from symphony_fl.tools.formats import read_text
from symphony_fl.tools.messages import DECLINE, TODAY, Message, format_messages, read_messages, read_today
from symphony_fl.tools.short_calls import Call


def convert_example(example: Example, trials: Trials) -> Dialogue:
    """Return a row's dialogue. Several calls without logged results are tried in turn, if they may run."""
    start = example.messages or [{"role": "user", "content": example.prompt}]
    log = get_demonstration(example.columns)
    messages = read_messages([*start, *log[:-1]])
    unlearned = set(range(len(read_messages(start))))
    turns = [one for one in log if one["role"] != "tool"]
    unlearned |= {len(unlearned) + index for index, one in enumerate(turns) if not one["weight"]}
    if log:
        turn = read_text(log[-1]["content"])
        messages.append(Message("assistant", turn.text, turn.calls))
    else:
        calls = find_calls(example.answers[0]) or []
        trials.restart()
        for call in calls[:-1]:
            messages.append(Message("assistant", "", [call], [trials.call(call["name"], call["arguments"])]))
        messages.append(Message("assistant", "", calls[-1:]))
    return Dialogue(read_today(example.columns), messages, unlearned=unlearned)


def list_calls(dialogue: Dialogue) -> list[Call]:
    """Return a dialogue's calls, including incomplete ones."""
    return [*(call for message in dialogue.messages for call in message.calls), *dialogue.pending.values()]


def collect_values(dialogues: Iterable[Dialogue]) -> dict[Parameter, list[str]]:
    """Return the texts in the dialogues' calls."""
    values = defaultdict(list)
    for call in (call for dialogue in dialogues for call in list_calls(dialogue)):
        for name, value, _ in list_scalars("", call["arguments"], {}):
            if isinstance(value, str) and value:
                values[call["name"], name].append(value)
    return dict(values)


def format_example(dialogue: Dialogue) -> dict[str, Any] | None:
    """Return a dialogue as a logged conversation up to its last call; None if it breaks off before that."""
    messages = list(dialogue.messages)
    if len(messages) - 1 in dialogue.unlearned:
        return None
    if not messages[-1].calls:
        messages[-1:] = [] if messages[-2].calls else [Message("assistant", DECLINE)]
    rows = []
    for index, message in enumerate(messages):
        first, *results = format_messages([message])
        rows += [first | {"weight": 0} if index in dialogue.unlearned else first, *results]
    return {TODAY: str(dialogue.today or ""), "messages": rows}
