"""Parts of `strategies/autonomous.py`: poller.py exchanges the messages, and collector.py stores the reports."""
