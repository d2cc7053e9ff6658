"""`Peer`: a ClientApp that trains with other peers over QUIC, without any server."""

from __future__ import annotations

import hashlib
import secrets
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from importlib.util import find_spec
from logging import getLogger
from pathlib import Path
from typing import Any

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, MetricRecord, RecordDict
from flwr.serverapp.strategy import FedAvg, Result

from symphony_fl.exchange.codecs.floats import CodingError
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import hash_blob
from symphony_fl.exchange.replication.records import ANY_NUMBER, derive_number
from symphony_fl.flower.arrays import ModelFormat
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.peer_directory import PeerDirectory
from symphony_fl.flower.peer_loop import LocalApp, PeerLoop, Timing, set_task_identity
from symphony_fl.flower.replica import Replica
from symphony_fl.flower.strategy import EvaluateFn
from symphony_fl.flower.terms import RunTerms, Sampling, choose_terms, convert_strategy
from symphony_fl.flower.traffic import RoundLogger, Stage, Traffic
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.mesh.addresses import MAX_ADDRESSES, AddressError, checked_address
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.endpoint import PORT_MAPPING_NOTICE, Endpoint, EndpointError, open_device_endpoint
from symphony_fl.mesh.invitations import (
    MAX_SPONSORS,
    Invitation,
    Manifest,
    issue_invitation,
    open_manifest,
    parse_invitation,
    seal_manifest,
)
from symphony_fl.mesh.joining import Joiner, JoinError
from symphony_fl.mesh.network import DirectNetwork
from symphony_fl.mesh.progress import MemberRounds
from symphony_fl.refusals import Refusal
from symphony_fl.storage.folders import locked, safe_name, symphony_folder, write_atomically
from symphony_fl.storage.private import EdgeError, private_file, private_folder

TIMEOUT = 3600.0  # default wait for a live peer's update, in seconds
POLL_SECONDS = 0.5
LINGER_SECONDS = 1.0  # for the last heartbeat to leave, so that the others need not wait for a timeout
REPORT_SECONDS = 30.0  # between log lines while waiting

_log = getLogger("flwr")


@dataclass(repr=False)
class PeerResult(Result):
    """Flower's ``Result``, with the members that contributed to it.

    Attributes
    ----------
    member : this peer's id.
    members : by id, the numbers of rounds that each member ``trained``, ``failed`` and ``missed``.
    warnings : reasons why the arrays may be worse than those of an undisturbed run.
    """

    member: int = 0
    members: dict[int, MemberRounds] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)


