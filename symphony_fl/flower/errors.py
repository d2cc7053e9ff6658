"""The exception of the Flower drop-in."""


class GossipError(ValueError):
    """An app, a setting or a message that gossip cannot use."""
