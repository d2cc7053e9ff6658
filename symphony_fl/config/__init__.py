"""Recipes: every option, and how YAML, overrides and received text become a checked `Recipe`.

option.py            one key: default, meaning, range; components chosen by name
options.py           the whole of a recipe; learning.py, feedback.py, exchange.py, network.py, strategy.py: its
                     larger sections
recipe.py            YAML to checked recipe; the only user of OmegaConf
layers.py            merging a file into the one it extends; type conversion
rows.py              options of a user's dataset; paths.py: its relative paths; bindings.py: a device's own files
trl.py               the GRPOConfig settings that a recipe can pass to TRL
limits.py            timeouts, threads and memory; resources.py: their values on one machine
tracking.py          options of experiment tracking; privacy.py: of differential privacy; cohorts.py: of several models
adapter_start.py     rank, alpha and targets from a saved adapter
plugins.py           components from outside the package
explain.py           one-line validation errors; synonyms.py: other libraries' names, for their hints
reference.py         every key and component with its meaning, for `symphony options`; a JSON schema
received.py          a recipe that came over the network; allowed.py: the local resources that it may use
"""
