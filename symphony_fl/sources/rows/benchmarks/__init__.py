"""The skills of GSM8K, HotpotQA and Natural Questions.

gsm.py, multihop.py, openqa.py   the skills; world.py: made-up facts for proposed tasks
rows.py              tasks out of rows; loaders.py, text_rows.py: published formats
published.py         conversion of published files into a folder of rows
"""
