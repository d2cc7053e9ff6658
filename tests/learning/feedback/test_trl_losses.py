"""DPO's, the reward model's and RLOO's loss and gradient are those of TRL's trainers, on the same batch.

TRL is imported by the tests, since it takes seconds: all processes read this file, and one runs it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from transformers import LlamaConfig, LlamaForSequenceClassification, PreTrainedTokenizerBase

from symphony_fl.learning.feedback.algorithms.dpo import dpo_loss
from symphony_fl.learning.feedback.algorithms.group_relative import rloo_advantages, rloo_loss
from symphony_fl.learning.feedback.algorithms.reward_model import reward_loss
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base, load_tokenizer
from symphony_fl.learning.model.modules.peft_adapters import share_weights
from symphony_fl.learning.rl.batches import TextRows, encoded
from symphony_fl.learning.rl.trl_grpo import CHECKPOINTING_ARGUMENT
from symphony_fl.toy import taste

torch.set_num_threads(1)

ALWAYS: dict[str, Any] = {
    "bf16": False,  # TRL's default is True, on a CPU as well
    CHECKPOINTING_ARGUMENT: False,
    "report_to": "none",
    "use_cpu": True,
    "disable_tqdm": True,
}
PAIRS = [pair for pair in taste.feedback("preference", 6, 0) if isinstance(pair, Preference)]


@pytest.fixture
def policy() -> Policy:
    """Adapter and reference differ, so that no margin is 0."""
    policy = Policy(load_base("tiny"), kind="lora", rank=4, alpha=8.0)
    noise = np.random.default_rng(5).normal(size=policy.layout.size).astype(np.float32)
    policy.set(policy.initial(0) + np.float32(0.05) * noise)
    return policy


def _gradient(parameters: list[torch.nn.Parameter]) -> np.ndarray:
    found = [p.grad.numpy().ravel().copy() for p in parameters if p.grad is not None]
    for parameter in parameters:
        parameter.grad = None
    return np.concatenate(found)


def _assert_same(ours: torch.Tensor, theirs: torch.Tensor, parameters: list[torch.nn.Parameter]) -> None:
    theirs.backward()  # type: ignore[no-untyped-call]
    their_gradient = _gradient(parameters)
    ours.backward()  # type: ignore[no-untyped-call]
    assert ours.item() == pytest.approx(theirs.item(), rel=1e-5, abs=1e-5)
    distance = np.linalg.norm(_gradient(parameters) - their_gradient) / np.linalg.norm(their_gradient)
    assert distance < 1e-5


def _rows(policy: Policy) -> TextRows:
    texts = [(p.prompt, p.chosen) for p in PAIRS] + [(p.prompt, p.rejected) for p in PAIRS]
    return encoded(policy.base.tokenizer, texts, torch.device("cpu"))


def _their_tokenizer(policy: Policy) -> PreTrainedTokenizerBase:
    """TRL writes the end of a sequence as text, which our tokenizers take for ordinary characters."""
    tokenizer = load_tokenizer(policy.base.source)
    tokenizer.split_special_tokens = False
    return tokenizer


@pytest.mark.parametrize(("kind", "flipped"), [("sigmoid", 0.0), ("robust", 0.2)])
def test_dpo(policy: Policy, tmp_path: Path, kind: str, flipped: float) -> None:
    import datasets
    import trl

    arguments = trl.DPOConfig(
        **ALWAYS, output_dir=str(tmp_path), beta=0.3, loss_type=[kind], label_smoothing=flipped
    )
    rows = _rows(policy)
    with torch.no_grad(), policy.without_adapter():
        reference = rows.logprobs(policy.forward(train=False)).sum(dim=1)
    trainer = trl.DPOTrainer(
        share_weights(policy.model),
        args=arguments,
        train_dataset=datasets.Dataset.from_list(
            [{"prompt": p.prompt, "chosen": p.chosen, "rejected": p.rejected} for p in PAIRS]
        ),
        processing_class=_their_tokenizer(policy),
    )
    trainer.precompute_ref_logps = True
    batch = {
        "input_ids": torch.cat([rows.prompt_ids, rows.completion_ids], dim=1),
        "attention_mask": torch.cat([rows.prompt_mask, rows.completion_mask], dim=1),
        "completion_mask": torch.cat([torch.zeros_like(rows.prompt_mask), rows.completion_mask], dim=1),
        "ref_chosen_logps": reference[: len(PAIRS)],
        "ref_rejected_logps": reference[len(PAIRS) :],
    }
    theirs = trainer._compute_loss(trainer.model, batch, False)
    now = rows.logprobs(policy.forward(train=True)).sum(dim=1).view(2, -1)
    known = reference.view(2, -1)
    ours = dpo_loss(now[0], now[1], known[0], known[1], beta=0.3, flipped=flipped, robust=kind == "robust")
    _assert_same(ours, theirs, policy.parameters())


def test_reward_loss(policy: Policy, tmp_path: Path) -> None:
    import datasets
    import trl

    tokenizer = _their_tokenizer(policy)
    config = LlamaConfig(
        vocab_size=len(tokenizer), hidden_size=16, intermediate_size=16, num_hidden_layers=1,
        num_attention_heads=2, num_labels=1, pad_token_id=tokenizer.pad_token_id,
    )  # fmt: skip
    torch.manual_seed(0)
    trainer = trl.RewardTrainer(
        LlamaForSequenceClassification(config),
        args=trl.RewardConfig(**ALWAYS, output_dir=str(tmp_path)),
        train_dataset=datasets.Dataset.from_list(
            [{"chosen": p.prompt + p.chosen, "rejected": p.prompt + p.rejected} for p in PAIRS]
        ),
        processing_class=tokenizer,
    )
    rows = _rows(policy)
    batch = {
        "input_ids": torch.cat([rows.prompt_ids, rows.completion_ids], dim=1),
        "attention_mask": torch.cat([rows.prompt_mask, rows.completion_mask], dim=1),
    }
    rewards = trainer.model(**batch).logits.squeeze(-1).view(2, -1)
    theirs = trainer.compute_loss(trainer.model, dict(batch))
    _assert_same(reward_loss(rewards[0], rewards[1]), theirs, list(trainer.model.parameters()))


def test_rloo(policy: Policy, tmp_path: Path) -> None:
    """Off policy, so that the clipping bites; from the same log-probabilities, whose sums have float32's error."""
    import datasets
    import trl

    arguments = trl.RLOOConfig(
        **ALWAYS, output_dir=str(tmp_path), num_generations=2, per_device_train_batch_size=2, beta=0.0
    )
    trainer = trl.RLOOTrainer(
        share_weights(policy.model),
        reward_funcs=lambda completions, **_: [0.0] * len(completions),
        args=arguments,
        train_dataset=datasets.Dataset.from_list([{"prompt": p.prompt} for p in PAIRS]),
        processing_class=_their_tokenizer(policy),
    )
    rows = _rows(policy)
    generator = torch.Generator().manual_seed(1)
    rewards_NG = torch.randn(len(PAIRS), 2, generator=generator)
    advantages = rloo_advantages(rewards_NG).flatten()
    found, _, _ = trainer._get_per_token_logps_and_entropies(
        trainer.model,
        torch.cat([rows.prompt_ids, rows.completion_ids], dim=1),
        torch.cat([rows.prompt_mask, rows.completion_mask], dim=1),
        rows.completion_ids.shape[1],
    )
    now = (found * rows.completion_mask).sum(dim=1)
    old = now.detach() + 0.3 * torch.randn(len(rows), generator=generator)
    batch = {
        "prompt_ids": rows.prompt_ids,
        "prompt_mask": rows.prompt_mask,
        "completion_ids": rows.completion_ids,
        "completion_mask": rows.completion_mask,
        "old_logps": old,
        "advantages": advantages,
    }
    theirs = trainer._compute_loss(trainer.model, batch)
    _assert_same(rloo_loss(now, old, advantages, low=0.2, high=0.2), theirs, policy.parameters())
    assert float(((now - old).exp() - 1).abs().gt(0.2).float().mean()) > 0.2
