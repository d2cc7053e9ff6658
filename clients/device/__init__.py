"""Flower's programs on a device, restricted to the installed code.

supernode.py         Flower's SuperNode without app bundles; run_admission.py: the runs that it accepts
warm_executor.py     runs the installed ClientApp, one forked child per message; doorbell.py: its wake-up
"""
