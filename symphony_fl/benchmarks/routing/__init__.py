"""Quality and cost of task routing (`symphony bench routing`). In reading order:

figures.py     all benchmarks, as a table and as JSON
world.py       simulated agents with drifting abilities; contest.py: the regret of routers among them
recovery.py    an agent that degrades and recovers
society.py     messages per request, against the number of agents and the TTL; storm.py: under attack
real_agents.py the routers among the agents of a finished run
capacity.py    registrations and ledger records per second
"""
