"""Self-play on a database: queries are sampled from the tables, asked as questions, and checked by SQLite.

proposer.py   the choice of shapes, and the check of written questions
writers.py    models that write a query's question
"""
