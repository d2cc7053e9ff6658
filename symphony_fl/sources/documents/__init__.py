"""Unlabelled documents, and questions about their passages.

source.py     the kind; skill.py: its skill; document_sets.py: its subsets; grounded/: self-play
corpus.py     `read_documents`: a folder tree or a text column; formats.py: text, Markdown, HTML, PDF
passages.py   chunking and overlap; retrieval.py: search; cloze.py: rule-made questions; questions.py: given ones
"""
