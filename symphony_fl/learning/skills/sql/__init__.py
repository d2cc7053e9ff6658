"""Text to SQL: text2sql.py is the skill; tables.py and questions.py generate worlds.

spider.py is its dataset; published.py: Spider and BIRD as their authors publish them.
reward.py judges a query, also about a user's database, on the variants of variants.py.
"""
