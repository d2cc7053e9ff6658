"""Prompts with a common prefix give the results of prompts that are read one by one."""

import pytest
import torch
from random_models import ARCHITECTURES, character_tokenizer, random_model

from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.rl.shared_prompts import completion_logprobs

PROMPTS = [f"the same long instruction: {text}" for text in ("", "a", "something longer")]
VARIANTS = [("mistral", {"sliding_window": 8}), ("llama", {"hidden_size": 256, "intermediate_size": 256})]


@pytest.mark.parametrize(("name", "settings"), [*((name, {}) for name in ARCHITECTURES), *VARIANTS])
def test_sampling_and_training_match_transformers(name, settings):
    model = random_model(name, **settings)
    rollout = generate(model, character_tokenizer(), PROMPTS * 2, max_new_tokens=8, temperature=1.0, seed=0)
    trained = completion_logprobs(
        model, rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask
    )
    for row, completion in enumerate(rollout.list_completion_ids()):
        prompt = rollout.prompt_ids[row, rollout.prompt_mask[row].bool()].tolist()
        logits = model(torch.tensor([prompt + completion])).logits[0, len(prompt) - 1 : -1]
        expected = logits.log_softmax(-1)[range(len(completion)), completion]
        for actual in (rollout.logprobs, trained):
            torch.testing.assert_close(actual[row, : len(completion)], expected, atol=1e-5, rtol=0)
