"""Questions about a user's database, answered by queries.

files.py      recognition of database files, and a consistent copy of one that is in use
snapshots.py  SQLite copies of sheets.py (CSV and Excel) and of postgres.py; dialect.py: queries for PostgreSQL
cells.py      the type of a sheet's column; dates.py: its dates and times
reading.py    excluded and secret columns; keys.py: foreign keys; tables.py: the parts of a schema
schema.py     tables, kinds of columns, foreign keys and sampled rows; names.py: their names as words and as SQL
linking.py    the tables, columns and cell values that a question's prompt shows
queries.py    the structure of a generated query, and its SQL; shapes.py: random queries of each shape
phrases.py    a generated query as an English question; generator.py: checked queries of an agent's tables
scoring.py    comparison of a completion's result with the expected one
reward.py     comparison of two queries, also on the variants of the data that variants.py draws
questions.py  an owner's questions, with their SQL or their results
invented.py   a copy with made-up cells, for training
answers.py    execution of an answer on the live data
grammar/      composed questions; resolver.py: their joins and names; control.py: a check for regressions
joins.py      missing joins, along routes.py; filters.py: conditions on related rows; syntax.py: parsed queries
candidates.py the model's queries and proposed ones, with their results and the model's scores
voting.py     the choice among queries; vocabulary.py: their words; mismatches.py, repairs.py: their mistakes
source.py     the kind; skill.py: its skill; results.py: a query's rows as text; selfplay/: its proposer
benchmarks/   the skills of generated tables, Spider and BIRD
"""
