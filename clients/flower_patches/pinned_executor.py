"""Flower's private names that the executor of ServerApps uses. Import this after `check_shapes("executor")`."""

from flwr.common.constant import SubStatus
from flwr.proto.runtime_pb2 import PushTaskOutputRequest
from flwr.simulation.simulationio_connection import SimulationIoConnection
from flwr.supercore.superexec.executor import ExecutionSpec, LaunchResult, SubprocessExecutor
from flwr.supercore.tls import validate_and_resolve_root_certificates

__all__ = [
    "ExecutionSpec",
    "LaunchResult",
    "PushTaskOutputRequest",
    "SimulationIoConnection",
    "SubStatus",
    "SubprocessExecutor",
    "validate_and_resolve_root_certificates",
]
