"""What a model is fed, and what ends the text that it writes.

prompt.py         a task or a request for a proposal, with the stop strings of its skill
task_form.py      in few-shot lines, or by the model's chat template
targets.py        answers as supervised targets, with one reasoning block; markers.py: its tags as special tokens
role_check.py     conversations that a chat template rejects
stop_strings.py   finding them while tokens are sampled
guidance.py       what experts want of answers: said in prompts, checked in answers
context.py        what a model can read
"""
