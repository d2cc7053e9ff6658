# symphony run text2sql
# Spider: symphony run text2sql --data /data/spider
description: Self-play on text to SQL, on generated tables and questions, not on Spider; not to be compared with published figures. Wants a GPU.
extends: gsm8k
learner:
  max_new_tokens: 192 # tables, a question and its query
tasks:
  skills: [text2sql]
  held_out: 30
