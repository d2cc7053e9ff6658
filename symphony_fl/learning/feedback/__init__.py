"""What people and judges say of completions, and how an agent learns from it (section 5.5). In reading order:

contents.py    what can be said: feedback of five kinds, documents, and how experts want questions answered
records.py     that with its provenance, signed by did:key
store.py       an agent's feedback, in SQLite
formats.py     the native format and the export formats; rows.py: rows of published datasets
transfer.py    import and export
raters.py      the protocol of simulated raters
elicitation.py which question to ask a person next; review.py: a person or a judge rates an agent's answers

learner.py     lessons: how an agent learns from its feedback after its tasks. algorithms/: one file each
conversions.py records in each algorithm's terms; readable.py: those that fit the model
rendering.py   their prompts and replies as the model reads them
privacy.py     labels randomized before anything is learnt from them
measures.py    what feedback changed; impact.py: by who gave it
"""
