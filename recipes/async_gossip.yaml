# symphony run async_gossip
# No round barrier: each agent trains at the speed of its device, and neighbours receive its updates with their next
# message. A virtual clock keeps the run reproducible. `rounds` is the mean over agents, so the sample count matches
# the synchronous run. The graph is complete, so no update waits for a slow agent to forward it.
# "The default job" below is `given_tasks`, which has no self-play.
description: The default job without rounds in step, on agents of four different speeds.
extends: given_tasks
strategy: async_gossip
topology: full
clock:
  seconds_per_round: 60
  speeds: [rtx4090, rtx3060, jetson_agx_orin, m2]
  jitter: 0.1
