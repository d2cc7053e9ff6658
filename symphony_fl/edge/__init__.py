"""Agents on real devices (section 5.4.1): the processes around Flower's programs, and their supervision.

device.py         `symphony up`: checks, SuperNode, executor, agent process
downloads.py      the models that it downloads before it joins
bindings.py       the data and reward functions that a device's owner names
control.py        the owner's pause, CPU share and self-play settings
network.py        `symphony network`: the SuperLink and its ServerApp executor
fleet_proxy.py    the network's public port; wire.py: one connection; admitted.py: node authentication
invitations.py    tokens with which new devices join
supervisor.py     starts programs, and restarts those that die or hang
node_log.py       connection state and exit causes from a SuperNode's log
addresses.py      validation of user-supplied addresses
keys.py           the device's identity and node key; a network's certificates
society.py        requests from a device's user to the other devices
frames.py         the socket protocol of the ClientApp, the agent process and health checks
stop_order.py     the signed order that ends an autonomous run
membership.py     such a run's start without a server, its invitations and revocations
lobby.py          the agreement before a run of `train --peers`; member.py: one device's part in it
problems.py       the kinds of a device's failures; notices.py: their display by `symphony up`
status.py         `symphony status`; refused_runs.py: counters of rejected runs

Flower is run in subprocesses here and never imported.
"""
