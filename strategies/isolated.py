"""The lower baseline: every agent trains alone. Gossip must beat it to justify its traffic."""

from __future__ import annotations

from strategies.gossip import Gossip
from strategies.recorder import Recorder
from strategies.roster import Roster


def isolated(roster: Roster, recorder: Recorder, *, finished: int, silence: float) -> Gossip:
    """Build gossip on a graph without edges."""
    return Gossip(None, roster, recorder, finished=finished, silence=silence)
