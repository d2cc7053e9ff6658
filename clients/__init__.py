"""The node side: Flower's ClientApp and the agents behind it. In reading order:

client_app.py   the ClientApp
service/        message handling for one agent
agents/         agent, trainer and worker; exchange/: sending and merging updates
autonomy/       an agent's own loop in autonomous runs
home/           persistent state
protocol/       messages between node and server
transport/      sockets and QUIC, which bypass the SuperLink
device/         Flower's programs on a device; flower_patches/: uses of Flower's internals
worker_pool.py  worker processes that run agents without Flower (`symphony run --in-process`)
"""

from symphony_fl.environment import merge_package_path

__path__ = merge_package_path(__file__)
