"""How an agent improves its adapter. In reading order:

skills/      what can be asked, and how an answer is checked (no torch)
executors/   answers that must be run to be known: SQL queries and Python functions, confined (no torch)
tasks/       which tasks are trained on (no torch)
memory/      what was tried and how it went, in SQLite (no torch)
model/       the base model and its adapter
prompts/     what it is fed, and what ends the text that it writes
rl/          GRPO and what it needs
selfplay/    the agent's own model writes its tasks
feedback/    what people and judges say of answers, and learning from it
judges/      what an answer is worth where no verifier knows (no torch)
generation.py  what those who only ask a model need of it (no torch); policy_generation.py: an agent's policy
report.py    what a local learner says about a round
degeneration.py  signs of reward hacking in completions (no torch)
saved_adapter.py  adapters on disk, as peft saves them (no torch)
step_hook.py  a device's hook between steps (no torch)
skipped.py   steps that cannot be learnt from (no torch)
"""
