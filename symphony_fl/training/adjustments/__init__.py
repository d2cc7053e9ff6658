"""The steps of a plan. Each takes the `Facts` and the `Draft` so far, and yields choices. In their order:

task.py         the inferred task, its general presets and its source's
validation.py   validation rows and early stopping
exchange.py     the gossip rule and its density
sampling.py     the order of the rows, the curriculum and the shared reward
targets.py      steps without sampling, their optimizer and their layers
scale.py        the model's size
noise.py        a private run's settings, batch and noise
hardware.py     precision, and the batch on an accelerator
cores.py        cores and a sparse exchange, in place of dense signs
weights.py      the work and the weight of agents with unequal rows
length.py       rounds, intervals and time limits
"""
