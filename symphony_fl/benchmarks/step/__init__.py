"""One GRPO step on a pretrained model, compared with TRL: `symphony bench learn --workload long|short`.

workloads.py    the settings and prompts that all contenders share
ours.py         the step through the built-in learner
plain_trl.py    the step through TRL's GRPOTrainer, with its own sampler
compare.py      one process per contender, and the ratios
"""