class Peer:
    """Run a ``ClientApp`` as one peer of a network without a server.

    One peer calls `start`, and the others `join` with the invitation that it prints. Both calls return when the run
    ends, with the same arrays on all peers that stayed connected. After a crash, `join` resumes any peer from its
    directory, and so does `start` if you name the ``directory``.

    Parameters
    ----------
    app : an unchanged ``ClientApp`` that uses the Message API.
    node_config : the app's ``context.node_config``.
    run_config : the app's ``context.run_config``. The founder's is sent to all peers, and a joiner's overrides it.
    directory : holds the peer's key and state; by default below ``~/.symphony-fl/peers``, by run and ``node_config``.
    listen : the UDP address as ``IP:PORT``. Use ``"0.0.0.0:PORT"`` for peers on other machines.
    announce : the public ``IP:PORT``, if a router forwards the port.
    logger : a destination for this peer's metrics and traffic, such as `MlflowLogger`.
    timeout : seconds to wait for a live peer's update, or for the strategy's minimum of peers to return.
    peer_timeout : seconds of silence after which a peer counts as absent.
    on_invitation : receives the invitation once the peer is a member. By default it is printed.

    Attributes
    ----------
    invitation : the run's invitation with the current members' addresses, which is also in the directory.
    timeout : the argument; a change applies to the next call.
    traffic : this peer's bytes since it was last started.
    """

    def __init__(
        self,
        app: Callable[[Message, Context], Message],
        *,
        node_config: Mapping[str, Any] | None = None,
        run_config: Mapping[str, Any] | None = None,
        directory: str | Path | None = None,
        listen: str = "127.0.0.1:0",
        announce: str = "",
        logger: RoundLogger | None = None,
        timeout: float = TIMEOUT,
        peer_timeout: float = 30.0,
        on_invitation: Callable[[str], None] | None = None,
    ) -> None:
        if find_spec("iroh") is None:
            raise GossipError("Peer needs the iroh extra; run: pip install 'iroh>=1.2,<2'")
        if not callable(app):
            raise GossipError(f"app: must be a ClientApp, not {type(app).__name__}")
        if not (timeout > 0 and 2 <= peer_timeout <= 3600):
            raise GossipError("timeout must be above 0, and peer_timeout from 2 to 3600 seconds")
        _check_addresses(listen, announce)
        self.node_config = dict(node_config or {})
        self.run_config = dict(run_config or {})
        self.directory = None if directory is None else Path(directory).expanduser().resolve()
        self.invitation = ""
        self.traffic = Traffic(nodes=1)
        self._app = app
        self._listen = listen
        self._announce = announce
        self._logger = logger
        self.timeout = timeout
        self._peer_timeout = peer_timeout
        self._on_invitation = on_invitation or (lambda text: print(f"Invitation: {text}", flush=True))

    def start(
        self,
        initial_arrays: ArrayRecord,
        num_rounds: int = 3,
        *,
        peers: int | None = None,
        train_config: ConfigRecord | None = None,
        evaluate_config: ConfigRecord | None = None,
        evaluate_fn: EvaluateFn | None = None,
        strategy: FedAvg | None = None,
        hours: float = 24.0,
        relay: str = "",
    ) -> PeerResult:
        """Found a run, print its invitation, and train.

        Parameters
        ----------
        initial_arrays, num_rounds, train_config, evaluate_config : as for ``FedAvg.start``.
        peers : the number of peers that round 1 waits for; by default ``node_config["num-partitions"]``, or else 2.
        evaluate_fn : called on this peer with the shared model after each round.
        strategy : a `GossipStrategy`, for its compression, buffers and shared metric; or ``FedAvg`` or ``FedProx``.
        hours : the invitation's lifetime.
        relay : the URL of an iroh relay for peers that cannot reach each other; by default none is contacted.

        Returns
        -------
        The final arrays, this peer's own metrics, each member's rounds and any warnings.
        """
        if not 0 < hours <= 8760 or (relay and not relay.startswith("https://")):
            raise GossipError("hours must be above 0 and at most 8760, and relay an https URL")
        gossip = convert_strategy(strategy)
        quorum = self.node_config.get("num-partitions", 2) if peers is None else peers
        configs = self.run_config, train_config or ConfigRecord(), evaluate_config or ConfigRecord()
        terms = choose_terms(gossip, initial_arrays, num_rounds, quorum, configs)
        name = f"{time.strftime('%Y%m%d-%H%M%S')}-{secrets.token_hex(3)}"
        with self._open(name, relay) as (directory, key, endpoint):
            operator_key = private_file(directory.folder / "operator.key", generate_private_key())
            assignment = directory.read_assignment() or _found_run(
                directory, key, operator_key, name, terms, initial_arrays
            )
            run = directory.read("run")
            if assignment.operator != _derive_did(operator_key):
                raise GossipError(
                    f"directory {directory.folder}: belongs to a peer that joined; resume it with join"
                )
            manifest = open_manifest(assignment.manifest, run, assignment.operator)
            if manifest.settings not in (
                terms.encode(),
                terms.model_copy(update={"sampling": Sampling()}).encode(),
            ):
                raise GossipError(
                    f"directory {directory.folder}: holds a run with other settings; name a new one"
                )
            if manifest.settings != terms.encode():
                _log.warning("The run began without fraction_* and min_*_nodes, and continues without them")
            invitation = issue_invitation(
                operator_key, manifest.name, run, ANY_NUMBER, 3600 * hours, {}, relay
            )
            return self._train(
                directory, key, endpoint, assignment, invitation, evaluate_fn, self._logger or gossip.logger
            )

    def join(self, invitation: str, *, evaluate_fn: EvaluateFn | None = None) -> PeerResult:
        """Join a run through any member that the invitation lists, and train. See `start` for the result."""
        try:
            parsed = parse_invitation(invitation.removeprefix("Invitation:"))
        except Refusal as error:
            raise GossipError(str(error)) from None
        if parsed.number != ANY_NUMBER:
            raise GossipError("the invitation is for a device; use it with: symphony up --join")
        with self._open(parsed.name, parsed.relay) as (directory, key, endpoint):
            assignment = directory.read_assignment() or self._enter_run(directory, key, endpoint, parsed)
            if directory.read("run") != parsed.run:
                raise GossipError(f"directory {directory.folder}: holds another run; name a new one")
            return self._train(directory, key, endpoint, assignment, parsed, evaluate_fn, self._logger)

    @contextmanager
    def _open(self, run_name: str, relay: str) -> Iterator[tuple[PeerDirectory, bytes, Endpoint]]:
        """Lock the peer's directory, and yield it with the private key and a bound endpoint.

        Errors of the layers below, also within the block, become `GossipError`.
        """
        node = self.node_config.get(
            "partition-id", hashlib.sha256(repr(self.node_config).encode()).hexdigest()[:8]
        )
        folder = self.directory or symphony_folder() / "peers" / safe_name(f"{run_name}-{node}")
        busy = GossipError(f"directory {folder}: another peer uses it; give each peer its own directory")
        try:
            with locked(private_folder(folder) / "peer.lock", 5.0, busy):
                _log.info("Peer directory: %s", folder)
                _log.info("Note: %s", PORT_MAPPING_NOTICE)
                key = private_file(folder / "key", generate_private_key())
                with closing(
                    open_device_endpoint(folder, key, self._listen, self._announce, relay)
                ) as endpoint:
                    yield PeerDirectory(folder), key, endpoint
        except (JoinError, EndpointError, EdgeError, CodingError, Refusal) as error:
            raise GossipError(str(error)) from None

    def _enter_run(
        self, directory: PeerDirectory, key: bytes, endpoint: Endpoint, invitation: Invitation
    ) -> Assignment:
        """Download the manifest and initial model from a member, join, and save and return the membership state.

        `key` is this peer's raw Ed25519 private key.
        """
        joiner = Joiner(endpoint, invitation, _derive_did(key))
        manifest = joiner.fetch_manifest()
        size = ModelFormat(RunTerms.decode(manifest.settings).arrays).nbytes
        _log.info("Downloading the initial model (%s bytes)", f"{size:,}")
        directory.write("initial", joiner.fetch_start(size, lambda data: hash_blob(data) == manifest.start))
        directory.write("run", invitation.run)
        self.traffic.bootstrap += size
        assignment, _ = joiner.join(time.time())
        assignment.save(directory.folder)
        return assignment

    def _train(
        self,
        directory: PeerDirectory,
        key: bytes,
        endpoint: Endpoint,
        assignment: Assignment,
        invitation: Invitation,
        evaluate_fn: EvaluateFn | None,
        logger: RoundLogger | None,
    ) -> PeerResult:
        """Connect to the peers, publish the invitation, and train from the saved state to the run's end.

        Return the final arrays and this peer's metrics. Raises GossipError if the stored initial model or key does
        not belong to the run.
        """
        manifest = open_manifest(assignment.manifest, invitation.run, assignment.operator)
        terms = RunTerms.decode(manifest.settings)
        did = _derive_did(key)
        initial = directory.read("initial")
        if hash_blob(initial) != manifest.start:
            raise directory.build_error("initial")
        replica = Replica(terms, invitation.run, key, initial, directory.scratch)
        del initial
        replica.keys = dict(manifest.keys)
        agent_id = 0 if replica.keys[0] == did else derive_number(did)

        def report(round: int, stage: Stage, metrics: MetricRecord) -> None:
            """Update `traffic`, and send a stage's metrics to the log and to `logger`, if there is one."""
            self.traffic.sent = network.sent
            self.traffic.received = network.received
            _log.info("Round %d of %d, %s: %s", round, terms.num_rounds, stage, dict(metrics))
            if logger is not None:
                logger.log_round(round, stage, metrics, self.traffic)

        set_task_identity()
        run_config: dict[str, Any] = terms.run_config | self.run_config
        context = Context(
            1, agent_id + 2, self.node_config, RecordDict(), run_config
        )  # node 1 is Flower's server
        timing = Timing(self.timeout, self._peer_timeout, replica.window)
        app = LocalApp(self._app, context, evaluate_fn, report)
        loop = PeerLoop(agent_id, key, invitation.run, replica, directory, assignment, timing, app)
        wakeup = threading.Event()
        if agent_id not in loop.replicator.roster or replica.keys[agent_id] != did:
            raise directory.build_error("key")
        with ExitStack() as stack:
            if logger is not None:
                settings = {
                    name: value for name, value in terms.settings if value is not None and "_key" not in name
                }
                logger.start(settings | {"strategy": "peer", "num_rounds": terms.num_rounds})
                stack.push(lambda kind, *_: logger.finish(failed=kind is not None))
            network = stack.enter_context(closing(DirectNetwork(loop, endpoint, wakeup.set)))
            _log.info("This peer is member %d", agent_id)
            network.learn_addresses(_merge_addresses(loop, invitation))
            self._publish_invitation(loop, endpoint, invitation)
            self._on_invitation(self.invitation)
            self._drive(loop, network, wakeup, lambda: self._publish_invitation(loop, endpoint, invitation))
        self.traffic.sent = network.sent
        self.traffic.received = network.received
        _log.info("Bytes of this peer: %s", self.traffic)
        train, evaluate, server = (
            {round: MetricRecord(metrics) for round, metrics in loop.progress.metrics.get(stage, {}).items()}
            for stage in ("train", "evaluate", "server")
        )
        arrays = replica.build_arrays(terms.num_rounds)
        summary = loop.summary
        return PeerResult(arrays, train, evaluate, server, agent_id, summary.members, summary.warnings)

    def _drive(
        self, loop: PeerLoop, network: DirectNetwork, wakeup: threading.Event, refresh: Callable[[], None]
    ) -> None:
        """Step the loop until the run is complete, calling `refresh` after each step and logging long waits.

        Raises GossipError if a late joiner that has not trained yet reaches no member for four peer timeouts, or if
        too few peers are connected for `timeout` seconds.
        """
        reported = contact = time.monotonic()
        while not loop.is_complete():
            wakeup.clear()
            has_worked = loop.step() is not None
            network.flush()
            refresh()
            with loop.lock:
                now = time.monotonic()
                peers = network.describe_peers().values()
            alive = sum(peer.alive for peer in peers)
            contact = now if alive else contact
            if loop.is_newcomer and now - contact > 4 * loop.options.peer_timeout:
                raise GossipError("no member answers any more; the run may have ended")
            if loop.short_since is not None and now - loop.short_since > max(
                self.timeout, self._peer_timeout
            ):
                raise GossipError(
                    f"the strategy's min_*_nodes need {loop.min_members} peers, but only {alive + 1} stayed connected "
                    f"after round {loop.round}; unless the run has ended, restart the others and resume this peer"
                )
            if now - reported > REPORT_SECONDS and not (has_worked and alive):
                state = "Training alone" if has_worked else "Waiting"
                _log.info(
                    "%s after round %d: %d of %d other peers are connected",
                    state,
                    loop.round,
                    alive,
                    max(len(peers), loop.quorum - 1),
                )
                reported = now
            if has_worked and alive:
                reported = now
            elif not has_worked:
                wakeup.wait(POLL_SECONDS)
        time.sleep(LINGER_SECONDS)

    def _publish_invitation(self, loop: PeerLoop, endpoint: Endpoint, invitation: Invitation) -> None:
        """Update `invitation` and its file with this and the live peers' addresses, so that it outlives the founder."""
        with loop.lock:
            roster = loop.replicator.roster
            book = loop.assignment.addresses
            alive = [
                agent_id for agent_id in sorted(loop.replicator.list_alive(loop.clock())) if agent_id in book
            ]
            sponsors = [
                (roster[loop.number], endpoint.addresses()),
                *((roster[n], list(book[n])) for n in alive),
            ]
        text = str(invitation._replace(sponsors=sponsors[:MAX_SPONSORS]))
        if text != self.invitation:
            self.invitation = text
            write_atomically(loop.folder / "invitation", f"{text}\n".encode())


