"""Compression, wire formats and merge rules for updates. Imports numpy, but neither torch nor flwr. In reading order:

flat.py              named arrays <-> one float32 vector, and its layout
selection/           S(.) of eq. 3: sparsification
codecs/              encodings of values (32 bits to 1) and indices
messages/            signed messages between agents
aggregation/         sums of updates along a tree
replication/         anti-entropy among agents without a coordinator
topology.py          the graph G = (A, E) and its mixing weights
guests.py            graph nodes for late joiners
rules/               A(.) and alpha of eq. 4: how received updates change an adapter, one file each
fixed_point.py       order-independent sums; staleness.py: weights of late updates
broadcast.py         a trainer's weights to its rollout workers
lora_merge_error.py  the error of averaging A and B separately; attacks.py: harmful updates for experiments
"""
