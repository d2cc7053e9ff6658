"""The skills of text to SQL on generated tables, Spider and BIRD.

text2sql.py   the skill; tables.py and questions.py generate its databases and questions
spider.py     the skill on a dataset; published.py: Spider and BIRD as their authors publish them
"""
