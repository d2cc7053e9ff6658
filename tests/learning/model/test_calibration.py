"""Calibrated bases: what they span, and when two machines agree on them."""

import numpy as np
import pytest
import torch
from peft import PeftModel
from random_models import save_random_model

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.calibration import Group, Sketch, calibrate_bases
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.peft_adapters import share_weights
from symphony_fl.storage.bases import BASES
from symphony_fl.storage.folders import FolderError

RANK, WIDTH = 4, 10


def draw_rows(seed):
    rng = np.random.default_rng(seed)
    return [(rng.integers(3, 20, 3 + n % 4).tolist(), rng.integers(3, 20, 2).tolist()) for n in range(20)]


def calibrate(base, seed=0, context=(), **options):
    probe = Policy(base, rank=1, alpha=1.0, **options)
    probe.set(probe.initial(0))
    return calibrate_bases(probe, RANK, WIDTH, [Group(draw_rows(seed), context)])


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return load_base(str(save_random_model(tmp_path_factory.mktemp("model"), "llama")))


def test_a_basis_spans_the_strongest_directions_and_evens_them_out():
    sizes = torch.tensor([30.0, 10.0, 5.0, 3.0, *[0.01] * 28])
    vectors = torch.randn(2000, 32, generator=torch.Generator().manual_seed(0)) * sizes
    sketch = Sketch(32, RANK, vectors.device)
    sketch.add(vectors)
    basis = sketch.compute_basis()
    assert basis[RANK:].abs().max() < 0.01
    spreads = torch.linalg.svdvals(vectors @ basis)
    assert spreads[0] < 1.5 * spreads[-1]


@pytest.mark.parametrize("context", [(), (7, 8, 9)])
def test_only_other_text_changes_the_fingerprint(base, context):
    """Transformers' modules round differently than the plain forward pass, as another processor does."""
    plain, modules = calibrate(base, 0, context), calibrate(base, 0, context, plain=False)
    assert plain.fingerprint == modules.fingerprint != calibrate(base, 1, context).fingerprint
    assert plain.fingerprint != calibrate(base, 0, (5, 4)).fingerprint
    for name, array in plain.arrays.items():
        np.testing.assert_allclose(modules.arrays[name], array, atol=2e-3 * np.abs(array).max())


@pytest.mark.parametrize("plain", [True, False])
def test_a_core_acts_between_its_bases(base, tmp_path, plain):
    bases = calibrate(base)
    bases.save(tmp_path)
    policy = Policy(base, kind="cores", rank=RANK, alpha=2.0 * RANK, plain=plain)
    policy.load_bases(tmp_path)
    assert policy.frozen_digest != base.digest
    policy.set(policy.initial(5) + np.float32(1))
    name = "base_model.model.model.layers.1.mlp.up_proj"
    v, u = (bases.arrays[f"{name}.lora_{side}.weight"].astype(np.float32) for side in "AB")
    change = policy.model.get_submodule(name).get_delta_weight("default").detach()
    np.testing.assert_allclose(change, 2 * u @ np.ones((RANK, WIDTH)) @ v, atol=1e-4)
    policy.save(tmp_path / "adapter")
    loaded = PeftModel.from_pretrained(share_weights(base.model), tmp_path / "adapter")
    assert loaded.active_peft_config.r == RANK
    ids = torch.tensor([[3, 4, 5]])
    forward = policy.forward(train=False)
    logits = forward.logits(
        ids, torch.ones_like(ids), torch.arange(3)[None], forward.new_cache(), last_only=False
    )
    torch.testing.assert_close(loaded(ids).logits, logits.detach(), rtol=1e-3, atol=1e-3)


def test_damaged_or_foreign_bases_are_named(base, tmp_path):
    calibrate(base).save(tmp_path)
    with pytest.raises(FolderError, match="does not fit"):
        Policy(base, kind="cores", rank=2, alpha=4.0).load_bases(tmp_path)
    data = (tmp_path / BASES).read_bytes()
    for damaged in (data[:-2] + bytes([data[-2] ^ 1, data[-1]]), data[:100]):
        (tmp_path / BASES).write_bytes(damaged)
        with pytest.raises(FolderError, match=f"{BASES}: is unreadable.*copy it from another agent"):
            Policy(base, kind="cores", rank=RANK, alpha=8.0).load_bases(tmp_path)


def test_experts_are_rejected(tmp_path):
    with pytest.raises(ModelError, match="lora_sb"):
        Policy(load_base(str(save_random_model(tmp_path, "mixtral"))), kind="cores", rank=1, alpha=1.0)
