"""The server's side: Flower's ServerApp and one file per strategy. In reading order:

server_app.py        gathers the agents of a recipe, lets the strategy run the rounds, writes down what came of them
run_config.py        converts Flower's run config to a recipe; node_count.py: counts the SuperNodes
roster.py            who takes part: stable agent numbers behind Flower's node ids
members/             what agents say of themselves, and how guests join and leave
common_start.py      agents that begin with different adapters are given the same
gossip.py            rounds of gossip between neighbours; isolated.py: without any exchange
tree_gossip.py       rounds with in-network aggregation
mail_router.py       posts what replies bring, and builds the messages that deliver it
mailbox.py           holds envelopes between two deliveries and opens none
async_gossip.py      gossip without a round barrier (asynchrony/)
autonomous.py        devices drive their own rounds, and the server collects reports (autonomy/)
fedavg.py            Flower's FedAvg on the same agents: the baseline
centralized.py       one trainer, the others sample for it
build.py             from a recipe to its strategy
recorder.py          from replies to history and MLflow; results.py: what is written at the end
learning_monitor.py  validation curves, completions and warnings; early_stopping.py: plateaus and time limits
grids/               how messages reach nodes
in_process.py        a run without Flower's processes
superlink/           Flower's SuperLink behind a credential
rejected_rollouts.py stops a centralized run whose rollouts are mostly rejected
"""

from symphony_fl.environment import merge_package_path

__path__ = merge_package_path(__file__)
