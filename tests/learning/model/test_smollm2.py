"""SmolLM2 is downloaded once at a pinned revision; offline, a missing model gives a one-line error."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from huggingface_hub import constants
from pretrained import smollm2_or_skip

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.forward import LlamaForward
from symphony_fl.learning.model.model_check import ModelError, check_model
from symphony_fl.learning.model.smollm2 import FILES, REPOSITORY, REVISION, is_downloaded, smollm2_folder
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.sampling import generate


@pytest.fixture
def offline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty cache, and no network."""
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    return tmp_path


def test_without_a_network_it_is_rejected_in_one_line(offline: Path) -> None:
    check_model("smollm2")  # asks no hub
    assert not is_downloaded()
    with pytest.raises(
        ModelError, match=f"model.name = 'smollm2': {REPOSITORY} cannot be downloaded"
    ) as caught:
        smollm2_folder()
    assert "\n" not in str(caught.value)


def test_a_downloaded_model_needs_no_network(offline: Path) -> None:
    folder = offline / f"models--{REPOSITORY.replace('/', '--')}" / "snapshots" / REVISION
    folder.mkdir(parents=True)
    for file in FILES:
        assert not is_downloaded()
        (folder / file).touch()
    assert is_downloaded() and smollm2_folder() == folder


@pytest.mark.slow
def test_smollm2_knows_a_capital() -> None:
    """Through the plain forward pass, which reads the hub's files itself."""
    smollm2_or_skip()
    policy = Policy(load_base("smollm2"), rank=1, alpha=1.0)
    policy.set(policy.initial(0))
    forward = policy.forward(train=False)
    assert isinstance(forward, LlamaForward)
    prompt = Prompt("The capital of France is")
    with torch.no_grad():
        text = generate(
            forward, policy.base.tokenizer, [prompt], max_new_tokens=2, temperature=0.0, seed=None
        )
    assert text.texts[0].strip(" .") == "Paris"
