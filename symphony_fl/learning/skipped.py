"""Errors that make a step unusable. The step is skipped and counted as ``skipped/<name>``, and the run
continues.
"""

from __future__ import annotations


class Unusable(RuntimeError):
    """A step that is skipped; subclasses are named by `name`. The adapter and its optimizer stay as they were."""

    name = "unusable"


class StepNotFinite(Unusable):
    """A reward, the loss or a gradient is infinite or not a number."""

    name = "not_finite"


class LogitsNotFinite(Unusable):
    """The model's logits are not finite. Its weights are, so that the fault is the adapter's."""

    name = "logits"


class PromptTooLong(Unusable):
    """A prompt that leaves no space for an answer in the model's context."""

    name = "too_long"
