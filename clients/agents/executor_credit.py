"""The budget of executor time for each neighbour's tasks: one persisted account per sender.

A sender's debt is the number of seconds that its tasks ran here. Its next task message may use ``SECONDS``
minus that debt, and each round of this agent lowers every debt by ``REGAINED``. A message that exhausts its
allowance is assumed to contain programs that hang, and its sender's debt becomes ``OVERDRAWN``. None of that
sender's tasks then run for eight rounds, and the following rounds allow them little time.

Seconds are measured, so accounts differ between machines, but honest senders are unaffected. A task can be
shared only if it finished within the sender's own limit, and usually takes a thousandth of that. One round
restores more time than a message of such tasks uses.
"""

from __future__ import annotations

from clients.home.state_file import State
from symphony_fl.learning.executors.allowance import Allowance

SECONDS = 2.0
REGAINED = 0.25
OVERDRAWN = 2 * SECONDS


def allowance_of(state: State, sender: str) -> Allowance:
    """Return the seconds for which the programs in a task message from the did:key `sender` may run here now."""
    return Allowance(SECONDS - _debt(state, sender))


def charge(state: State, sender: str, seconds: float, overdrawn: bool) -> None:
    """Add a task message's executor seconds to its sender's debt, or set that to `OVERDRAWN` if `overdrawn`."""
    debt = OVERDRAWN if overdrawn else min(OVERDRAWN, _debt(state, sender) + seconds)
    state.debts[sender] = [state.round, round(debt, 3)]


def _debt(state: State, sender: str) -> float:
    """Return the sender's debt in executor seconds, less `REGAINED` for each round since its last charge."""
    charged_round, debt = state.debts.get(sender, (state.round, 0.0))
    return max(0.0, debt - REGAINED * (state.round - charged_round))
