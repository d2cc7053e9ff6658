"""How an agent improves its adapter. In reading order:

skills/      task types and their verifiers (no torch)
executors/   sandboxed execution of SQL queries and Python functions (no torch)
tasks/       the selection of training tasks (no torch)
memory/      past attempts and their rewards, in SQLite (no torch)
model/       the base model and its adapter
prompts/     prompt formats and stop conditions
rl/          GRPO and its components
privacy/     differentially private steps and their budget
selfplay/    the agent's own model writes its tasks
feedback/    feedback from people and judges, and learning from it
judges/      scores for answers that have no verifier (no torch)
generation.py  the interface for text generation (no torch); policy_generation.py: an agent's policy
chat_endpoint.py  a model behind an OpenAI-compatible endpoint (no torch)
report.py    a local learner's report of a round
degeneration.py  signs of reward hacking in completions (no torch)
saved_adapter.py  adapters on disk, as peft saves them (no torch)
step_hook.py  a device's hook between steps (no torch)
skipped.py   steps that cannot be learnt from (no torch)
"""
