"""Gossip for an existing Flower app: `GossipStrategy` on the server and `gossip_mod` on the clients, or
`Peer` without a server. Imports no torch.

strategy.py          the strategy; settings.py: its exchange settings; defaults.py: their choice
gossip_grid.py       the grid that swaps models for updates
relay.py             delivery and recovery; mailbox.py: updates that await a node; snapshot.py: the server's model
mod.py               the client mod; peer.py: a client's model and exchange state
unsupported.py       apps that are rejected, and why
arrays.py            an ArrayRecord as weights and buffers
protocol.py          the messages; errors.py: the exception
traffic.py           byte counters and the logger protocol; mlflow_logger.py: MLflow logging
baseline.py          the same logging for Flower's own strategies
serverless.py        `Peer`; terms.py: its run's terms; peer_loop.py: its rounds; replica.py: its shared model
peer_directory.py    a peer's files; scratch.py: its temporary ones
__main__.py          a peer from the command line; app_folder.py: its app
"""

from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.mlflow_logger import MlflowLogger
from symphony_fl.flower.mod import gossip_mod
from symphony_fl.flower.serverless import Peer, PeerResult
from symphony_fl.flower.strategy import GossipStrategy
from symphony_fl.flower.traffic import RoundLogger, Traffic

__all__ = [
    "GossipError",
    "GossipStrategy",
    "MlflowLogger",
    "Peer",
    "PeerResult",
    "RoundLogger",
    "Traffic",
    "gossip_mod",
]
