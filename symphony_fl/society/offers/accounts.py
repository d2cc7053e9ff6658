"""The work that each agent has given and taken, from the viewpoint of one reader of ledgers.

1. Given is the sum of others' credits to an agent. The reader's own credits count in full. Another agent's count, in
   total, at most as much as the reader has credited that agent (`ledger/standing.py`).
2. Taken is the sum of the agent's own credits to others, and the reader's work for it, acknowledged or not.
3. Precedence is given minus taken, and never below that of an unknown agent.

An agent that denies receiving work is therefore still charged by every agent that worked for it. Agents that credit
each other gain nothing with a reader that received nothing from any of them. A new identity is never better off than
the old one, and others' records cannot reduce the credit that an agent has with the reader.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from symphony_fl.society.ledger.profiles import OFFERS
from symphony_fl.society.ledger.standing import Evidence, counted


@dataclass(frozen=True)
class Account:
    """An agent's given and taken work, in the recipe's unit."""

    given: float = 0.0
    taken: float = 0.0

    @property
    def precedence(self) -> float:
        """The agent's priority; higher is served first."""
        return max(0.0, self.given - self.taken)


NOTHING = Account()


def accounts(evidence: Iterable[Evidence], reader: str, done: Mapping[str, float]) -> dict[str, Account]:
    """Return, by did:key, the work that each agent has done for others and received from them, as one agent sees it.

    Credits from third parties are capped as in `standing.counted`. Work by the viewing agent is charged even if its
    recipient did not record it.

    Parameters
    ----------
    evidence : evidence from ledgers, of which only the topic OFFERS counts.
    reader : the did:key whose viewpoint is taken.
    done : agent -> the reader's work for it.
    """
    credits = [item for item in evidence if item.topic == OFFERS]
    others = [item for item in credits if item.subject != reader]
    given_totals = {agent: outcomes.successes for (agent, _), outcomes in counted(others, [reader]).items()}
    taken_elsewhere: dict[str, float] = defaultdict(float)
    taken_from_reader = defaultdict(float, done)
    for item in credits:
        if item.checker == reader or item.checker == item.subject:
            continue
        if item.subject == reader:
            taken_from_reader[item.checker] = max(taken_from_reader[item.checker], item.outcomes.successes)
        else:
            taken_elsewhere[item.checker] += item.outcomes.successes
    agents = given_totals.keys() | taken_elsewhere.keys() | taken_from_reader.keys()
    return {
        agent: Account(given_totals.get(agent, 0.0), taken_elsewhere[agent] + taken_from_reader[agent])
        for agent in agents
    }
