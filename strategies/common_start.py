"""Agreement on theta_0. Agents of one cohort need bit-identical initial adapters, or their updates are
meaningless.

If theta_0 is trained, each machine trains its own, and different CPUs may round it differently. The minority
then adopts the majority's theta_0. It is sent once, signed by its holder, and the server relays it unchanged.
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
    """Give the agents of each cohort the majority's initial adapter (theta_0), and reject later agents with another.

    Parameters
    ----------
    config : run and digest of the recipe, as every message has them.

    Raises
    ------
    RosterError
        Agents differ and do not gossip, or one could not send or adopt a theta_0.
    """
    expected: dict[int, str] = {}
    models = {member.agent: member.cohort for member in roster.members()}
    known = models if recipe.cohorts.models else range(recipe.places)
    cohorts = {agent: (models.get(agent, 0), agent_rank(recipe, agent)) for agent in known}
    for cohort in set(cohorts.values()):
        alike = [member for member in roster.members() if cohorts[member.agent] == cohort]
        if not alike:
            continue
        starts = Counter(member.start for member in alike)
        if recipe.adapter.earlier_run and set(starts) == {""}:
            raise RosterError(
                f"adapter.start = {recipe.adapter.start!r}: no device holds an adapter of that run; "
                "connect one that finished it"
            )
        majority = max(starts, key=lambda start: (bool(start), starts[start]))
        if len(starts) > 1:
            if not recipe.gossips:
                raise RosterError(f"the agents have different initial adapters ({_format_starts(alike)})")
            _distribute_start(grid, roster, alike, majority, config, recipe.limits.round_timeout)
        expected |= {agent: majority for agent in cohorts if cohorts[agent] == cohort}
    roster.begin_with(expected)


def _distribute_start(
    grid: Grid, roster: Roster, members: Sequence[Member], start: str, config: ConfigRecord, timeout: float
) -> None:
    """Copy the initial adapter with digest `start` from its first holder to the agents that have another.

    Raises RosterError if an agent fails to send or load it.
    """
    config = ConfigRecord({**config, **roster.introduction()})
    holder = next(member for member in members if member.start == start)
    others = [member for member in members if member.start != start]
    query = Message(RecordDict({CONFIG: config}), holder.node, START_QUERY)
    prefix = f"the agents have different initial adapters ({_format_starts(members)}), and"
    holder_replies = list(grid.send_and_receive([query], timeout=timeout))
    if not holder_replies or holder_replies[0].has_error():
        raise RosterError(
            f"{prefix} agent {holder.agent} did not send its adapter{_format_reason(holder_replies)}"
        )
    signed_start = holder_replies[0].content.array_records.get(OUTBOX)
    content = RecordDict({CONFIG: config})
    if signed_start is not None:
        content[MAIL] = signed_start
    for member in others:
        replies = list(grid.send_and_receive([Message(content, member.node, START_QUERY)], timeout=timeout))
        if not replies or replies[0].has_error():
            problem = f"agent {member.agent} did not load the adapter of agent {holder.agent}{_format_reason(replies)}"
            raise RosterError(f"{prefix} {problem}")
        try:
            member.start = config_value(replies[0].content, START, str)
        except MessageError as error:
            raise RosterError(f"{prefix} agent {member.agent} replied without a digest: {error}") from None
        if member.start != start:
            raise RosterError(f"{prefix} agent {member.agent} now has {member.start!r:.80}")
        log(
            INFO,
            "agent %d had a different initial adapter and now uses the adapter of agent %d",
            member.agent,
            holder.agent,
        )


def _format_starts(members: Sequence[Member]) -> str:
    """List each member's initial adapter digest for an error message."""
    return ", ".join(f"agent {member.agent}: {member.start}" for member in members)


def _format_reason(replies: Sequence[Message]) -> str:
    """Return the end of an error message: ": <the reply's error>", or " in time" if there was no reply."""
    return f": {printable(str(replies[0].error.reason))}" if replies else " in time"
