"""The messages between node and server, as Flower records: the only part of `clients` that strategies import.

messages.py     keys, types and limits of every message; content.py: serialization of a message's content
autonomy.py     the messages of autonomous runs
greeting.py     validation of the server's handshake
addressing.py   envelope labels: sender, recipient, round
multiplex.py    batches of messages for many agents behind one node
report.py       an agent's report; error_replies.py: its error replies
flower_config.py lists and unknown keys in Flower's configs
"""
