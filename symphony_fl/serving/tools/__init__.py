"""Answers and exports that call a client's tools. Only `owner_tools.py` loads or executes a tool.

prompts.py   the conversation as the tokens that training would show
turns.py     the text and the calls in the model's tokens
answers.py   the reply to a conversation, by `tools/turn_writer.py`
export.py    the servers under which an export calls tools; ollama.py: tools in Ollama's template

owner_tools.py  the run's own tools, for the console
corrections.py  people's corrected calls; call_form.py: the form for one
"""
