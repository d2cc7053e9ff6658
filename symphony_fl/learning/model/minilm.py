"""all-MiniLM-L6-v2 from the Hugging Face hub, at one fixed revision (Reimers and Gurevych, EMNLP 2019; Apache-2.0).

Downloaded once, 91 MB, into the hub's own cache. From then on no network is needed.
"""

from __future__ import annotations

from pathlib import Path

from symphony_fl.learning.model.modules.hub import hub_folder

REPOSITORY = "sentence-transformers/all-MiniLM-L6-v2"
REVISION = "1110a243fdf4706b3f48f1d95db1a4f5529b4d41"
FILES = ("tokenizer.json", "model.safetensors")


def encoder_folder() -> Path:
    """Return the folder of the encoder's weights and tokenizer, downloading missing files. Raises NotDownloaded."""
    return hub_folder(REPOSITORY, REVISION, FILES)
