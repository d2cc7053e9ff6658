# symphony run hetero
# Five different consumer devices, as in section 6 of the paper, on 10 Mbit/s links; two are intermittently offline.
# Each synchronous round waits for the slowest device. `symphony timing DIR` reports the simulated duration, also for
# other link speeds. With `strategy=async_gossip`, the virtual clock schedules the agents during the run.
# "The default job" below is `given_tasks`, which has no self-play.
description: The default job on five devices of different speed. Says with `symphony timing` when which accuracy is reached.
extends: given_tasks
agents: 5
tasks:
  evaluate_every: 1
topology: full
clock:
  seconds_per_round: 60
  speeds: [rtx4090, rtx3060, jetson_agx_orin, m2, jetson_orin_nano]
  jitter: 0.1
  bandwidths: ["10"]
  latency: 0.05
  availability: [1, 1, 1, 0.8, 0.9]
  outage: 300
