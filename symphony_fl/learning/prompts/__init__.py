"""Prompt construction and stop conditions.

prompt.py         a task or a request for a proposal, with the stop strings of its skill
task_form.py      in few-shot lines, or by the model's chat template
targets.py        answers as supervised targets, with one reasoning block; markers.py: its tags as special tokens
role_check.py     conversations that a chat template rejects
stop_strings.py   stop string detection during sampling
guidance.py       expert guides in prompts, and template checks of answers
context.py        prompt tokenisation and context length filters
"""
