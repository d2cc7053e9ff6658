"""The prompt of a question about a passage, shared by training, evaluation and serving."""

TEMPLATE = "Answer with a short quote from the text.\nText: {context}\nQuestion: {question}"
