"""An agent's state directory, which holds everything that outlives a process. In reading order:

home.py              the directory: key, pins, state, memory and outboxes; consistent after `kill -9`
state_file.py        the file format of the state; replicated_file.py: its two copies
founding.py          the binding to a run and recipe; homes.py: all state directories of a device
pins.py              the device owner's requirements for a run
inbox.py             messages that neighbours delivered directly
"""
