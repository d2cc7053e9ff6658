"""Discovery of agents and routing of tasks to them (sections 5.2, 5.4.1, 5.4.2). Depends only on `identity`.

    result, = society.ask(Requirements(("add",)), b"1 + 1", seconds=30)     answered by the best bidder
    society.reward(result, 1.0)                                             trains the router

interface.py     these two calls
requirements.py  a task's requirements; matching.py: their similarity to an agent's skills
beacons/         search by signed beacons, followed by bids, awards and answers
discovery/       registries of live agents
routing/         routers that rank bids and learn from rewards
ledger/          signed, witnessed and replicated logs of the agents' work
member.py        one agent's sans-IO protocol core; actions.py: its outputs
in_memory.py     many agents in one process, on a virtual clock
calibration.py   calibration of confidence scores
refusals.py      validation errors; addresses.py: validation of advertised addresses
"""
