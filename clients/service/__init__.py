"""Handling of Flower's messages for one agent.

service.py          the message handlers; residents.py: the choice of agent class, and shared helpers
agent_process.py    a device's long-lived process, which holds the model and answers over a socket
stock_node.py       a stock SuperNode's settings from --node-config; owner_settings.py: their use on any device
scheduler.py        the order of that process's work, under the owner's settings
invited.py          entry into an autonomous run without the server
checked_data.py     validation of data files that change during a run
self_play.py        training alone between runs
"""
