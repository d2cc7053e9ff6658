"""The verdict on an episode: equal calls, or equal effects.

Calls are equal if their arguments differ only in case, in defaults, or in an id that this episode's own search
returned. Two calls of a tool have equal effects if both succeed with the same result, and that tool's results reveal
the arguments in which they differ. Further calls must have failed, or be lookups.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl.sources.tools.chains import Reference, is_failure
from symphony_fl.sources.tools.results import is_error, list_fields
from symphony_fl.sources.tools.survey import Survey
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.storage.transcripts import parse_transcript
from symphony_fl.tools.schemas import simplify_schema
from symphony_fl.tools.short_calls import Call, parse_calls


@dataclass
class Step:
    """A call of an episode. Its result is None if the episode ended first."""

    call: Call
    result: str | None = None


@dataclass(frozen=True)
class Judge:
    """Compares transcripts with the right calls. It runs tools only if the calls differ."""

    trials: Trials
    load_survey: Callable[[], Survey]

    def accepts(
        self,
        transcript: str,
        wanted: Sequence[Call],
        references: Sequence[Reference] = (),
        *,
        must_stop: bool = False,
    ) -> bool:
        """Return whether an episode does all that is wanted, and nothing else.

        With `must_stop`, a further action is wrong even if it fails.
        """
        steps = self._read_steps(transcript)
        if not wanted:
            return not steps and any(role == "reply" and text for role, text in parse_transcript(transcript))
        matched: list[Step] = []
        for position, call in enumerate(wanted):
            arguments = dict(call["arguments"])
            for reference in references:
                if reference.step == position:
                    arguments |= _resolve_reference(reference, matched[reference.source])
            step = self._find_match(steps, call | {"arguments": arguments})
            if step is None:
                return False
            steps.remove(step)
            matched.append(step)
        if not must_stop:
            steps = [one for one in steps if not self._has_failed(one)]
        return all(one.call["name"] in self.load_survey().lookups for one in steps)

    def _read_steps(self, transcript: str) -> list[Step]:
        steps: list[Step] = []
        for role, text in parse_transcript(transcript):
            if role == "call":
                calls = parse_calls(text, list(self.trials.signatures.values()))
                steps += map(Step, calls or [{"name": "", "arguments": {}}])
            elif role == "result" and (waiting := [one for one in steps if one.result is None]):
                waiting[0].result = text
        return steps

    def _find_match(self, steps: Sequence[Step], wanted: Call) -> Step | None:
        """Return a step with the wanted call or its effect, preferring one that succeeded."""
        tool = wanted["name"]
        schema = self.trials.signatures[tool]["parameters"]
        expected = normalize_value(wanted["arguments"], schema)
        own = [one for one in steps if one.call["name"] == tool and one.result is not None]
        for step in sorted(own, key=lambda one: is_error(one.result or "")):
            actual = normalize_value(step.call["arguments"], schema)
            differing = {
                (tool, name) for name in {*expected, *actual} if expected.get(name) != actual.get(name)
            }
            if is_error(step.result or ""):  # the tool may insist on a spelling or a type
                is_match = not differing and is_error(self._replay(wanted))
            else:
                is_match = not differing or (
                    differing <= self.load_survey().revealed
                    and not self._has_failed(step)
                    and step.result == self._replay(wanted)
                )
            if is_match:
                return step
        return None

    def _has_failed(self, step: Step) -> bool:
        return is_failure(step.call, step.result or "", self.load_survey().misses)

    def _replay(self, call: Call) -> str:
        self.trials.restart()
        return self.trials.call(call["name"], call["arguments"])


def normalize_value(value: Any, schema: Mapping[str, Any]) -> Any:
    """Return a value without nulls and defaults, and with its scalars as texts in lower case."""
    if isinstance(value, dict):
        schemas = {name: simplify_schema(schema.get("properties", {}).get(name)) for name in value}
        return {
            name: normalize_value(item, schemas[name])
            for name, item in value.items()
            if item not in (None, schemas[name].get("default"))
        }
    if isinstance(value, list):
        return [normalize_value(item, simplify_schema(schema.get("items"))) for item in value]
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value).strip().casefold()


def _resolve_reference(reference: Reference, source: Step) -> dict[str, Any]:
    """Return the argument that an earlier step's result provides; none if the result lacks it."""
    for key, value, label, _ in list_fields(source.result or ""):
        if key == reference.key and label.casefold() == reference.label.casefold():
            return {reference.parameter: value}
    return {}
