"""Interpretation and execution of natural-language requests (sections 5.3, 5.4.2). No web framework.

orchestrator.py     the whole pipeline: parse, clarify, answer
request.py          a request and its limits
tool_use.py         a conversation with a client's tools; tool_skills.py: the skills that can call them
skill_cards.py      user-facing descriptions of skills
interpretation.py   parsed clauses, which become a graph of subtasks (task_graph.py)
readers.py          the choice of an interpreter, and the plug-in interface of request parsers
routing.py          the choice of a skill; skill_classifier.py: by embeddings; example_requests.py: its examples
planning.py         clarification and decomposition by planner_model.py (local) or planner_endpoint.py (HTTP)
whole_text.py       requests for skills that take free text, which are not parsed
clarification.py    clarifying questions for ambiguous or incomplete requests
execution.py        concurrent execution of the steps; aggregation.py: voting among several answers
society_network.py  sends steps to the society; payload.py: the wire format of questions and answers
"""
