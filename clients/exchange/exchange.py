"""Sealing of an agent's update after a round, and merging of its neighbours' updates."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from clients.exchange.authors import authors, replaced
from clients.exchange.bounds import Bounds
from clients.exchange.cohort import Cohort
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

PREFIX = "rule/"  # prefix of the rule's arrays in the persisted state
DENSITY = "density"  # name of an adaptive density's array
MAX_FOREIGN_BYTES = 64 << 20  # of another model's update


@dataclass(frozen=True)
class Outcome:
    """The result of merging or sealing.

    Attributes
    ----------
    adapter : the resulting adapter, float32 [P]
    metrics : metrics by name
    outbox : the envelopes to send, by label
    rewards : the rewards that others reported, as (sender, its round, reports)
    """

    adapter: np.ndarray
    metrics: dict[str, float]
    outbox: dict[str, bytes] = field(default_factory=dict)
    rewards: list[tuple[int, int, tuple[RewardReport, ...]]] = field(default_factory=list)


class Exchange:
    """One agent's merge rule, selection, codec and keys, built from the run's recipe.

    Parameters
    ----------
    key : the agent's Ed25519 private key, 32 raw bytes
    number : the agent's index
    run : the run's name, which every envelope is bound to
    base : 16-byte digest of the base model
    layout : the adapter's layout
    initial : the run's initial adapter, float32 [P]
    arrays : the persisted arrays, from which "rule/..." and "density" are restored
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
        self.topology = (
            None
            if recipe.strategy.name in ("isolated", "fedavg")
            else recipe_topology(recipe, recipe.capacity)
        )
        rule = recipe.exchange.rule
        self.last_round = last_round(recipe)
        self.in_step = not recipe.asynchronous
        self.mixed = len(same_rank(recipe, number)) < recipe.agents
        self.cohort = Cohort(recipe, number, arrays) if self.mixed else None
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
            foreign_bytes=MAX_FOREIGN_BYTES if recipe.cohorts.models else 0,
        )
        self.stamp = 0  # of the next update, in an autonomous run; see `mesh/pace.py`
        self.forwarding = None
        if isinstance(rule, EpidemicOptions) and self.topology is not None and not recipe.autonomous:
            along_tree = rule.forwarding == "tree"
            window = min(rule.window, rule.hops)
            self.forwarding = Forwarding(
                number, key, self.topology, self.session, along_tree, self.in_step, window
            )
        self.hostile = hostile_agent(recipe, number, self.session, key, self.bounds)

    def restore(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Rebuild the merge rule from the result of `arrays()`, or reset it, and restore any adaptive density."""
        self.rule = self.new_rule()
        rule_state = {
            name.removeprefix(PREFIX): array for name, array in arrays.items() if name.startswith(PREFIX)
        }
        if rule_state:
            self.rule.load_state(
                {
                    name: self.initial if _is_initial_placeholder(array) else array
                    for name, array in rule_state.items()
                }
            )
        if isinstance(self.density, Adaptive) and DENSITY in arrays:
            self.density.value = arrays[DENSITY].copy()

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the merge rule's state and any adaptive density, as named arrays to commit.

        Copies of the initial adapter, which the recipe determines, are stored empty.
        """
        rule_state = {
            PREFIX + name: array[:0] if _is_bit_identical(array, self.initial) else array
            for name, array in self.rule.state.items()
        } | (self.cohort.arrays() if self.cohort else {})
        return (
            rule_state | {DENSITY: self.density.value} if isinstance(self.density, Adaptive) else rule_state
        )

    def start(self, adapter: np.ndarray) -> np.ndarray:
        """Return the adapter that a round trains from, float32 [P]. Without a topology it is unchanged."""
        return adapter if self.topology is None else self.rule.start(adapter)

    def seal(self, state: State, round: int, rewards: Sequence[RewardReport] = ()) -> Outcome:
        """Sparsify, encode and sign the round's update (eq. 3), and record it in the merge rule as sent.

        Return the adapter to continue from, metrics and the outbox: one envelope for all neighbours, and the envelopes
        to forward. An agent without neighbours, or one excluded for equivocation, sends no update.
        """
        if self.topology is None:
            return Outcome(state.adapter, {})
        if not self.topology.neighbours(self.number, round):  # send nothing; the rule retains the change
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
            heard=self.stamp
            if self.forwarding is None
            else self.forwarding.heard(state, round, adapter_digest),
        )
        adapter = self.rule.record(state.adapter, indices, sealed.update.values, round)
        metrics = self._measure_update(indices, sealed.data)
        if self.rule.kind != "values":
            unsent = offer.values.copy()
            unsent[indices] -= sealed.update.values
            metrics |= self._adapt_density(drift(float(np.linalg.norm(unsent)), state.adapter, self.initial))
        outbox = {label_for(0): sealed.data}
        if self.hostile is not None:
            outbox = self.hostile.told(offer, sealed, self.topology.neighbours(self.number, round), round)
        if self.forwarding is not None and outbox:
            state.last_seen[self.did] = round
            self.forwarding.hold(state, self.number, round, next(iter(outbox.values())))
        relayed = state.relay if self.forwarding is None else self.forwarding.relayed(state, round)
        return Outcome(adapter, metrics, outbox | relayed)

    def merge(self, state: State, mail: Mapping[str, bytes], newest: int | None = None) -> Outcome:
        """Verify and merge the received envelopes (eq. 4). Return the new adapter, metrics and reported rewards.

        Invalid envelopes are counted in the metrics and skipped.

        Records each sender's newest round in `state.last_seen`, and the envelopes to forward in `state.relay`.

        Parameters
        ----------
        newest : the highest round that an agent can have finished; see `newest_round`. Senders are not trusted on
            this, because a post-dated update would arrive before those it must be compared with.
        """
        if not mail:
            return Outcome(state.adapter, {"merged": 0.0})
        counts: Counter[str] = Counter()
        received: list[Received] = []
        updates: list[tuple[int, Update]] = []
        ages: list[int] = []
        agent_ids = authors(state)
        near = set() if self.forwarding is not None else {agent_ids[did] for did in self.near(state)}
        signers = Signers(did for did, n in agent_ids.items() if self.forwarding is not None or n in near)
        expected = self._build_expectation(state, agent_ids, signers, self.newest_round(state, newest))
        contradictions = Contradictions(state)
        for label, data in mail.items():
            try:
                envelope, countersigners = open_countersigned(data, self.session.run, signers)
                arrival = Came(label, data, envelope, frozenset(agent_ids[did] for did in countersigners))
                update = open_envelope(arrival.envelope, expected)
                author = agent_ids[update.sender]
                self.bounds.check(update)
                if self.forwarding is not None:
                    self.forwarding.take(state, author, update.round, arrival, contradictions)
                ages.append(self._measure_staleness(state, update))
            except Refusal as error:
                name = f"refused/{error.name}"
                if self.forwarding is not None and isinstance(error, Replayed):
                    name = "duplicates"  # several neighbours forward the same envelope
                    signer, round = said_by(arrival.envelope)
                    author = agent_ids[signers.named(signer)[0]]
                    self.forwarding.look(state, author, round, arrival, contradictions)
                counts[name] += 1
                continue
            expected.accepted(update)
            if self.cohort:
                self.cohort.observe(author, is_foreign=update.is_foreign)
            state.last_seen[update.sender] = max(update.round, state.last_seen.get(update.sender, 0))
            received.append(self._weigh_update(author, update, ages[-1]))
            updates.append((author, update))
            if self.forwarding is not None and self._should_forward(state, update):
                self.forwarding.pass_on(state, author, update.round, arrival, newest)
        mismatched = sum(not update.indices.size for update in received)  # another shape: reports only
        metrics = dict(counts) | {"merged": float(len(received) - mismatched)}
        if mismatched:
            metrics["unlike"] = float(mismatched)
        adapter = state.adapter
        if received:
            metrics["staleness"] = float(np.mean(ages))
            if self.rule.kind == "values":
                metrics |= self._adapt_density(distances(self.layout, adapter, self.initial, received))
            adapter = self.rule.merge(adapter, received, state.round)
        if self.forwarding is not None:
            if self.forwarding.exclude(state, self.rule, contradictions):
                adapter = self.rule.merge(adapter, [], state.round)
            metrics |= self.forwarding.compare(state, updates)
        rewards = [(author, update.round, update.rewards) for author, update in updates]
        return Outcome(adapter, metrics, rewards=rewards)

    def newest_round(self, state: State, newest: int | None) -> int:
        """Return the highest round for which an update is accepted.

        Parameters
        ----------
        newest : the limit stated by the delivering message. None means the agent's next round in synchronous runs,
            and the run's last round otherwise.
        """
        if newest is None:
            newest = state.round + 1 if self.in_step else self.last_round
        return min(newest, self.last_round)

    def _measure_update(self, indices: np.ndarray, data: bytes) -> dict[str, float]:
        """Return an update's metrics: the number and the fraction of coordinates sent, and its size in bytes.

        `data` is the update's signed envelope.
        """
        return {
            "entries": float(indices.size),
            "density": indices.size / self.layout.size,
            "envelope_bytes": float(len(data)),
        }

    def _build_expectation(
        self, state: State, agent_ids: Mapping[str, int], signers: Signers, newest: int
    ) -> Expectation:
        """Build the senders and rounds that `open_envelope` accepts. It tracks later changes to `state.last_seen`."""
        missing: dict[str, set[int]] = {}
        if isinstance(self.rule, Epidemic):
            missing = {
                did: set(self.rule.seen.missing.get(agent_id, ())) for did, agent_id in agent_ids.items()
            }
        return Expectation(
            self.session, signers, state.last_seen, missing, newest, self.mixed, replaced(state)
        )

    def _measure_staleness(self, state: State, update: Update) -> int:
        """Return an update's staleness in rounds. Without a round barrier, also record its arrival in `state`.

        With a round barrier, this is the receiver's round minus the sender's. Otherwise see `staleness.py`.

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

    def _should_forward(self, state: State, update: Update) -> bool:
        """Return whether an `epidemic` update is recent enough to forward.

        Its age is measured from the receiver's round, or from its sender's newest if there is no round barrier.
        """
        reached = state.round if self.in_step else max(update.round, state.last_seen[update.sender])
        return isinstance(self.rule, Epidemic) and self.rule.passes_on(update.round, reached)

    def near(self, state: State) -> list[str]:
        """Return the did:keys that may send to this agent: its unrevoked neighbours in this round and the next."""
        if self.topology is None:
            return []
        rounds = (state.round, state.round + 1)
        neighbours = {n for round in rounds for n in self.topology.neighbours(self.number, round)}
        neighbours.difference_update(self.list_removed())
        return [did for agent_id, did in state.roster.items() if int(agent_id) in neighbours]

    def list_members(self, round: int) -> Sequence[int]:
        """Return the agents over which a round is averaged, of all cohorts."""
        return range(self.recipe.agents)

    def list_removed(self) -> Collection[int]:
        """Return the numbers of the revoked agents."""
        return ()

    def heeded(self, state: State) -> list[str]:
        """Return the did:keys of the current neighbours (`near`), except those excluded for equivocation."""
        return [did for did in self.near(state) if did not in state.excluded]

    def _weigh_update(self, sender: int, update: Update, age: int) -> Received:
        """Return an update with its mixing weight in the graph, discounted by its `age` in asynchronous runs."""
        assert self.topology is not None
        weight = self.topology.weights(self.number, update.round).get(sender, 0.0)
        if not self.in_step:
            weight *= staleness_weight(age, self.staleness_power, self.max_staleness)
        return Received(sender, weight, update.round, update.indices, update.values)

    def _adapt_density(self, metrics: dict[str, float]) -> dict[str, float]:
        """Feed the drift to an adaptive density, and return the metrics unchanged."""
        if isinstance(self.density, Adaptive) and "drift" in metrics:
            self.density.observe(metrics["drift"])
        return metrics


def _is_bit_identical(one: np.ndarray, other: np.ndarray) -> bool:
    return one.dtype == other.dtype and one.shape == other.shape and one.tobytes() == other.tobytes()


def _is_initial_placeholder(array: np.ndarray) -> bool:
    """Return whether an array is the empty one that `Exchange.arrays` stores instead of the initial adapter."""
    return array.dtype == np.float32 and array.shape == (0,)
