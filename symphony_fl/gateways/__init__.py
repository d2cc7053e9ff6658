"""People and programs reach the network over HTTP (appendix A, role gateways). The only room with a web framework.

app.py          the service: its routes, its errors, its life
server.py       `symphony gateway`; listening.py: its port
access.py       who may do what: bearer tokens bound to a did:key; roles.py: its roles, from the ledger
desk.py         requests are taken, clarified, answered, and survive a restart; store.py: where they are kept
trail.py        a request is followed while it is answered
views.py        what travels as JSON
problems.py     errors as problem details (RFC 9457); log_lines.py: the log

context.py      what every route needs: the gateway's parts, and who is calling

migrations/     Alembic revisions of the database
limits/         how much one caller can take up
routes/         what is offered: for people, for judges, for programs that speak OpenAI's or Google's protocols
console/        the same for people, in a browser
judging.py      what people say of answers becomes feedback
"""
