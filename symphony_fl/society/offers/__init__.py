"""Prices of answers, and the priority of waiting requests (section 7, "agent economies"). No currency is involved.

A bid states an answer's price, in the recipe's unit. Once the answer is judged, the requester credits the provider
with reward times price in its own ledger. Agents that have given more than they have taken are served first.

accounts.py      the rules for counting given and taken work
settlements.py   one agent's totals: its credits to others, and its work for them
line.py          a priority queue of requests
"""
