"""Constants of the optimizers that planning and the exchange need without importing torch."""

WHITENED_GAIN = 0.25
"""The change of the factors' product per unit of learning rate, so that both optimizers take similar rates."""
WHITENED_DIRECTIONS = 32
