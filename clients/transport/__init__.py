"""Transports to an agent other than the SuperLink's mailbox.

agent_client.py      the ClientApp's end of the socket to a device's agent process
mailbox_only.py      the interface of deliveries, and its form without direct connections
peer_to_peer.py      direct delivery of updates to neighbours (`exchange.transport=iroh`)
society_node.py      beacons, bids and answers over persistent connections (`requests`)
feedback_link.py     feedback on an answer, sent to the device that gave it
request_service.py   request handling in one run: its registries and the agent's capabilities
resource_checks.py   challenges that verify the resources of neighbours
"""

import symphony_fl  # noqa: F401  serves the paths of the modules that moved to `symphony_fl.mesh`
