"""Answers and exports that call a client's tools. Nothing here loads or executes a tool.

prompts.py   the conversation as the tokens that training would show
turns.py     the text and the calls in the model's tokens
answers.py   generation, with a second attempt if a required call is missing
export.py    the servers under which an export calls tools; ollama.py: tools in Ollama's template
"""
