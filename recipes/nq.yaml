# symphony run nq
# The bundled rows are model-written.
# Proposals are passages with a question, because closed-book proposals cannot be verified. To train on the
# dataset's own questions: symphony run nq selfplay=none --data google-research-datasets/nq_open
description: Self-play on short passages, evaluated closed-book on 38 shipped rows of Natural Questions' format; far too few to compare with published figures. Wants a GPU.
extends: gsm8k
learner:
  max_new_tokens: 192 # a passage, a question and its answer
tasks:
  skills: [nq]
  held_out: 6 # the maximum for 38 rows
