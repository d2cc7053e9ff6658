"""The trainer of `centralized`: agent 0, the only one that learns (section 6.2).

A step is `merge` (receive and validate rollouts) followed by `train` (verify their log-probabilities, score,
improve, publish, commit). Without workers the trainer samples with its newest weights, which is the upper
bound "synchronous centralized".
"""

from __future__ import annotations

from collections.abc import Mapping
from logging import WARNING

import numpy as np
from flwr.common import log

from clients.agents.evaluation import evaluation
from clients.agents.rollout_agent import RolloutAgent
from clients.agents.trace import Trace
from clients.home.home import Home
from clients.protocol.addressing import label_for
from clients.protocol.report import AgentError, Report
from symphony_fl import refusals
from symphony_fl.build.centralized import oldest_age, parts_of, rollout_seed, workers
from symphony_fl.build.tolerances import derive_rollout_tolerances
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.broadcast import Publisher
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.rollouts import Rollouts, check_completions, open_rollouts
from symphony_fl.identity.signatures import Signers
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.rollout_learner import Sampled
from symphony_fl.learning.rl.rollouts import check_sampled, ends_as_sampled, rebuilt
from symphony_fl.refusals import Refusal

OPTIMIZER, BROADCAST, VERSIONS = "optimizer/", "broadcast/", "version/"  # array prefixes
_STREAM = 0x55  # separates the update's RNG stream (dropout) from others with the same seed


