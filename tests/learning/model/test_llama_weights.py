"""A Llama read directly from its folder against transformers: tensors, outputs, tokens and unsupported models."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from peft import PeftModel
from safetensors.torch import load_file, save_file
from tokenizers import AddedToken, Tokenizer, decoders, models, pre_tokenizers
from transformers import (
    AutoModelForCausalLM,
    AutoTokenizer,
    LlamaConfig,
    LlamaForCausalLM,
    PreTrainedTokenizerFast,
)

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base, load_base, weights_digest
from symphony_fl.learning.model.llama_weights import LlamaWeights, read_llama
from symphony_fl.learning.model.modules.module_forward import ModuleForward
from symphony_fl.learning.model.tokenizer import FastTokenizer, left_padded, read_tokenizer
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import generate

IDS = torch.tensor([[9, 3, 4, 5], [0, 8, 9, 10]])
MASK = torch.tensor([[1, 1, 1, 1], [0, 1, 1, 1]])
PAIRS = [("<max>3=", "a"), ("<sort>ab=", "b")]


@pytest.fixture(scope="module", params=[True, False], ids=["tied", "own head"])
def folder(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A random Llama whose heads share keys and are wider than its hidden size; characters are its tokens."""
    path = tmp_path_factory.mktemp("llama")
    config = LlamaConfig(
        vocab_size=45,
        hidden_size=24,
        intermediate_size=40,
        num_hidden_layers=2,
        num_attention_heads=4,
        num_key_value_heads=2,
        head_dim=8,
        tie_word_embeddings=request.param,
        pad_token_id=0,
        eos_token_id=1,
        bos_token_id=None,
        rms_norm_eps=1e-5,
        rope_parameters={"rope_type": "default", "rope_theta": 500.0},
        initializer_range=0.2,
    )
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(3)
        LlamaForCausalLM(config).save_pretrained(path)
    words = ["<pad>", "<eos>", "<unk>", *"abcdefghijklmnopqrstuvwxyz0123456789=<>-", "<sort>"]
    tokenizer = Tokenizer(models.WordLevel({word: i for i, word in enumerate(words)}, unk_token="<unk>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Split("", "isolated")
    tokenizer.decoder = decoders.Fuse()
    tokenizer.add_tokens([AddedToken("<max>", special=False, normalized=False)])
    PreTrainedTokenizerFast(
        tokenizer_object=tokenizer, pad_token="<pad>", eos_token="<eos>", unk_token="<unk>"
    ).save_pretrained(path)
    return path


def _both(folder: Path, kind: str = "lora", **options: Any) -> tuple[Policy, Policy]:
    """(read from the folder, around transformers' modules), with the same adapter."""
    light = load_base(str(folder))
    modules = AutoModelForCausalLM.from_pretrained(folder).eval().requires_grad_(False)
    heavy = Base("modules", modules, light.tokenizer, b"")
    policies = [Policy(base, kind=kind, rank=3, alpha=5.0, **options) for base in (light, heavy)]
    assert policies[0].layout == policies[1].layout
    vector = np.random.default_rng(0).normal(0, 0.3, policies[0].layout.size).astype(np.float32)
    for policy in policies:
        policy.initial(4)
        policy.set(vector)
    return policies[0], policies[1]


def _logits(policy: Policy) -> torch.Tensor:
    forward = policy.forward(train=False)
    positions = (MASK.cumsum(dim=1) - 1).clamp(min=0)
    with torch.no_grad():
        return forward.logits(IDS, MASK, positions, forward.new_cache(), last_only=False)


def test_the_tensors_are_those_of_transformers(folder: Path) -> None:
    weights = read_llama(folder)
    modules = AutoModelForCausalLM.from_pretrained(folder)
    assert weights is not None
    assert weights_digest(weights.tensors) == weights_digest(modules.state_dict())
    assert torch.equal(weights.inverse_frequencies, modules.model.rotary_emb.inv_freq)
    assert weights.attention_scaling == modules.model.rotary_emb.attention_scaling


@pytest.mark.parametrize(
    ("kind", "targets"),
    [
        ("lora", "all-linear"),
        ("lora", ("v_proj", "down_proj")),
        ("lora_fa", "all-linear"),
        ("lora_sb", "all-linear"),
    ],
)
def test_sampling_and_learning_are_the_same_to_the_bit(
    folder: Path, kind: str, targets: str | tuple[str, ...]
) -> None:
    policies = _both(folder, kind, targets=targets)
    assert isinstance(policies[0].base.loaded, LlamaWeights) and policies[0].modules_because is None
    logits, texts, learned = [], [], []
    for policy in policies:
        logits.append(_logits(policy))
        rollout = generate(
            policy.forward(train=False),
            policy.base.tokenizer,
            [prompt for prompt, _ in PAIRS] * 4,
            max_new_tokens=6,
            temperature=1.0,
            seed=5,
        )
        texts.append(rollout.texts)
        gradient = PolicyGradient(policy, GRPOSettings(2, 2, learning_rate=0.05, max_new_tokens=4))
        losses = [gradient.imitate(PAIRS) for _ in range(3)]
        learned.append((losses, policy.get(), gradient.state()["exp_avg_sq"]))
    assert torch.equal(*logits) and texts[0] == texts[1]
    assert learned[0][0] == learned[1][0] and learned[0][0][2] < learned[0][0][0]
    for ours, theirs in zip(learned[0][1:], learned[1][1:], strict=True):
        assert np.array_equal(ours, theirs)


def test_modules_that_are_asked_for_hold_the_same_adapter_and_weights(folder: Path) -> None:
    policy, _ = _both(folder)
    before = _logits(policy)
    assert policy.base.weights is not None
    held = {tensor.data_ptr() for tensor in policy.base.weights.tensors.values()}
    assert {p.data_ptr() for p in policy.base.model.parameters()} == held
    forward = ModuleForward(policy.model.eval())
    positions = (MASK.cumsum(dim=1) - 1).clamp(min=0)
    with torch.no_grad():
        found = forward.logits(IDS, MASK, positions, forward.new_cache(), last_only=False)
    torch.testing.assert_close(found[MASK.bool()], before[MASK.bool()], rtol=1e-4, atol=1e-4)
    policy.model(IDS, labels=IDS).loss.backward()
    assert all(parameter.grad is not None for parameter in policy.parameters())
    policy.set(np.zeros(policy.layout.size, dtype=np.float32))
    with torch.no_grad():
        assert torch.equal(policy.model(IDS).logits, policy.base.model(IDS).logits)


def test_without_the_adapter_it_is_the_base_model(folder: Path) -> None:
    for policy in _both(folder, "lora_fa"):
        frozen = [p.requires_grad for p in policy.model.parameters()]
        adapted = _logits(policy)
        with policy.without_adapter():
            bare = _logits(policy)
        assert not torch.allclose(bare, adapted, atol=1e-2)
        assert torch.equal(_logits(policy), adapted)
        assert [p.requires_grad for p in policy.model.parameters()] == frozen
        policy.set(np.zeros(policy.layout.size, dtype=np.float32))
        torch.testing.assert_close(_logits(policy), bare, rtol=1e-5, atol=1e-5)


@pytest.mark.parametrize("kind", ["lora", "lora_fa", "lora_sb"])
def test_peft_loads_what_is_saved(folder: Path, kind: str, tmp_path: Path) -> None:
    light, heavy = _both(folder, kind)
    light.save(tmp_path / "light")
    heavy.save(tmp_path / "heavy")
    ours, theirs = (load_file(tmp_path / name / "adapter_model.safetensors") for name in ("light", "heavy"))
    assert ours.keys() == theirs.keys() and all(torch.equal(ours[name], theirs[name]) for name in ours)
    modules = AutoModelForCausalLM.from_pretrained(folder)
    loaded = PeftModel.from_pretrained(modules, tmp_path / "light").eval()
    with torch.no_grad():
        torch.testing.assert_close(loaded(IDS).logits, light.model.eval()(IDS).logits, rtol=1e-4, atol=1e-4)


CHANGES: dict[str, Callable[[dict[str, Any]], object]] = {
    "rotary": lambda config: config["rope_parameters"].update(rope_type="linear", factor=2.0),
    "partial rotary": lambda config: config["rope_parameters"].update(partial_rotary_factor=0.5),
    "bias": lambda config: config.update(attention_bias=True),
    "activation": lambda config: config.update(hidden_act="gelu"),
    "another model": lambda config: config.update(model_type="mistral"),
    "another head": lambda config: config.update(architectures=["LlamaForSequenceClassification"]),
    "an unknown setting": lambda config: config.update(sliding_window=8),
    "a setting is missing": lambda config: config.pop("head_dim"),
    "another size": lambda config: config.update(num_key_value_heads=1),
    "a layer is missing": lambda config: config.update(num_hidden_layers=3),
}


@pytest.mark.parametrize("change", CHANGES)
def test_unsupported_models_are_left_to_transformers(folder: Path, change: str, tmp_path: Path) -> None:
    copy = Path(shutil.copytree(folder, tmp_path / "model"))
    assert read_llama(copy) is not None
    config = json.loads((copy / "config.json").read_text())
    CHANGES[change](config)
    (copy / "config.json").write_text(json.dumps(config))
    assert read_llama(copy) is None


def test_a_configuration_of_an_earlier_transformers_means_the_same(tmp_path: Path) -> None:
    """As most models on the hub have it; transformers reads both."""
    sizes = {"vocab_size": 45, "hidden_size": 24, "intermediate_size": 40, "num_hidden_layers": 1}
    heads = {"num_attention_heads": 4, "num_key_value_heads": 2, "rms_norm_eps": 1e-5}
    rope = {"rope_type": "default", "rope_theta": 500.0}
    LlamaForCausalLM(LlamaConfig(**sizes, **heads, rope_parameters=rope)).save_pretrained(tmp_path)
    old = {"rope_theta": 500.0, "rope_scaling": None, "rope_interleaved": False, "torch_dtype": "float32"}
    fixed = {"architectures": ["LlamaForCausalLM"], "model_type": "llama", "hidden_act": "silu"}
    (tmp_path / "config.json").write_text(json.dumps(sizes | heads | fixed | old))
    weights = read_llama(tmp_path)
    assert weights is not None and weights.head_size == 6
    modules = AutoModelForCausalLM.from_pretrained(tmp_path).eval()
    assert torch.equal(weights.inverse_frequencies, modules.model.rotary_emb.inv_freq)
    assert weights_digest(weights.tensors) == weights_digest(modules.state_dict())
    (tmp_path / "config.json").write_text(
        json.dumps(sizes | heads | fixed | old | {"rope_scaling": {"factor": 2}})
    )
    assert read_llama(tmp_path) is None


def test_weights_of_another_type_are_made_float32(folder: Path, tmp_path: Path) -> None:
    copy = Path(shutil.copytree(folder, tmp_path / "model"))
    tensors = {name: tensor.bfloat16() for name, tensor in load_file(copy / "model.safetensors").items()}
    save_file(tensors, copy / "model.safetensors", metadata={"format": "pt"})
    weights = read_llama(copy)
    modules = AutoModelForCausalLM.from_pretrained(copy, dtype=torch.float32)
    assert weights is not None and weights_digest(weights.tensors) == weights_digest(modules.state_dict())
    assert load_base(str(copy), dtype="bfloat16").weights is None


def test_its_tokenizer_is_that_of_transformers(folder: Path) -> None:
    ours, theirs = read_tokenizer(folder), AutoTokenizer.from_pretrained(folder)
    assert ours is not None
    texts = ["<max>3=", "", "abc<sort>z=9", "<eos>a<pad>", " "]
    for split in (True, False):
        expected = theirs(texts, split_special_tokens=split)["input_ids"]
        assert ours(texts, split_special_tokens=split)["input_ids"] == expected
    assert (ours.pad_token_id, ours.eos_token_id) == (theirs.pad_token_id, theirs.eos_token_id)
    padded, mask = left_padded(ours(texts, split_special_tokens=False)["input_ids"], ours.pad_token_id)
    expected = theirs(texts, padding=True, padding_side="left", return_tensors="pt")
    assert torch.equal(padded, expected["input_ids"]) and torch.equal(mask, expected["attention_mask"])
    every = [list(range(45)), [1, 0, 7], []]
    for skip in (True, False):
        assert ours.batch_decode(every, skip_special_tokens=skip) == theirs.batch_decode(
            every, skip_special_tokens=skip
        )
    assert [ours.convert_ids_to_tokens(i) for i in range(45)] == theirs.convert_ids_to_tokens(list(range(45)))


@pytest.mark.parametrize(
    "change",
    [{"tokenizer_class": "LlamaTokenizer"}, {"add_bos_token": True}, {"pad_token": "a"}, {"eos_token": None}],
)
def test_a_tokenizer_with_rules_of_its_own_is_left_to_transformers(
    folder: Path, change: dict[str, Any], tmp_path: Path
) -> None:
    copy = Path(shutil.copytree(folder, tmp_path / "model"))
    assert isinstance(read_tokenizer(copy), FastTokenizer)
    config = json.loads((copy / "tokenizer_config.json").read_text())
    (copy / "tokenizer_config.json").write_text(json.dumps(config | change))
    assert read_tokenizer(copy) is None


@pytest.mark.parametrize("folder", [True], ids=["tied"], indirect=True)
def test_learning_on_it_imports_neither_transformers_nor_peft_nor_torchs_compiler(folder: Path) -> None:
    """Each costs every process of a run seconds of CPU."""
    code = (
        "import sys; from symphony_fl.learning.model.adapters import Policy\n"
        "from symphony_fl.learning.model.base_model import load_base\n"
        "from symphony_fl.learning.rl.grpo import GRPO\n"
        "from symphony_fl.learning.rl.grpo_settings import GRPOSettings\n"
        "from symphony_fl.learning.tasks.task_sampler import TaskSampler\n"
        f"policy = Policy(load_base({str(folder)!r}), rank=2, alpha=4.0); policy.set(policy.initial(0))\n"
        "settings = GRPOSettings(4, 4, learning_rate=0.01, kl=0.1, max_new_tokens=4)\n"
        "GRPO(policy, TaskSampler(['max'], 0), settings, 0).improve(1, 1)\n"
        "print(sorted({'transformers', 'peft', 'torch._dynamo', 'scipy', 'sympy'} & set(sys.modules)))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        cwd=Path(__file__).resolve().parents[3],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.splitlines()[-1] == "[]"
