"""Transports to an agent other than the SuperLink's mailbox.

agent_client.py      the ClientApp's end of the socket to a device's agent process
endpoint.py          a QUIC endpoint under the agent's key; loop_thread.py: its event loop
mail_handler.py      the protocol for handling an endpoint's deliveries
peer_to_peer.py      direct delivery of updates to neighbours (`exchange.transport=iroh`)
links.py             short messages over persistent connections
society_node.py      beacons, bids and answers over those connections (`requests`)
feedback_link.py     feedback on an answer, sent to the device that gave it
request_service.py   request handling in one run: its registries and the agent's capabilities
resource_checks.py   challenges that verify the resources of neighbours
"""
