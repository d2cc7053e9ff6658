# symphony run async1_centralized
# Section 6.2, "one-step asynchronous centralized": three workers sample while the trainer trains. They receive full
# weights over fast links, so rollouts are one step old. Tasks, sample counts and seeds match sync_centralized.
extends: sync_centralized
description: A trainer and three rollout workers side by side, whole weights every step, one step old.
agents: 4
strategy:
  lag: 1
