"""A BatchNorm CNN trained by gossip."""
