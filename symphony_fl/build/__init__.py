"""Construction of components from a checked recipe; the only place that joins configuration and components.

components.py       short name -> component; sources.py: the interface of a kind of training source
checks.py           rejects incompatible or ineffective options before a run starts; its parts are task_checks.py,
                    learning_checks.py (memory, self-play, shared reward) and validation_checks.py
learners.py         policy, memory, sampler, learner, shared reward of an agent
bases.py            the calibrated bases of `cores`
local_data.py       a device's own data and reward functions in place of the recipe's
cohorts.py          the choice of an agent's model, and the checks of a run with several
privacy.py          the checks and the learner of a private run; exposure.py: warnings about its real units
preflight.py        checks and warnings that need the data or the tokenizer
resources.py        device, threads and memory budget of an agent; placement.py: of several, on accelerators
model_size.py       the memory that a model needs, and settings that reduce it
tolerances.py       rounding differences allowed between sampled and recomputed log-probabilities
samplers.py         the sampler of given training tasks; proposers.py: the proposer of a user's data
weights.py          the work and the weight of agents with unequal rows
feedback.py         learning from feedback; feedback_checks.py: validation of its options
asynchrony.py       round limits of `async_gossip`; centralized.py: one trainer and its workers
autonomy.py         validation of autonomous recipes; aggregation.py: of the `tree` rule;
                    allowed_values.py: their tables of supported values
generalization.py   tasks that no agent trains on
"""
