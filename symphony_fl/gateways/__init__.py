"""HTTP access to the network (appendix A, role gateways). The only subpackage that uses a web framework.

app.py          the FastAPI application and its components
server.py       `symphony gateway`; listening.py: its socket
access.py       bearer tokens and sessions; people.py: named people; roles.py: roles from the ledger
desk.py         the request manager, which survives restarts; store.py: its database
trail.py        live progress of a request
views.py        JSON schemas of requests and answers
problems.py     errors as problem details (RFC 9457); log_lines.py: log sanitizing
context.py      route dependencies: the gateway's components and the authenticated caller


limits/         per-caller resource limits
routes/         the APIs: requests, ratings, OpenAI chat completions and Agent2Agent
console/        the browser interface
conversations.py  the console's conversations with a run's own tools
judging.py      turns ratings of answers into feedback records
"""
