"""Limits on the resources that one caller can use.

connections.py  the number of connections, and the timeout for request headers
bodies.py       size and time limits for request bodies
turns.py        fair scheduling of requests
"""
