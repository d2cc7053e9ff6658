"""4-bit base models: gradients reach the adapter even after generation, and unusable backends are rejected."""

from __future__ import annotations

import importlib.machinery
import importlib.util
import json
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from random_models import character_tokenizer, random_model, save_random_model
from tokenizers import Tokenizer, models, pre_tokenizers
from transformers import AutoModelForCausalLM, LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast

from symphony_fl.learning.model import base_model
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base, load_base, weights_digest
from symphony_fl.learning.model.model_check import ModelError, check_model
from symphony_fl.learning.model.modules import checkpoint_reader, quantization, quantized_cache

pytestmark = pytest.mark.skipif(importlib.util.find_spec("bitsandbytes") is None, reason="needs bitsandbytes")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("llama4bit")
    config = LlamaConfig(
        vocab_size=32,
        hidden_size=64,
        intermediate_size=128,
        num_hidden_layers=2,
        num_attention_heads=4,
        num_key_value_heads=2,
        bos_token_id=None,
        eos_token_id=1,
        pad_token_id=0,
    )
    with torch.random.fork_rng():
        torch.manual_seed(3)
        LlamaForCausalLM(config).save_pretrained(path)
    words = {word: index for index, word in enumerate(["<pad>", "<eos>", *"abcdef"])}
    tokenizer = Tokenizer(models.WordLevel(words, unk_token="<pad>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    PreTrainedTokenizerFast(tokenizer_object=tokenizer, pad_token="<pad>", eos_token="<eos>").save_pretrained(
        path
    )
    return path


@pytest.fixture(scope="module")
def base(folder: Path) -> Base:
    return load_base(str(folder), quantization="nf4")


def _linear_layers(model: torch.nn.Module) -> list[torch.nn.Module]:
    import bitsandbytes  # with torch's compiler: two seconds of CPU for every worker that loads it

    return [m for m in model.modules() if isinstance(m, bitsandbytes.nn.Linear4bit)]


def test_linear_layers_are_4_bit_and_named_by_another_digest(folder: Path, base: Base) -> None:
    layers = _linear_layers(base.model)
    assert len(layers) == 14 and all(layer.weight.dtype == torch.uint8 for layer in layers)
    assert base.digest != load_base(str(folder)).digest


def test_gradients_are_not_zero_after_a_generation(base: Base) -> None:
    """bitsandbytes' packed path on CPUs with AVX512-BF16 would give zero gradients in all but the last layers."""
    policy = Policy(base, rank=2, alpha=4.0)
    policy.set(policy.initial(0) + np.float32(0.01))
    tokens = torch.tensor([[2, 3, 4], [5, 6, 7]])
    policy.model.eval()
    with torch.no_grad():
        policy.model.generate(input_ids=tokens, attention_mask=torch.ones_like(tokens), max_new_tokens=2)
    policy.model.train()
    policy.model(tokens, labels=tokens).loss.backward()
    for name, parameter in zip(policy.layout.names, policy.parameters(), strict=True):
        assert parameter.dtype == torch.float32
        assert parameter.grad is not None and bool(parameter.grad.any()), name
    assert (
        weights_digest(base.model.state_dict()) == base.digest
    )  # a repacked weight would not be what was loaded


def test_gradient_is_that_of_the_dequantized_model(base: Base) -> None:
    """The same adapter on a float32 model with the dequantized weights receives the same gradient."""
    import bitsandbytes
    from bitsandbytes.functional import dequantize_4bit

    policy = Policy(base, rank=2, alpha=4.0)
    vector = policy.initial(0) + np.float32(0.01)
    plain = LlamaForCausalLM(
        LlamaConfig.from_dict(base.model.config.to_diff_dict() | {"quantization_config": None})
    )
    state = {}
    for name, module in base.model.named_modules():
        for key, parameter in module.named_parameters(recurse=False):
            quantized = isinstance(module, bitsandbytes.nn.Linear4bit)
            value = dequantize_4bit(parameter.data, parameter.quant_state) if quantized else parameter.data
            state[f"{name}.{key}"] = value.float()
    plain.load_state_dict(state, strict=True)
    plain.requires_grad_(False)
    reference = Policy(Base("plain", plain, base.tokenizer, b""), rank=2, alpha=4.0)
    gradients = []
    for each in (policy, reference):
        each.set(vector)
        tokens = torch.tensor([[2, 3, 4, 5, 6, 7]])
        each.model(tokens, labels=tokens).loss.backward()
        gradients.append(np.concatenate([p.grad.numpy().ravel() for p in each.parameters()]))  # type: ignore
    relative = np.linalg.norm(gradients[0] - gradients[1]) / np.linalg.norm(gradients[1])
    assert relative < 1e-3


def test_every_4_bit_layer_is_kept_inside_autograd(base: Base) -> None:
    assert not any(layer.support_avx512bf16_for_cpu for layer in _linear_layers(base.model))
    for layer in _linear_layers(base.model):
        layer.support_avx512bf16_for_cpu = True  # what a processor with AVX512-BF16 starts from
    assert quantization.make_trainable(base.model) == 14
    assert not any(layer.support_avx512bf16_for_cpu for layer in _linear_layers(base.model))
    shared = Policy(base, rank=2, alpha=4.0)
    assert not any(layer.support_avx512bf16_for_cpu for layer in _linear_layers(shared.model))


def test_probe_rejects_a_gradient_that_is_not_there(monkeypatch: pytest.MonkeyPatch) -> None:
    import bitsandbytes

    quantization.probe(torch.device("cpu"))
    forward = bitsandbytes.nn.Linear4bit.forward

    def outside_autograd(self: torch.nn.Module, x: torch.Tensor) -> torch.Tensor:
        """What the packed path does: the right product, cut off from its input."""
        return forward(self, x.detach()) + 0 * x.sum()

    monkeypatch.setattr(bitsandbytes.nn.Linear4bit, "forward", outside_autograd)
    with pytest.raises(ModelError, match="gradients through 4-bit layers are wrong") as caught:
        quantization.probe(torch.device("cpu"))
    assert "\n" not in str(caught.value)


def test_probe_rejects_arithmetic_that_does_not_run(monkeypatch: pytest.MonkeyPatch) -> None:
    import bitsandbytes

    def missing(self: torch.nn.Module, x: torch.Tensor) -> torch.Tensor:
        raise RuntimeError("no kernel\nfor this processor")

    monkeypatch.setattr(bitsandbytes.nn.Linear4bit, "forward", missing)
    with pytest.raises(ModelError, match=r"does not run on cpu here \(no kernel\)"):
        quantization.probe(torch.device("cpu"))


def test_missing_library_is_rejected_before_loading(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    with pytest.raises(ModelError, match="needs bitsandbytes"):
        check_model("tiny", "nf4")


def _reload(folder: Path) -> Base:
    """Load as a new process would."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(base_model, "_bases", {})
        return load_base(str(folder), quantization="nf4")


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(quantized_cache, "MIN_FOLDER_BYTES", 0)
    return tmp_path / "cache"


@pytest.mark.parametrize("architecture", ["llama", "qwen2", "gpt2", "mixtral"])
def test_streamed_and_cached_model_equals_that_of_transformers(
    architecture: str, tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = random_model(architecture).bfloat16()
    model.generation_config.eos_token_id = [1, 5]
    model.save_pretrained(tmp_path, max_shard_size="10KB")
    character_tokenizer().save_pretrained(tmp_path)
    expected = AutoModelForCausalLM.from_pretrained(
        tmp_path,
        dtype=torch.float32,
        quantization_config=quantization.nf4_config(torch.float32),
        device_map="cpu",
    )
    quantization.make_trainable(expected)
    first = _reload(tmp_path)
    monkeypatch.setattr(
        checkpoint_reader, "stream_pretrained", lambda *_, **__: pytest.fail("quantized again")
    )
    second = _reload(tmp_path)

    assert first.digest == second.digest == weights_digest(expected.state_dict())
    assert second.end_ids == (1, 5)
    tokens = torch.tensor([[3, 4, 5]])
    assert torch.equal(second.model(tokens).logits, expected(tokens).logits)


def test_adapter_names_the_original_model_and_not_the_cache(
    folder: Path, cache: Path, tmp_path: Path
) -> None:
    Policy(_reload(folder), rank=2, alpha=4.0).save(tmp_path)
    assert json.loads((tmp_path / "adapter_config.json").read_text())["base_model_name_or_path"] == str(
        folder
    )


def test_changed_checkpoint_is_quantized_again(cache: Path, tmp_path: Path) -> None:
    before = _reload(save_random_model(tmp_path, "llama"))
    assert _reload(save_random_model(tmp_path, "llama", initializer_range=0.03)).digest != before.digest


@pytest.mark.parametrize("fault", ["truncated", "unwritable"])
def test_unusable_cache_only_warns(
    fault: str, folder: Path, base: Base, cache: Path, caplog: pytest.LogCaptureFixture
) -> None:
    if fault == "unwritable":
        cache.touch()
    else:
        _reload(folder)
        (file,) = cache.rglob("*.safetensors")
        file.write_bytes(file.read_bytes()[:-100])
    assert _reload(folder).digest == base.digest
    assert "cannot use the cache" in caplog.text


def test_sampling_settings_that_transformers_does_not_save_are_cached(
    cache: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    save_random_model(tmp_path, "llama")
    (tmp_path / "generation_config.json").write_text('{"temperature": 0.6, "eos_token_id": [1, 5]}')
    loaded = _reload(tmp_path)
    assert loaded.end_ids == (1, 5) and loaded.model.generation_config.temperature == 0.6
    assert "cannot use the cache" not in caplog.text


def test_digest_does_not_depend_on_the_thread_count(tmp_path: Path) -> None:
    # Torch splits a mean among threads above 32,768 values, here the scales of one weight.
    save_random_model(tmp_path, "llama", hidden_size=64, intermediate_size=40_000)
    before, digests = torch.get_num_threads(), set()
    try:
        for threads in (1, 2):
            torch.set_num_threads(threads)
            digests.add(_reload(tmp_path).digest)
            assert torch.get_num_threads() == threads
    finally:
        torch.set_num_threads(before)
    assert len(digests) == 1


@pytest.mark.parametrize("width", [128, 96])  # 96 is not a whole number of blocks
@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_tiled_product_equals_the_whole_one(width: int, dtype: torch.dtype) -> None:
    from bitsandbytes.nn import Linear4bit

    torch.manual_seed(0)
    layer = Linear4bit(width, 12_002, compute_dtype=dtype, quant_type="nf4")
    layer.weight.data = layer.weight.data.to(dtype)
    layer.to("cpu")
    quantization.make_trainable(layer)
    x = torch.randn(4, 2, width, dtype=dtype)
    with torch.no_grad():
        expected = layer(x)
        quantization.enable_tiling(layer)
        torch.testing.assert_close(layer(x), expected, rtol=0, atol=1e-5 if dtype == torch.float32 else 0.02)


def test_bitsandbytes_asks_for_no_kernel():
    """It does so only on CPUs with AVX512-BF16."""
    code = "import symphony_fl.learning.model.base_model, bitsandbytes"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert "kernels" not in result.stderr
