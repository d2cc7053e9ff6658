"""A grammar that writes a question and its query together, in the short form that the resolver completes.

requests.py    listings, counts, aggregates, rankings and groups of a subject
subjects.py    a table's rows under conditions; wording.py: the words, from the model-written phrases.yaml
business.py    further forms for business data
analytics.py   ratios, shares, computed columns and rankings
"""
