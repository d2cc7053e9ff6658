"""The server side: Flower's ServerApp and one file per strategy. In reading order:

server_app.py       gathers a recipe's agents, runs the strategy's rounds and writes the results
run_config.py       converts Flower's run config to a recipe; node_count.py: counts the SuperNodes
roster.py           the participants: stable agent numbers behind Flower's node ids
members/            handshake replies, and how late joiners enter and leave
common_start.py     agreement on one initial adapter
gossip.py           rounds of gossip between neighbours; isolated.py: without any exchange
tree_gossip.py      rounds with in-network aggregation
mail_router.py      posts the envelopes in replies, and builds the messages that deliver them
mailbox.py          holds unopened envelopes until they are delivered
async_gossip.py     gossip without a round barrier (asynchrony/)
autonomous.py       devices drive their own rounds, and the server collects reports (autonomy/)
fedavg.py           Flower's FedAvg on the same agents: the baseline
centralized.py      one trainer with rollout workers
build.py            builds a recipe's strategy
recorder.py         records replies in the history and MLflow; results.py: the final results
learning_monitor.py validation curves, completions and warnings; early_stopping.py: plateaus and time limits
grids/              message delivery to nodes
in_process.py       a run without Flower's processes
superlink/          Flower's SuperLink behind a credential
rejected_rollouts.py stops a centralized run whose rollouts are mostly rejected
"""

from symphony_fl.environment import merge_package_path

__path__ = merge_package_path(__file__)
