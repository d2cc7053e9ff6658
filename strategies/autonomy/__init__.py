"""Parts of `strategies/autonomous.py`: poller.py exchanges the messages, collector.py stores the reports, and
members.py follows joins and revocations. Without a server, follower.py stores the reports of one device.
"""
