"""Runs without a round barrier: clocks.py schedules the agents' jobs, and dispatcher.py delivers them with retries."""
