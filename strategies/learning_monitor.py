"""Validation curves, sample completions and warnings about a run's learning."""

from __future__ import annotations

from collections.abc import Mapping
from logging import INFO, WARNING

from flwr.common import log

from symphony_fl.errors import printable
from symphony_fl.metrics.history import History
from symphony_fl.metrics.validation import PREFIX, read_validation
from symphony_fl.storage.completions import Completion, read_completions
from symphony_fl.storage.folders import home_folder
from symphony_fl.storage.transcripts import parse_transcript
from symphony_fl.tools.episode import ENDINGS, FAILURES
from symphony_fl.tracking.tracker import Tracker

ACCURACY_DROP = 0.05  # below the best so far; causes a warning
MAX_TRUNCATED = 0.3  # share of a round's completions
MAX_DEGENERATE = 0.4  # share of the evaluated completions
MIN_WRITTEN = 0.5  # share of a round's requests for tools that a model wrote
SHOWN_COMPLETIONS = 2
REWARD_PREFIXES = ("reward_function/", "reward_metric/")  # `symphony_fl/learning/skills/reward_functions.py`
_SIGNS = {
    "constant": "are one and the same text",
    "repetitive": "repeat themselves",
    "copied": "copy the prompt",
}


class LearningMonitor:
    """Report the validations and completions of a run, and warn once about each problem.

    Completions are read from agent 0's state directory, which only a simulation has on the server's machine.
    `has_answers` is false if the scores are rescaled rewards.
    """

    def __init__(self, history: History, tracker: Tracker, *, has_answers: bool = True) -> None:
        self._history = history
        self._tracker = tracker
        self._has_answers = has_answers
        self._home = home_folder(history.path.parent, 0)
        self._warned: set[str] = set()
        self._has_episodes = False
        self._reported: set[int] = set()
        self._best_accuracy = max(history.mean("evaluate", "accuracy/mean").values(), default=0.0)

    def report_validation(self, round: int) -> None:
        """Write a round's validation, if any, to MLflow and the log, with sample completions; once per process."""
        if round in self._reported or not (point := read_validation(self._history, round)):
            return
        self._reported.add(round)
        self._tracker.run(round, {PREFIX + name: value for name, value in point.items()}, "validation")
        shown = {"accuracy": point.get("score") if self._has_answers else None, "loss": point.get("loss")}
        if not self._has_answers or point.get("reward") != point.get("score"):
            shown["reward"] = point.get("reward")
        parts = [f"{name} {value:.3f}" for name, value in shown.items() if value is not None]
        parts += [f"{point['length']:.1f} tokens"] if "length" in point else []
        log(INFO, "symphony: validation after round %d: %s", round, ", ".join(parts))
        # While the loss on real answers falls, a constant or repetitive phase is part of learning them.
        is_converging = "loss" in point and point.get("best_round") == round
        self._inspect_completions(round, "validation", {} if is_converging else point)

    def check_round(self, round: int, metrics: Mapping[str, float]) -> None:
        """Warn, once per problem, about a round's rewards, falling accuracy, self-play and degenerate completions."""
        self._check_rewards(round, metrics)
        self._check_accuracy(round, metrics)
        self._check_episodes(round, metrics)
        if metrics.get("privacy/withheld"):
            self.warn_once(
                "budget", f"warning: an agent's privacy budget is spent; from round {round} it only receives"
            )
        if metrics.get("step/undone"):
            self.warn_once(
                "undone",
                f"note: an agent's steps in round {round} blew up its loss, and were shortened; if `step/undone` "
                "shows this often, lower learner.learning_rate",
            )
        if metrics.get("proposals/accepted") == 0:
            self.warn_once("labels", f"note: no proposal passed the label check in round {round}")
        if (written := metrics.get("proposals/written", 1.0)) < MIN_WRITTEN:
            self.warn_once(
                "wording",
                f"warning: a program worded {1 - written:.0%} of the requests in round {round}, so the model may "
                "learn to call tools only for that wording; name a stronger model with --writer, and test with --test",
            )
        if metrics.get("selfplay/share", 1.0) < 1:
            self.warn_once(
                "gate", f"note: the validation score fell, so self-play's share shrinks from round {round}"
            )
        if metrics.get("sampled/truncated", 0.0) > MAX_TRUNCATED and "supervised/loss" not in metrics:
            self.warn_once(
                "truncated",
                f"warning: {metrics['sampled/truncated']:.0%} of the completions in round {round} were cut off at the "
                "token limit and scored unfinished; raise learner.max_new_tokens, unless short replies are the goal",
            )
        if "completions/length" in metrics:
            statistics = {sign: metrics.get(f"completions/{sign}", 0.0) for sign in _SIGNS}
            self._inspect_completions(round, "test", statistics, show=round not in self._reported)

    def warn_once(self, topic: str, text: str) -> None:
        """Log the first warning about a topic."""
        if topic not in self._warned:
            self._warned.add(topic)
            log(WARNING, "symphony: %s", text)

    def _inspect_completions(
        self, round: int, split: str, statistics: Mapping[str, float], *, show: bool = True
    ) -> None:
        """Log a few of agent 0's completions if `show`, and warn once about each sign of degeneration.

        `statistics` holds the share of constant, repetitive and copied completions; `MAX_DEGENERATE` causes a warning.
        """
        rows = [row for row in read_completions(self._home) if (row.round, row.split) == (round, split)]
        for row in rows[: SHOWN_COMPLETIONS * show]:
            _log_completion(row)
        for sign, description in _SIGNS.items():
            if round and statistics.get(sign, 0.0) >= MAX_DEGENERATE and sign not in self._warned:
                self.warn_once(
                    sign,
                    f"warning: {statistics[sign]:.0%} of the {split} completions after round {round} {description}. "
                    "If that is not the task, lower learner.learning_rate; with a reward, check whether it pays for "
                    "that, or set learner.kl",
                )
                for row in [row for row in rows if sign in row.signs][:SHOWN_COMPLETIONS]:
                    _log_completion(row)

    def _check_rewards(self, round: int, metrics: Mapping[str, float]) -> None:
        """Report rewards that are out of range or give no gradient."""
        if metrics.get("reward/clipped"):
            self.warn_once(
                "clipped",
                f"warning: {metrics['reward/clipped']:.1%} of the held-out rewards lie outside [0, 1], or outside "
                "tasks.rows.reward_range if it is set; scores clip them, training does not",
            )
        if metrics.get("sampled/unrewarded") == 1:
            self.warn_once(
                "unrewarded",
                f"warning: every reward was None in round {round}, so no completion was judged; check that the "
                "reward functions can read the rows' answers",
            )
            return
        if metrics.get("zero_advantage", 0.0) < 1:
            return
        finding = f"no group had a learning signal in round {round}"
        cause = "all samples of each prompt got the same reward"
        if metrics.get("reward/local") == 1 and not any(name.startswith(REWARD_PREFIXES) for name in metrics):
            self.warn_once("solved", f"note: {finding}: every sample was already correct")
        elif "supervised/loss" in metrics:
            self.warn_once(
                "signal", f"note: {finding}: {cause}, so only the supervised targets were trained on"
            )
        else:
            self.warn_once(
                "signal",
                f"warning: {finding}: {cause}. If this persists, check the metric or reward function and "
                "learner.max_new_tokens, raise learner.samples, or set learner.supervised for rows with answers",
            )

    def _check_episodes(self, round: int, metrics: Mapping[str, float]) -> None:
        """Warn about an unsolved kind of task, any time-out, and frequent failed calls, cuts and missing replies."""
        self._has_episodes |= "sampled/turns" in metrics
        # Written requests have targets instead of exploration.
        advice = "train longer" if "proposals/written" in metrics else "train longer or raise learner.explore"
        for key, score in metrics.items() if self._has_episodes else ():
            if (kind := key.removeprefix("accuracy_field/")) != key and not score:
                self.warn_once(
                    key,
                    f"warning: no held-out task of the kind {kind!r} was solved after round {round}; read the "
                    f"episodes, and {advice}",
                )
        findings = {f"ended_{name}": f"episodes in round {round} {text}" for name, text in ENDINGS.items()}
        findings["failed_calls"] = (
            f"tool calls in round {round} failed; read the episodes with `symphony report`"
        )
        findings["cut_results"] = f"tool results in round {round} were cut (tasks.rows.observation_tokens)"
        for name, finding in findings.items():
            tolerated = 0 if name.removeprefix("ended_") in FAILURES.values() else MAX_TRUNCATED
            if (share := metrics.get(f"sampled/{name}", 0.0)) > tolerated:
                self.warn_once(name, f"warning: {share:.0%} of the {finding}")

    def _check_accuracy(self, round: int, metrics: Mapping[str, float]) -> None:
        """Track the best mean held-out accuracy, and warn once if it falls more than `ACCURACY_DROP` below that."""
        if (accuracy := metrics.get("accuracy/mean")) is None:
            return
        if accuracy < self._best_accuracy - ACCURACY_DROP:
            self.warn_once(
                "accuracy",
                f"warning: held-out {'accuracy' if self._has_answers else 'score'} fell from "
                f"{self._best_accuracy:.3f} to {accuracy:.3f} by round {round}. Unless the held-out set is small, "
                "lower learner.learning_rate, or inspect the proposals with `symphony report`",
            )
        self._best_accuracy = max(self._best_accuracy, accuracy)


def _log_completion(row: Completion) -> None:
    """Log one line with a completion's reward, the end of its prompt and the start of its text."""
    prompt = row.prompt if len(row.prompt) <= 70 else f"...{row.prompt[-67:]}"
    reward = "none" if row.reward is None else f"{row.reward:.2f}"
    log(
        INFO,
        "symphony:   [%s] %s -> %s",
        reward,
        printable(prompt),
        printable(row.completion, 400 if parse_transcript(row.completion) else 160),
    )
