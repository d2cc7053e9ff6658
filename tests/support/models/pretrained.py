"""The real model that slow tests ask: downloaded once; without a network they are skipped."""

from __future__ import annotations

from pathlib import Path

import pytest
from namespaces import original_namespace

from symphony_fl.learning.model.minilm import encoder_folder
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.hub import NotDownloaded
from symphony_fl.learning.model.smollm2 import smollm2_folder


def smollm2_or_skip() -> Path:
    """SmolLM2's folder. A `loopback` test can download it too."""
    try:
        with original_namespace():
            return smollm2_folder()
    except ModelError as error:
        pytest.skip(str(error))


def encoder_or_skip() -> Path:
    """The folder of the encoder that reads requests."""
    try:
        with original_namespace():
            return encoder_folder()
    except NotDownloaded as error:
        pytest.skip(str(error))
