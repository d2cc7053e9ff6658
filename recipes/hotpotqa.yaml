# symphony run hotpotqa
# The bundled rows are model-written. Published data: symphony run hotpotqa --data hotpotqa/hotpot_qa
description: Self-play on passages, evaluated on 36 shipped rows of HotpotQA's format, paragraphs included; far too few to compare with published figures. Wants a GPU.
extends: gsm8k
learner:
  max_new_tokens: 192 # a passage, a question and its answer
tasks:
  skills: [hotpotqa]
  held_out: 3 # the maximum for 36 rows
