"""Agents on real devices (section 5.4.1): what runs beside Flower's programs, and how it is kept running.

device.py         `symphony up`: checks, SuperNode, executor, agent process
bindings.py       the data and reward functions that a device's owner names
control.py        the owner's pause, CPU share and self-play settings
network.py        `symphony network`: the SuperLink and what runs its ServerApps
fleet_proxy.py    all of a network that others see; wire.py: one connection of it; admitted.py: who asks
invitations.py    a short text by which a fresh device joins
supervisor.py     programs started, watched, and started again when they die or hang
node_log.py       what a SuperNode's log says to the device's owner
addresses.py      addresses that people name, checked before anything starts
keys.py           the device's identity and its key towards the SuperLink; a network's certificates
society.py        a device's user asks the other devices
frames.py         how the ClientApp, the agent process and health checks talk
stop_order.py     the signed order that ends an autonomous run
status.py         `symphony status`; refused_runs.py: runs that were refused, counted

Flower is used as programs here, never imported.
"""
