"""The prompt of a question about a passage, shared by training, evaluation and serving."""

TEMPLATE = "Answer with a short quote from the text.\nText: {context}\nQuestion: {question}"


def format_question(context: str, question: str) -> str:
    """Return the solver's prompt."""
    return TEMPLATE.format(context=context, question=question)
