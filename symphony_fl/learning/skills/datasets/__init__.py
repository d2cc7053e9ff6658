"""Skills whose tasks are rows of a dataset.

rows.py              tasks out of rows; loaders.py, text_rows.py: published formats; sources.py: naming a dataset
published.py         conversion of published files into a folder of rows; prepared.py: its manifest
benchmark_tests.py   test splits of the benchmarks
prompt_answer.py     any rows with a prompt and an answer, by a chosen metric; row_sets.py: their subsets
protected.py         the division of a private run's units among agents
unlabelled.py        rows without answers; canaries.py: made-up rows for an audit
gsm.py, multihop.py, openqa.py   GSM8K, HotpotQA, Natural Questions; world.py: made-up facts for proposed tasks
"""
