"""Search for an agent that can solve a task, and the contract with it (ISEP, section 5.4.2). Sans-IO.

beacon.py        the signed task announcement, with a proof of its hop count
beacon_log.py    duplicate detection and bans; rate_limit.py: token buckets
relay.py         the choice of next hops
contract.py      the signed bid, award and answer
provider.py      the side that solves
requester.py     the side that asks; round_trip.py: its timeouts
"""
