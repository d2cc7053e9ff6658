# symphony run hotpotqa
# Real data: symphony run hotpotqa 'tasks.sources=[hotpotqa=hotpotqa/hotpot_qa:train]' tasks.held_out=200
description: Self-play on passages, evaluated on 36 shipped rows of HotpotQA's format, paragraphs included; far too few to compare with published figures. Wants a GPU.
extends: gsm8k
learner:
  max_new_tokens: 192 # a passage, a question and its answer
tasks:
  skills: [hotpotqa]
  held_out: 3 # the maximum for 36 rows
