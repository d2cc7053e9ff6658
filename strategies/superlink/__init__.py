"""Programs around Flower's SuperLink.

guard.py      the SuperLink behind a credential
executor.py   its executor of ServerApps
private.py    both in one program, for simulations on this machine
"""
