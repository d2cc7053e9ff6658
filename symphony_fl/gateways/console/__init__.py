"""The browser console: server-rendered pages, updated with htmx.

session.py   authentication by a same-site cookie
pages.py     submitting and following requests; judging.py: scoring and comparing; network.py: agents
conversation.py  chatting with a run's tools, and correcting calls
impact.py    metrics on the effect of feedback; graph.py: layout of a request's task graph
templates/   the pages; style.css, keys.js
"""
