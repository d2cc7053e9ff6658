"""Reinforcement learning of the adapter. In reading order:

sampling.py          completions with log-probabilities; greedy accuracy; inverse_cdf.py: token draws
beam_search.py       the candidates of a vote; episode_sampling.py: several turns with tools
exploration.py       episodes that try unused tools; demonstrations.py: episodes as supervised targets
grpo.py              the local learner of eq. 7; grpo_loss.py: its mathematics; grpo_settings.py
policy_gradient.py   the step that learners share; batches.py, shared_prompts.py, adamw.py: its parts
whitened.py          the optimizer for targets; step_sizes.py: its constants; backtracking.py: too long steps
core_steps.py        the same optimizer for `cores`
micro_batches.py     passes that fit the memory budget; token_scores.py: logits in chunks
token_tree.py        rows with a long common start in one pass; host_reads.py: reads from an accelerator
rollout_learner.py   a step on rollouts that others sampled; rollouts.py: how those are checked
rewards.py           rewards and scores of completions; supervised.py: supervised targets
label_skew.py        logit adjustment of supervised targets; solutions.py: other models' solutions as targets
shared_reward.py     one agent's windowed average of all agents' rewards; probes.py: the tasks that measure them
step_check.py        a checked step, for `symphony doctor`
trl_grpo.py          the same learner by TRL
trl_memory.py        TRL's micro-batches under the memory budget
"""
