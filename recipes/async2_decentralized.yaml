# symphony run async2_decentralized
# Section 6.2, "two-step asynchronous decentralized", with the SPARTA weight broadcast of section 6.3: each step sends
# the largest changes at one bit each, with error feedback. Untrusted workers forward the broadcast.
extends: async2_full
description: Rollouts two steps old from untrusted workers; SPARTA's sparse changes instead of the weights.
exchange:
  selection:
    name: topk
    density: 0.1
  codec: sign
strategy:
  send: changes
