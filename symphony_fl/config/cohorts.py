"""Options of a run with several base models. A cohort is the agents with one model and adapter rank."""

from __future__ import annotations

from typing import Literal

from symphony_fl.config.option import Options, option

MAX_MODELS = 8


class CohortModel(Options):
    """A further base model, and the settings in which its agents differ from `model` and `learner`."""

    name: str = option("", "as model.name")
    revision: str = option("", "as model.revision")
    quantization: Literal["none", "nf4"] = option("none", "as model.quantization")
    dtype: Literal["float32", "bfloat16", "float16"] = option("float32", "as model.dtype")
    learning_rate: float = option(0.0, "0: learner.learning_rate", low=0, high=1)
    warmup: int = option(-1, "-1: learner.warmup", low=-1)
    supervise: Literal["", "all", "unsolved"] = option("", "empty: learner.supervise")


MODEL_KEYS = {"name", "revision", "quantization", "dtype"}
LEARNER_KEYS = CohortModel.model_fields.keys() - MODEL_KEYS


class CohortOptions(Options):
    """The base models besides `model`, and the solutions that their agents send each other."""

    models: list[CohortModel] = option([], "further base models; agents take `model` and these in turn")
    share: int = option(
        0, "solutions of public rows that an agent sends to other cohorts per round", low=0, high=32
    )
