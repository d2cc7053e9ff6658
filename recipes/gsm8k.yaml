# symphony run gsm8k
# As in the paper, agents write their own problems; the rows are used only for evaluation. To train on them, too: selfplay=none
# The bundled rows are model-written. Published data: symphony run gsm8k --data openai/gsm8k
description: Self-play on word problems, evaluated on 36 shipped rows of GSM8K's format; far too few to compare with published figures. Wants a GPU.
extends: tinyllama
learner:
  max_new_tokens: 256 # worked steps and the answer
memory:
  name: episodic
curriculum:
  name: learnability
  mastery: 0.5
selfplay:
  name: cells
  bootstrap: 0 # a pretrained model proposes from few-shot lines
tasks:
  skills: [gsm8k]
  held_out: 6 # the maximum for 36 rows
