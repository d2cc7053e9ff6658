"""What an agent shares after a round, and what it makes of its neighbours' mail."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from clients.exchange.authors import authors, replaced
from clients.exchange.bounds import Bounds
from clients.exchange.drift import distances, drift
from clients.exchange.forwarding import Came, Contradictions, Forwarding
from clients.exchange.hostile import hostile_agent
from clients.home.state_file import State
from clients.protocol.addressing import label_for
from symphony_fl.build.asynchrony import last_round
from symphony_fl.build.components import (
    recipe_codec,
    recipe_density,
    recipe_rule,
    recipe_selection,
    recipe_topology,
    same_rank,
)
from symphony_fl.config.exchange import EpidemicOptions
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import Layout, digest
from symphony_fl.exchange.messages.countersigned import open_countersigned
from symphony_fl.exchange.messages.envelope import open_envelope, said_by, seal
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.messages.session import Expectation, Session, Update, hash_run
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.exchange.selection.density import Adaptive
from symphony_fl.exchange.staleness import staleness, staleness_weight
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.signatures import Signers, sender_hint
from symphony_fl.refusals import Refusal, Replayed, TooStale

PREFIX = "rule/"  # of the rule's arrays in the home
DENSITY = "density"  # the array of an adaptive density


@dataclass(frozen=True)
class Outcome:
    """The adapter after a merge or a sealing, float32 [P], figures about it, labelled envelopes to send, and
    the rewards others reported: (sender, its round, reports)."""

    adapter: np.ndarray
    metrics: dict[str, float]
    outbox: dict[str, bytes] = field(default_factory=dict)
    rewards: list[tuple[int, int, tuple[RewardReport, ...]]] = field(default_factory=list)


class Exchange:
    """Rule, selection, coding and keys of one agent, set up from the run's recipe.

    Parameters
    ----------
    key : the agent's Ed25519 private key, 32 raw bytes
    number : the agent's number
    run : the run's name, which every envelope is bound to
    base : 16-byte digest of the base model
    layout : of the adapter
    initial : the adapter all agents of the run begin with, float32 [P]
    arrays : the home's arrays; those under "rule/" and "density" bring the state of both back
    """

    def __init__(
        self,
        key: bytes,
        number: int,
        recipe: Recipe,
        run: str,
        base: bytes,
        layout: Layout,
        initial: np.ndarray,
        arrays: dict[str, np.ndarray],
    ) -> None:
        self.recipe = recipe
        self.key = key
        self.did = did_from_public_key(public_key_of(key))
        self.number = number
        self.topology = None if recipe.strategy.name in ("isolated", "fedavg") else recipe_topology(recipe)
        rule = recipe.exchange.rule
        self.last_round = last_round(recipe)
        self.in_step = not recipe.asynchronous
        self.mixed = len(same_rank(recipe, number)) < recipe.agents
        self.max_staleness = recipe.async_gossip.max_staleness
        self.staleness_power = recipe.async_gossip.staleness_power
        self.layout = layout
        self.initial = initial
        self.density = recipe_density(recipe, layout.size)
        self.selection = recipe_selection(recipe, layout, self.density)
        self.new_rule = partial(recipe_rule, recipe, layout.size, number)
        self.restore(arrays)
        self.bounds = Bounds(recipe, initial, self.rule.kind)
        self.session = Session(
            run=hash_run(run, recipe.identity),
            base=base,
            layout=layout.digest,
            kind=self.rule.kind,
            selection=self.selection,
            codec=recipe_codec(recipe),
        )
        self.forwarding = None
        if isinstance(rule, EpidemicOptions) and self.topology is not None and not recipe.autonomous:
            along_tree, window = rule.forwarding == "tree", min(rule.window, rule.hops)
            self.forwarding = Forwarding(
                number, key, self.topology, self.session, along_tree, self.in_step, window
            )
        self.hostile = hostile_agent(recipe, number, self.session, key, self.bounds)

    def restore(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Go on from what `arrays` once gave; without any, from the beginning."""
        self.rule = self.new_rule()
        kept = {name.removeprefix(PREFIX): array for name, array in arrays.items() if name.startswith(PREFIX)}
        if kept:
            self.rule.load_state(
                {name: self.initial if _stands_for_initial(array) else array for name, array in kept.items()}
            )
        if isinstance(self.density, Adaptive) and DENSITY in arrays:
            self.density.value = arrays[DENSITY].copy()

    def arrays(self) -> dict[str, np.ndarray]:
        """The rule's state, to be committed with everything else. An array that is the adapter all agents begin with,
        as it follows from the recipe, is kept without its entries."""
        kept = {
            PREFIX + name: array[:0] if _same_bits(array, self.initial) else array
            for name, array in self.rule.state.items()
        }
        return kept | {DENSITY: self.density.value} if isinstance(self.density, Adaptive) else kept

    def start(self, adapter: np.ndarray) -> np.ndarray:
        """What a round of learning starts from, float32 [P]; for an agent that learns alone its adapter as it is."""
        return adapter if self.topology is None else self.rule.start(adapter)

    def seal(self, state: State, round: int, rewards: Sequence[RewardReport] = ()) -> Outcome:
        """Select, code and sign what this round shares (eq. 3): one envelope, the same for every neighbour, and
        the envelopes of others that are to be passed on."""
        if self.topology is None:
            return Outcome(state.adapter, {})
        if not self.topology.neighbours(self.number, round):  # nothing leaves; the rule keeps what was learnt
            nothing = np.zeros(0, np.int64), np.zeros(0, np.float32)
            return Outcome(self.rule.record(state.adapter, *nothing, round), {})
        if self.forwarding is not None and self.hostile is None:
            if not self.forwarding.may_speak(state, round, sender_hint(public_key_of(self.key))):
                return Outcome(state.adapter, {"excluded": 1.0}, self.forwarding.relayed(state, round))
        adapter_digest = digest(state.adapter)
        offer = self.bounds.kept(self.rule.offer(state.adapter), round)
        indices = self.selection.select(offer.score, round)
        sealed = seal(
            self.session,
            self.key,
            round=round,
            indices=indices,
            values=offer.values[indices],
            adapter=adapter_digest,
            rewards=rewards,
            heard=0 if self.forwarding is None else self.forwarding.heard(state, round, adapter_digest),
        )
        adapter = self.rule.record(state.adapter, indices, sealed.update.values, round)
        metrics = self._measure_update(indices, sealed.data)
        if self.rule.kind != "values":
            unknown = offer.values.copy()
            unknown[indices] -= sealed.update.values
            metrics |= self._followed(drift(float(np.linalg.norm(unknown)), state.adapter, self.initial))
        told = {label_for(0): sealed.data}
        if self.hostile is not None:
            told = self.hostile.told(offer, sealed, self.topology.neighbours(self.number, round), round)
        if self.forwarding is not None and told:
            state.last_seen[self.did] = round
            self.forwarding.hold(state, self.number, round, next(iter(told.values())))
        relayed = state.relay if self.forwarding is None else self.forwarding.relayed(state, round)
        return Outcome(adapter, metrics, told | relayed)

    def merge(self, state: State, mail: Mapping[str, bytes], newest: int | None = None) -> Outcome:
        """Open and merge the mail (eq. 4).

        Parameters
        ----------
        newest : the highest round that an agent can have finished by now; see `newest_round`. A sender's word is not
            taken for how far the run is: a post-dated update would be there before the others it is compared with.

        Newest rounds per sender go into `state.last_seen`, what is to be passed on into `state.relay`.
        """
        if not mail:
            return Outcome(state.adapter, {"merged": 0.0})
        counts: Counter[str] = Counter()
        received: list[Received] = []
        updates: list[tuple[int, Update]] = []
        ages: list[int] = []
        numbers = authors(state)
        near = set() if self.forwarding is not None else {numbers[did] for did in self.near(state)}
        signers = Signers(did for did, n in numbers.items() if self.forwarding is not None or n in near)
        expected = self._expectation(state, numbers, signers, self.newest_round(state, newest))
        contradictions = Contradictions(state)
        for label, piece in mail.items():
            try:
                envelope, others = open_countersigned(piece, self.session.run, signers)
                came = Came(label, piece, envelope, frozenset(numbers[did] for did in others))
                update = open_envelope(came.envelope, expected)
                author = numbers[update.sender]
                self.bounds.check(update)
                if self.forwarding is not None:
                    self.forwarding.take(state, author, update.round, came, contradictions)
                ages.append(self._age(state, update))
            except Refusal as error:
                name = f"refused/{error.name}"
                if self.forwarding is not None and isinstance(error, Replayed):
                    name = "duplicates"  # several neighbours pass the same envelope on
                    signer, round = said_by(came.envelope)
                    author = numbers[signers.named(signer)[0]]
                    self.forwarding.look(state, author, round, came, contradictions)
                counts[name] += 1
                continue
            expected.accepted(update)
            state.last_seen[update.sender] = max(update.round, state.last_seen.get(update.sender, 0))
            received.append(self._weighed(author, update, ages[-1]))
            updates.append((author, update))
            if self.forwarding is not None and self._passes_on(state, update):
                self.forwarding.pass_on(state, author, update.round, came, newest)
        apart = sum(not update.indices.size for update in received)  # of another shape: heard, not merged
        metrics = dict(counts) | {"merged": float(len(received) - apart)}
        if apart:
            metrics["unlike"] = float(apart)
        adapter = state.adapter
        if received:
            metrics["staleness"] = float(np.mean(ages))
            if self.rule.kind == "values":
                metrics |= self._followed(distances(self.layout, adapter, self.initial, received))
            adapter = self.rule.merge(adapter, received, state.round)
        if self.forwarding is not None:
            if self.forwarding.exclude(state, self.rule, contradictions):
                adapter = self.rule.merge(adapter, [], state.round)
            metrics |= self.forwarding.compare(state, updates)
        heard = [(author, update.round, update.rewards) for author, update in updates]
        return Outcome(adapter, metrics, rewards=heard)

    def newest_round(self, state: State, newest: int | None) -> int:
        """The highest round of which an update is taken.

        Parameters
        ----------
        newest : as the message says that brought the mail; None: the one after the agent's own where all are in step,
            else any of the run
        """
        if newest is None:
            newest = state.round + 1 if self.in_step else self.last_round
        return min(newest, self.last_round)

    def _measure_update(self, indices: np.ndarray, data: bytes) -> dict[str, float]:
        return {
            "entries": float(indices.size),
            "density": indices.size / self.layout.size,
            "envelope_bytes": float(len(data)),
        }

    def _expectation(
        self, state: State, numbers: Mapping[str, int], signers: Signers, newest: int
    ) -> Expectation:
        """Whose updates are taken, and which rounds; it follows `state.last_seen` as that grows."""
        missing: dict[str, set[int]] = {}
        if isinstance(self.rule, Epidemic):
            missing = {did: set(self.rule.seen.missing.get(number, ())) for did, number in numbers.items()}
        return Expectation(
            self.session, signers, state.last_seen, missing, newest, self.mixed, replaced(state)
        )

    def _age(self, state: State, update: Update) -> int:
        """How many rounds late an update is.

        With a round barrier: the receiver's round less the sender's. Without one: see `staleness.py`.

        Raises
        ------
        TooStale
            The update is beyond the bound and the rule can do without it. Where the rule needs every update, a late
            one gets weight 0: `choco` must keep its copy of the sender exact. `epidemic`, whose sum must be the same
            at every agent, has a window instead.
        """
        if self.in_step:
            return state.round - update.round
        age = staleness(state.round, state.heard.get(update.sender, 0))
        state.heard[update.sender] = state.round
        if age > self.max_staleness and self.rule.kind != "difference" and not self.rule.forwards:
            state.last_seen[update.sender] = update.round
            raise TooStale(f"the update is {age} rounds old; the limit is {self.max_staleness}")
        return age

    def _passes_on(self, state: State, update: Update) -> bool:
        """Whether an update goes on: its age is told by the receiver's round, or by the newest round of its sender."""
        reached = state.round if self.in_step else max(update.round, state.last_seen[update.sender])
        return isinstance(self.rule, Epidemic) and self.rule.passes_on(update.round, reached)

    def near(self, state: State) -> list[str]:
        """The did:keys of those who may send to this agent: its neighbours of this round and the next."""
        if self.topology is None:
            return []
        rounds = (state.round, state.round + 1)
        numbers = {n for round in rounds for n in self.topology.neighbours(self.number, round)}
        return [did for number, did in state.roster.items() if int(number) in numbers]

    def heeded(self, state: State) -> list[str]:
        """Those of them whose word is taken."""
        return [did for did in self.near(state) if did not in state.excluded]

    def _weighed(self, sender: int, update: Update, age: int) -> Received:
        assert self.topology is not None
        weight = self.topology.weights(self.number, update.round).get(sender, 0.0)
        if not self.in_step:
            weight *= staleness_weight(age, self.staleness_power, self.max_staleness)
        return Received(sender, weight, update.round, update.indices, update.values)

    def _followed(self, metrics: dict[str, float]) -> dict[str, float]:
        """An adaptive density follows the drift."""
        if isinstance(self.density, Adaptive) and "drift" in metrics:
            self.density.observe(metrics["drift"])
        return metrics


def _same_bits(one: np.ndarray, other: np.ndarray) -> bool:
    return one.dtype == other.dtype and one.shape == other.shape and one.tobytes() == other.tobytes()


def _stands_for_initial(array: np.ndarray) -> bool:
    return array.dtype == np.float32 and array.shape == (0,)