class Trainer(RolloutAgent):
    """The learner. It holds the weights, the workers' copy of them, and the versions still valid for rollouts."""

    def __init__(self, home: Home, number: int, recipe: Recipe, run: str) -> None:
        super().__init__(home, number, recipe, run)
        options = recipe.centralized
        self.trace = Trace(home.folder, recipe.tracking.trace)
        self.publisher = Publisher(
            self.session,
            self.key,
            self.copy,
            chunk=options.chunk,
            bandwidth=options.bandwidth,
            whole_every=options.whole_every,
        )
        self.versions = {0: self.initial}  # version -> the workers' weights, float32 [P]
        self.rollouts: dict[int, Rollouts] = {}  # part -> rollouts for the next step
        self.offered = 0
        if self.state.round:
            self.learner.load_state(self.kept(OPTIMIZER))
        publisher_state = self.kept(BROADCAST)
        if publisher_state:
            self.publisher.load(publisher_state)
            self.versions = {int(name): array for name, array in self.kept(VERSIONS).items()}

    def merge(
        self, mail: Mapping[str, bytes], roster: dict[int, str], rotations: bytes = b"", *, keep: bool = True
    ) -> None:
        """Receive the next step's rollouts. Rejections are counted by reason and do not stop the step.

        Nothing is persisted before the step, because unacknowledged rollouts are delivered again.
        Each message is signed by a worker. `roster` and `rotations` are passed to `admit`. `keep` is ignored.
        """
        self.admit(roster, rotations)
        self.rollouts = {}
        for data in mail.values():
            self.offered += 1
            try:
                rollouts = self._open(data)
            except Refusal as error:
                self.refused(error)
                continue
            self.rollouts[rollouts.part] = rollouts

    def train(self, round: int) -> Report:
        """Verify the received rollouts, take one optimizer step and commit. Return the report with the new weights.

        Without workers the trainer samples itself. A repeated request returns the stored report.

        Raises
        ------
        AgentError
            It is not the step after the last.
        """
        stored_report = self.repeated(round)
        if stored_report is not None:
            return stored_report
        if round != self.state.round + 1:
            raise AgentError(f"cannot run step {round}: the next step is {self.state.round + 1}")
        meter = Meter()
        with self.timed("verify"):
            parts = self._verify_rollouts(round)
        self.policy.set(self.state.adapter)
        if self.recipe.agents == 1:
            parts = self._sample_locally(round, meter)
        policy_digests = {digest(weights) for weights in self.versions.values()}
        seed = int(np.random.SeedSequence([self.recipe.seed, _STREAM, round]).generate_state(1)[0])
        with self.timed("learn"):
            report = self.learner.learn(parts, policy_digests, seed, meter)
        before = self.state.adapter
        self.state.adapter = self.policy.get()
        self.metrics |= self.trace.learnt(round, self.state.adapter - before)
        if parts:
            self.record(report)
            self.metrics["clip_fraction"] = report.clip_fraction
        else:
            log(WARNING, "trainer: no valid rollouts for step %d; skipping the update", round)
        with self.timed("seal"):
            outbox = self._publish(round)
        self.keep(OPTIMIZER, self.learner.state())
        averaged = {"num-examples": float(len(parts)), "reward": report.reward}
        return self.finish(round, averaged, self.adapter_digest(), outbox)

    def evaluate(self, round: int) -> Report:
        """Measure greedy held-out accuracy on all skills, export the evaluated adapter and return the report."""
        self.policy.set(self.state.adapter)
        task_metrics, solved = evaluation(self.policy, self.recipe, self.number, round, self.home.folder)
        self.metrics |= task_metrics
        self.trace.evaluated(round, self.state.adapter - self.initial)
        averaged = {"num-examples": float(len(solved)), "accuracy": task_metrics["accuracy/mean"]}
        return Report(averaged, self.metrics, self.adapter_digest(), solved=solved)

    def _open(self, data: bytes) -> Rollouts:
        """Decode a worker's signed rollouts for the next step, and run the checks that need no forward pass.

        Raises the first Refusal that applies, in the order of `refusal_order.ROLLOUT_REFUSALS`.
        """
        options = self.recipe.centralized
        workers_by_did = {
            self.state.roster[str(n)]: n for n in workers(self.recipe.agents) if str(n) in self.state.roster
        }
        did, rollouts = open_rollouts(data, self.form, Signers(workers_by_did))
        step = self.state.round + 1
        if rollouts.step > step or rollouts.version >= step:
            raise refusals.FromTheFuture(
                f"rollouts for step {rollouts.step} (policy version {rollouts.version}) arrived too early; "
                f"the next step is {step}"
            )
        if rollouts.step < step or rollouts.version < self._find_oldest_version(step - 1):
            raise refusals.TooStale(
                f"rollouts for step {rollouts.step} (policy version {rollouts.version}) are stale; "
                f"the next step is {step}"
            )
        if rollouts.part not in parts_of(workers_by_did[did], self.recipe.agents, options.parts):
            raise refusals.WrongTask(f"part {rollouts.part} was not assigned to agent {workers_by_did[did]}")
        if rollouts.part in self.rollouts:
            raise refusals.Replayed(f"part {rollouts.part} of step {step} was already received")
        prompts = self._build_prompts(step, rollouts.part)
        check_completions(rollouts, self.form, len(prompts))
        if not ends_as_sampled(self.policy.base, prompts, rollouts.lengths, rollouts.ids, self.form.longest):
            raise refusals.BadTokens("a completion does not end at a valid stopping point")
        weights = self.versions.get(rollouts.version)
        if weights is None or digest(weights) != rollouts.policy:
            raise refusals.WrongPolicy(
                f"policy version {rollouts.version} does not match any weights that the trainer sent"
            )
        return rollouts

    def _find_oldest_version(self, finished: int) -> int:
        """Return the oldest version whose rollouts are accepted after `finished` steps.

        The last steps of a run are not published. When it is extended, the version before that gap stands in for them.
        """
        oldest = finished - oldest_age(self.recipe)
        if self.recipe.centralized.bandwidth:  # slow links skip versions too, and `slack` must bound those
            return oldest
        return max((version for version in self.versions if version <= oldest), default=oldest)

    def _build_prompts(self, step: int, part: int) -> list[Prompt]:
        """Return the prompt of each completion in a part."""
        form = self.learner.settings.form
        base = self.policy.base
        prompts = [form.prompt(base, task) for task in self.part(step, part)]
        return [prompt for prompt in prompts for _ in range(self.recipe.learner.samples)]

    def _verify_rollouts(self, step: int) -> list[Sampled]:
        """Consume the received rollouts, and return those that their stated weights reproduce with the step's seed.

        Rejections and staleness go to the metrics. The policy is left with the last weights checked.
        """
        verified = []
        max_logprob_error = 0.0
        for _, rollouts in sorted(self.rollouts.items()):
            try:
                sampled, logprob_error = self._recompute_logprobs(step, rollouts)
            except Refusal as error:
                self.refused(error)
                continue
            verified.append(sampled)
            max_logprob_error = max(max_logprob_error, logprob_error)
            self.metrics["staleness"] = self.metrics.get("staleness", 0.0) + step - 1 - rollouts.version
        if verified:
            self.metrics["staleness"] /= len(verified)
            self.metrics["recomputed"] = max_logprob_error
        if self.offered:
            self.metrics["rollouts/refused"] = 1 - len(verified) / self.offered
        if self.recipe.agents > 1:
            self.metrics["rollouts/missing"] = 1 - len(verified) / self.recipe.centralized.parts
        self.rollouts = {}
        self.offered = 0
        return verified

    def _recompute_logprobs(self, step: int, rollouts: Rollouts) -> tuple[Sampled, float]:
        """Load the rollouts' stated weights, and return the rebuilt samples and their largest log-probability error.

        Raises
        ------
        WrongLogprobs, NotSampled
        """
        tasks = self.part(step, rollouts.part)
        prompts = self._build_prompts(step, rollouts.part)
        rollout = rebuilt(self.policy.base, prompts, rollouts.lengths, rollouts.ids, rollouts.logprobs)
        self.policy.set(self.versions[rollouts.version])
        settings = self.learner.settings
        logprob_error, cdf_error = check_sampled(
            self.policy,
            rollout,
            temperature=settings.temperature,
            max_new_tokens=settings.max_new_tokens,
            seed=rollout_seed(self.recipe.seed, step, rollouts.part),
            rows_per_pass=settings.rows_per_pass,
        )
        tolerance, cdf_tolerance = derive_rollout_tolerances(self.recipe)
        if logprob_error > tolerance:
            raise refusals.WrongLogprobs(
                f"log-probabilities differ by {logprob_error:.3g}; the tolerance is {tolerance:g}"
            )
        if cdf_error > cdf_tolerance:
            raise refusals.NotSampled(
                f"a token's uniform draw is {cdf_error:.3g} away from its CDF interval; "
                f"the tolerance is {cdf_tolerance:g}"
            )
        return Sampled(tasks, rollout, rollouts.policy), logprob_error

    def _sample_locally(self, step: int, meter: Meter) -> list[Sampled]:
        """Sample all parts locally, for a run without workers."""
        self.metrics["staleness"] = 0.0
        parts: list[Sampled] = []
        with meter.skipping(), meter.clock("generate"):
            parts += [
                self.learner.sample(self.part(step, part), rollout_seed(self.recipe.seed, step, part))
                for part in range(self.recipe.centralized.parts)
            ]
        return parts

    def _publish(self, step: int) -> dict[str, bytes]:
        """Return the step's signed weight broadcast by label, and retain that version for verifying rollouts.

        Expired versions are dropped. Empty if no later rollouts could use the weights.
        """
        options = self.recipe.centralized
        agents = self.recipe.agents
        if agents == 1 or step + options.lag >= self.recipe.rounds:
            return {}
        sent = self.publisher.publish(self.state.adapter, step)
        copy = self.publisher.copy
        self.versions[copy.version] = copy.policy
        oldest = self._find_oldest_version(step)
        self.versions = {version: array for version, array in self.versions.items() if version >= oldest}
        self.keep(BROADCAST, self.publisher.arrays())
        self.keep(VERSIONS, {str(version): array for version, array in self.versions.items()})
        distance_from_start = float(np.linalg.norm(self.state.adapter - self.initial))
        if distance_from_start:
            self.metrics["drift"] = self.publisher.residual(self.state.adapter) / distance_from_start
        self.metrics["version"] = float(copy.version)
        self.metrics["envelope_bytes"] = float(sum(map(len, sent)))
        return {label_for(index): data for index, data in enumerate(sent)}
