"""LLM judges, which score answers that no verifier can check (sections 5.2 (4), (5b) and 5.3.2). No torch.

A judge queries a model through `learning/generation.py` and never runs or trains one itself. In reading
order:

verdicts.py         result types: a score for one answer, a comparison of two
quoting.py          delimiting untrusted text in a judge's prompt
rubric.py           content-based grading of one answer against criteria
pairwise.py         comparison of two answers in both presentations, A-B and B-A
collab_eval.py      a panel that judges independently, discusses, and decides
dual_evaluation.py  feedback from comparing answers with an expert's
reliability.py      the screening of a judge on pairs with known answers
examination.py      screening of judges on questions with known answers
"""
