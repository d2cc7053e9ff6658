"""A plug-in that holds simulated agents before round 2 while the file named by ROUND_GATE exists."""

import os
import sys
import time


def _hold_before_round_two(train):
    def gated(agent, round):
        while round > 1 and os.path.exists(os.environ["ROUND_GATE"]):
            time.sleep(0.1)
        return train(agent, round)

    return gated


if module := sys.modules.get("clients.agents.agent"):  # only the agents' processes have loaded it
    module.Agent.train = _hold_before_round_two(module.Agent.train)
