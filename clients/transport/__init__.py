"""Ways to an agent other than the SuperLink's mailbox.

agent_client.py      the ClientApp's end of the socket to a device's agent process
endpoint.py          a QUIC endpoint under the agent's own key; loop_thread.py: the thread on which it runs
mail_handler.py      who decides on what comes through it
peer_to_peer.py      mail delivered directly to neighbours (`exchange.transport=iroh`)
links.py             short messages over connections that stay open
society_node.py      an agent's place in the society: beacons, bids and answers over those (`requests`)
feedback_link.py     feedback on an answer, sent to the device that gave it
request_service.py   the same in one run: who keeps the registries, what the agent can do
resource_checks.py   whether neighbours have the resources that they name
"""