def _merge_addresses(loop: PeerLoop, invitation: Invitation) -> dict[int, tuple[str, ...]]:
    """Return the members' addresses in an invitation, mixed with the stored ones, since either may be outdated."""
    listed = dict(invitation.sponsors)
    stored = loop.assignment.addresses
    return {
        member: tuple(dict.fromkeys([*listed[did][: MAX_ADDRESSES // 2], *stored.get(member, ())]))[
            :MAX_ADDRESSES
        ]
        for member, did in loop.replicator.roster.items()
        if did in listed and member != loop.number
    }


def _found_run(
    directory: PeerDirectory, key: bytes, operator_key: bytes, name: str, terms: RunTerms, arrays: ArrayRecord
) -> Assignment:
    """Create a run with this peer as member 0: save its initial model, id and signed manifest in the directory.

    `key` is this peer's raw Ed25519 private key, and `operator_key` the operator's, which signs the manifest.
    """
    model = ModelFormat(terms.arrays).read_record(arrays)
    initial = model.weights.astype("<f4").tobytes() + model.buffers
    run = hash_run(name, terms.encode())
    directory.write("initial", initial)
    directory.write("run", run)
    manifest = seal_manifest(
        operator_key, run, Manifest(name, terms.encode(), [(0, _derive_did(key))], hash_blob(initial))
    )
    assignment = Assignment(operator=_derive_did(operator_key), manifest=manifest)
    assignment.save(directory.folder)
    return assignment


def _derive_did(key: bytes) -> str:
    """Return the did:key of a private key."""
    return did_from_public_key(public_key_of(key))


def _check_addresses(listen: str, announce: str) -> None:
    """Raise GossipError unless `listen`, and `announce` if set, are IP:PORT. `listen` may use a wildcard or port 0."""
    host, _, port = listen.rpartition(":")
    reachable = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}.get(host, host)
    for name, value, address in (
        ("listen", listen, f"{reachable}:{1 if port == '0' else port}"),
        ("announce", announce, announce),
    ):
        try:
            if value or name == "listen":
                checked_address(address)
        except AddressError:
            raise GossipError(
                f"{name}={value!r}: must be IP:PORT, with an IPv6 address in brackets"
            ) from None
