"""From a checked recipe to its parts; the only place that joins configuration and components.

components.py        short name -> component
checks.py            refuses, before a run starts, what does not fit together or would do nothing; task_checks.py:
                     tasks that cannot be asked; learning_checks.py: memory, self-play and shared reward that would
                     have nothing to act on; validation_checks.py: validation and early stopping
learners.py          policy, memory, sampler, learner, shared reward of an agent
local_data.py        a device's own data and reward functions in place of the recipe's
preflight.py         checks and warnings that need the data or the tokenizer
resources.py         threads and memory budget of an agent
tolerances.py        rounding differences allowed between sampled and recomputed log-probabilities
samplers.py          the tasks it trains on, where they are given
feedback.py          what an agent learns from feedback; feedback_checks.py: what it cannot
asynchrony.py        `async_gossip`: how far rounds reach; centralized.py: one trainer and its workers
autonomy.py          validation of autonomous recipes; aggregation.py: of the `tree` rule; allowed_values.py: their
                     tables of supported values
generalization.py    tasks that no agent trains on
"""
