"""Uses of Flower's internals, and patches to its behaviour.

internals.py         the internals in use, pinned by source digest, arguments and fields
tls_retry.py         retries of connections interrupted during a TLS handshake
ray_security.py      Ray restricted to loopback and a token before Flower starts it
idle_agent.py        a stub for the Ray agents that a simulation does not need
"""
