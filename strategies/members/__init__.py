"""Membership of a run: introduction.py parses handshake replies, and guests.py admits and removes late joiners."""
