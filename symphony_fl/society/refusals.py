"""The society's validation errors, in addition to the shared ones in `symphony_fl/refusals.py`."""

from __future__ import annotations

from symphony_fl.refusals import Refusal


class WrongHops(Refusal):
    """A beacon exceeded its scope, or its hop proof is invalid."""

    name = "wrong_hops"


class TooFast(Refusal):
    """A peer or an author exceeded its message rate."""

    name = "too_fast"


class Banned(Refusal):
    """The author is banned for signing conflicting statements."""

    name = "banned"


class NotOffered(Refusal):
    """An award matches no open bid of this agent."""

    name = "not_offered"


class NotAsked(Refusal):
    """A bid or an answer was not requested, or is too late."""

    name = "not_asked"


class WrongRole(Refusal):
    """The sender's role does not permit this message."""

    name = "wrong_role"


class WrongHistory(Refusal):
    """Records or a proof do not match the log that the author signed."""

    name = "wrong_history"


class Forked(Refusal):
    """The log's author signed two histories, so neither is extended."""

    name = "forked"
