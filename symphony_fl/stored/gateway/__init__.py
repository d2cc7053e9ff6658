"""Alembic migrations of the gateway database.

upgrade.py  applies the pending revisions
env.py      Alembic's entry point
versions/   one file per revision; add one for every change to the tables
"""
