"""What people ask, from their words to an answer (sections 5.3, 5.4.2). No web framework.

orchestrator.py   the whole of it: understand, clarify, answer
request.py        a request and its bounds
skill_cards.py    skills as people know them
interpretation.py  what is made of a request: clauses, which become a graph of subtasks (task_graph.py)
readers.py        the choice of an interpreter, and the plug-in interface of request parsers
routing.py        the choice of a skill; skill_classifier.py: by embeddings; example_requests.py: of built-in skills
planning.py       clarification and decomposition by planner_model.py (local) or planner_endpoint.py (HTTP)
whole_text.py     requests for skills that take free text, which are not parsed
encoder.py        the sentence encoder (loads torch); pretrained.py: its weights, from the hub
clarification.py  the question to ask where a request can be understood in several ways, or in none
execution.py      the steps are solved, those that can at the same time; aggregation.py: several answers become one
society_network.py  steps are solved by the society; payload.py: what travels, and how an agent answers it
"""
