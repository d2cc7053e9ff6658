"""Feedback from users and judge models, and training on it (section 5.5). In reading order:

contents.py    the five kinds of feedback, documents, and experts' guides
records.py     contents with their provenance, signed by did:key
store.py       an agent's SQLite feedback store
formats.py     the native format and the export formats; rows.py: rows of published datasets
transfer.py    import and export
raters.py      the protocol of simulated raters
elicitation.py active selection of questions; review.py: a person or a judge rates an agent's answers

learner.py     the feedback training phase that follows task training; algorithms/: one file each
conversions.py records converted to each algorithm's input; readable.py: those that fit the model
rendering.py   prompt rendering and tokenization
privacy.py     randomized response and privacy accounting
measures.py    preference accuracy and win rate; impact.py: accuracy per feedback author
"""
