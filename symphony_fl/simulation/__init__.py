"""Simulated devices: device_profiles.py describes them, and round_time.py computes a run's duration on them."""
