"""Constants of the optimizers that planning and the exchange need without importing torch."""

WHITENED_GAIN = 3.0
"""The root mean square of a whitened step per unit of learning rate, so that both optimizers take similar rates."""
WHITENED_DIRECTIONS = 32
