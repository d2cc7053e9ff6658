"""Envelope labels, which name the recipients in an outbox and the sender on delivery.

In an outbox, a label is the envelope's index, followed by ">" and the recipients unless those are all
neighbours: "0", "1>3", "2>0,3". The task message has the label "letter". On delivery, a label is "<delivering
agent>/<round>/<index>". Labels are not signed. The server routes by them, and a wrong label can only lose or
repeat a message.
"""

from __future__ import annotations

from collections.abc import Sequence

LETTER = "letter"
"""Label of the task message in an outbox: for all neighbours, and forwarded by none."""
CONTRIBUTION, RESULT = "sum>", "result>"
"""Labels of the `tree` rule's messages, which are addressed to no neighbour."""


def label_for(number: int, recipients: Sequence[int] | None = None) -> str:
    """Return the outbox label of envelope `number`: "1>0,3" for recipients 0 and 3, or "1" for all neighbours."""
    return str(number) if recipients is None else f"{number}>{','.join(map(str, recipients))}"


def recipients_in(label: str, neighbours: Sequence[int]) -> list[int]:
    """Return the neighbours that an outbox label addresses; none if the label is malformed."""
    _, mark, wanted = label.partition(">")
    if not mark:
        return list(neighbours)
    return [agent for agent in neighbours if str(agent) in wanted.split(",")]


def narrowed(label: str, recipients: Sequence[int]) -> str:
    """Return the outbox label with its recipients replaced by `recipients`."""
    return f"{label.partition('>')[0]}>{','.join(map(str, recipients))}"


def mail_label(sender: int, round: int, number: int) -> str:
    """Return the delivery label "<sender>/<round>/<number>", where `number` is the envelope's index."""
    return f"{sender}/{round}/{number}"


def handed_over_by(label: str) -> str:
    """Return the id, as text, of the agent that a delivery label names; it may have forwarded the message."""
    return label.split("/")[0]


def mail_order(label: str) -> tuple[int, int, int]:
    """Return the key that sorts messages from both transports in mailbox order: round, agent, index.

    Labels are untrusted; malformed ones sort first.
    """
    parts = label.split("/")
    if len(parts) != 3 or not all(part.isdecimal() and len(part) <= 10 for part in parts):
        return (-1, -1, -1)
    agent, round, index = map(int, parts)
    return (round, agent, index)
