"""Per-edge encryption (`exchange.encryption=edge`): conversion between an outbox and one sealed box per neighbour.

This layer is transparent to the exchange and to task sharing, and the mailbox sees only sealed boxes. Rejections are
counted by name and do not stop the round. The sequence numbers of received boxes are committed together with the
state merged from them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from clients.exchange.exchange import Exchange
from clients.home.state_file import State
from clients.protocol.addressing import handed_over_by, label_for, mail_label, recipients_in
from symphony_fl.exchange.messages.sealed_box import SealedBoxes
from symphony_fl.identity.did_key import IdentityError
from symphony_fl.identity.replay_window import ReplayWindow
from symphony_fl.refusals import Refusal, Replayed, UnknownSender, WrongPeer

SEEN = "edges/seen"  # name of the state array that tracks received boxes
WINDOW = 32  # how many sealed boxes of one neighbour may arrive late


class EdgeEncryption:
    """Encrypt one agent's outgoing messages and decrypt its incoming ones.

    Parameters
    ----------
    exchange : the agent's exchange, which supplies its index, key, run and graph
    """

    def __init__(self, exchange: Exchange) -> None:
        self.number = exchange.number
        self.topology = exchange.topology
        self._newest_round = exchange.newest_round
        self._boxes = SealedBoxes(exchange.session.run, exchange.key)

    def seal(
        self, state: State, outbox: Mapping[str, bytes], round: int
    ) -> tuple[dict[str, bytes], dict[str, float]]:
        """Return one labelled sealed box per neighbour with a known key, and metrics.

        The metric `sealing_bytes` is the round's encryption overhead over all edges.
        """
        boxes: dict[str, bytes] = {}
        counts: Counter[str] = Counter()
        neighbours = [] if self.topology is None else self.topology.neighbours(self.number, round)
        for neighbour in neighbours:
            messages = [
                data for label, data in outbox.items() if neighbour in recipients_in(label, neighbours)
            ]
            did = state.roster.get(str(neighbour))
            if not messages or did is None:  # no key before the neighbour's handshake
                continue
            try:
                box = self._boxes.seal(did, round, messages)
            except IdentityError:
                counts[f"refused/{WrongPeer.name}"] += 1
                continue
            boxes[label_for(len(boxes), [neighbour])] = box
            counts["sealing_bytes"] += len(box) - sum(map(len, messages))
        return boxes, {name: float(count) for name, count in counts.items()}

    def open(
        self, state: State, mail: Mapping[str, bytes], newest: int | None = None
    ) -> tuple[dict[str, bytes], dict[str, float]]:
        """Return the decrypted messages, labelled as the mailbox would label them, and rejection counts by name.

        Accepted boxes are recorded in `state`, so that their replays are rejected.

        Parameters
        ----------
        newest : the highest round a sender can have finished; see `Exchange.merge`
        """
        messages: dict[str, bytes] = {}
        counts: Counter[str] = Counter()
        latest = self._newest_round(state, newest)
        seen = ReplayWindow(WINDOW)
        if SEEN in state.arrays:
            seen.load_state(state.arrays[SEEN])
        for label, box in mail.items():
            try:
                sender, round, opened = self._open_box(state, seen, label, box, latest)
            except Refusal as error:
                counts[f"refused/{error.name}"] += 1
                continue
            messages |= {mail_label(sender, round, index): message for index, message in enumerate(opened)}
        state.arrays[SEEN] = seen.state()
        return messages, {name: float(count) for name, count in counts.items()}

    def _open_box(
        self, state: State, seen: ReplayWindow, label: str, box: bytes, newest: int
    ) -> tuple[int, int, list[bytes]]:
        """Decrypt a box to (sender, round, messages), and add it to `seen`. Raises Refusal, also for a replay.

        The label only selects the key; the tag authenticates it.
        """
        claimed_sender = handed_over_by(label)
        did = None if claimed_sender == str(self.number) else state.roster.get(claimed_sender)
        if did is None:
            raise UnknownSender(f"agent {claimed_sender:.20} is not allowed to send to this agent")
        round, opened = self._boxes.open(box, did, newest)
        if not seen.add(int(claimed_sender), round):
            raise Replayed(
                f"encrypted message {round} from agent {claimed_sender} is a duplicate or outdated"
            )
        return int(claimed_sender), round, opened
