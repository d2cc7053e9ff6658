"""The only package that imports Flower's private modules, and patches to their behaviour.

portable.py          private names that every supported release has
pinned_device.py     private names of the pinned release, for a device
pinned_executor.py   the same for the executor of ServerApps
pinned_superlink.py  the same for the guarded SuperLink
internals.py         the check of the pinned release, by source digest, arguments and fields
tls_retry.py         retries of connections interrupted during a TLS handshake
ray_security.py      Ray restricted to loopback and a token before Flower starts it
idle_agent.py        a stub for the Ray agents that a simulation does not need
"""
