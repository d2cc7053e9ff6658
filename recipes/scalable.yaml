# symphony run scalable agents=16
# Agents sum their updates along a tree that rotates every round, so bytes per agent do not grow with the network.
# All select the same half of the parameters, so no indices are sent. Relays are trusted: see SECURITY.md.
description: The main job with in-network aggregation; half of the changes, one bit each.
extends: default
exchange:
  rule: tree
  selection:
    name: cyclic
    density: 0.5
  robust: none
