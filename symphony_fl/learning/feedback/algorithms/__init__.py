"""Algorithms that train an adapter on feedback, one per file. In reading order:

student.py          log-probabilities and optimizer steps; rehearsal.py: a KL penalty against forgetting
dpo.py, rrhf.py     contrastive losses on preferences and rankings; private_dpo.py: DPO with DP-SGD
spin.py, sft.py     training on demonstrations
awr.py              training on rewards; pretraining.py: on documents
reward_model.py     a Bradley-Terry reward model; judged.py: RLHF with it, by one of
group_relative.py   GRPO and RLOO
ppo.py              PPO with a value head
verifier.py         a judge trained on the agent's own correct and incorrect answers
"""
