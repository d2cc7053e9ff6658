"""Mapping of signing keys to agents.

An agent can rotate its key during a run (`identity/rotation.py`) while envelopes signed with the old key are still in
transit. If some agents accepted them and others did not, their shared states would diverge permanently. So an old key
stays valid for the rounds that were complete when this agent learned of the new one, and for no later round.
"""

from __future__ import annotations

from clients.home.state_file import State


def authors(state: State) -> dict[str, int]:
    """Map every current or rotated did:key to its agent's index."""
    earlier = {did: int(agent_id) for did, (agent_id, _) in state.earlier.items()}
    return earlier | {did: int(agent_id) for agent_id, did in state.roster.items()}


def replaced(state: State) -> dict[str, tuple[str, int]]:
    """Map each rotated did:key to (current did:key, last round in which the old key is valid)."""
    current = set(state.roster.values())
    return {
        did: (state.roster[str(agent_id)], newest)
        for did, (agent_id, newest) in state.earlier.items()
        if did not in current and str(agent_id) in state.roster
    }


def keys_of(state: State, author: int) -> list[str]:
    """Return all did:keys of an agent, with the current one last."""
    current = state.roster[str(author)]
    earlier = [did for did, (agent_id, _) in state.earlier.items() if agent_id == author and did != current]
    return [*earlier, current]
