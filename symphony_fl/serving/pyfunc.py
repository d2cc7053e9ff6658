"""The loader of logged models for `mlflow.pyfunc.load_model`. Stored models name this module, so it must not move."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from symphony_fl.config.recipe import load_recipe
from symphony_fl.data.errors import DataError
from symphony_fl.data.values import is_conversation
from symphony_fl.serving.predictor import Predictor


class CompletionModel:
    """Returns the answer to each input, as `symphony predict` computes it."""

    def __init__(self, predictor: Predictor) -> None:
        self.predictor = predictor

    def get_raw_model(self) -> Predictor:
        """Return the predictor, which also gives confidences and tells which answers were replaced."""
        return self.predictor

    def predict(self, model_input: Any, params: Mapping[str, Any] | None = None) -> list[str]:
        """Answer a text, a conversation, a list of either, or a table. Raises DataError for an unusable input.

        `params` may set `constrain`, as in `Predictor.predict`.
        """
        constrain = bool((params or {}).get("constrain", True))
        predictions = self.predictor.predict(_convert_input(model_input), constrain=constrain)
        for index, prediction in enumerate(predictions):
            if prediction.problem:
                raise DataError(f"input {index}: {prediction.problem}")
        return [prediction.answer for prediction in predictions]


def _convert_input(data: Any) -> Any:
    """Undo the conversions of MLflow's scoring server, which passes arrays and frames with numbered columns."""
    if isinstance(data, Mapping):
        data = {name: np.asarray(value, dtype=object).tolist() for name, value in data.items()}
        is_table = all(isinstance(value, list) and not is_conversation(value) for value in data.values())
        return pd.DataFrame(data) if is_table else [data]
    if isinstance(data, pd.DataFrame) and list(data.columns) == [0]:
        data = data[0]
    if isinstance(data, np.ndarray | pd.Series):
        data = data.tolist()
    return [data] if isinstance(data, str) or is_conversation(data) else data


def _load_pyfunc(path: str) -> CompletionModel:
    """Load a logged model. MLflow calls this function by its name."""
    from mlflow.models import Model

    folder = Path(path)
    agent = int((Model.load(folder).metadata or {}).get("agent", 0))
    return CompletionModel(Predictor(load_recipe(str(folder / "recipe.json")), folder, agent=agent))
