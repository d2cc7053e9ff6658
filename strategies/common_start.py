"""All agents of a rank begin with the same theta_0, to the bit, or the changes that they exchange would mean nothing.

Where theta_0 is trained, each machine trains its own. On one machine the bits are the same, on another processor they
may differ. Then the agents in the minority take the theta_0 of the others. It travels once, signed by the agent that
shows it; the server passes it on as it is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from logging import INFO

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import CONFIG, MAIL, OUTBOX, MessageError, config_value
from strategies.members.introduction import Member
from strategies.roster import Roster, RosterError
from symphony_fl.build.components import agent_rank
from symphony_fl.config.options import Recipe
from symphony_fl.errors import printable

START = "start"
START_QUERY = "query.start"


def agree_on_start(grid: Grid, roster: Roster, recipe: Recipe, config: ConfigRecord) -> None:
    """Have the gathered agents of each rank begin alike, and the roster refuse latecomers who do not.

    Parameters
    ----------
    config : run and digest of the recipe, as every message has them.

    Raises
    ------
    RosterError
        Agents differ and do not gossip, or one could not give or take a theta_0.
    """
    expected: dict[int, str] = {}
    ranks = {agent: agent_rank(recipe, agent) for agent in range(recipe.places)}
    for rank in set(ranks.values()):
        alike = [member for member in roster.members() if ranks[member.agent] == rank]
        if not alike:
            continue
        (most, _), *others = Counter(member.start for member in alike).most_common()
        if others:
            if not recipe.gossips:
                raise RosterError(f"the agents have different initial adapters ({_named(alike)})")
            _pass_on(grid, roster, alike, most, config, recipe.limits.round_timeout)
        expected |= {agent: most for agent in ranks if ranks[agent] == rank}
    roster.begin_with(expected)


def _pass_on(
    grid: Grid, roster: Roster, members: Sequence[Member], start: str, config: ConfigRecord, timeout: float
) -> None:
    """Bring the theta_0 of that digest from the first who has it to those who have another."""
    config = ConfigRecord({**config, **roster.introduction()})
    holder = next(member for member in members if member.start == start)
    others = [member for member in members if member.start != start]
    asked = Message(RecordDict({CONFIG: config}), holder.node, START_QUERY)
    failed = f"the agents have different initial adapters ({_named(members)}), and"
    shown = list(grid.send_and_receive([asked], timeout=timeout))
    if not shown or shown[0].has_error():
        raise RosterError(f"{failed} agent {holder.agent} did not send its adapter{_reason(shown)}")
    brought = shown[0].content.array_records.get(OUTBOX)
    content = RecordDict({CONFIG: config})
    if brought is not None:
        content[MAIL] = brought
    for member in others:
        taken = list(grid.send_and_receive([Message(content, member.node, START_QUERY)], timeout=timeout))
        if not taken or taken[0].has_error():
            said = f"agent {member.agent} did not load the adapter of agent {holder.agent}{_reason(taken)}"
            raise RosterError(f"{failed} {said}")
        try:
            member.start = config_value(taken[0].content, START, str)
        except MessageError as error:
            raise RosterError(f"{failed} agent {member.agent} replied without a digest: {error}") from None
        if member.start != start:
            raise RosterError(f"{failed} agent {member.agent} now has {member.start!r:.80}")
        log(
            INFO,
            "agent %d had a different initial adapter and now uses the adapter of agent %d",
            member.agent,
            holder.agent,
        )


def _named(members: Sequence[Member]) -> str:
    return ", ".join(f"agent {member.agent}: {member.start}" for member in members)


def _reason(replies: Sequence[Message]) -> str:
    return f": {printable(str(replies[0].error.reason))}" if replies else " in time"
