"""An agent's policy behind the generation interface (`generation.py`)."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from symphony_fl.learning.generation import Generated
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.sampling import encode_prompts, generate
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.skills.base import Stop


class PolicyGeneration:
    """Generates with the adapter that ``policy`` holds at the time of the call.

    Parameters
    ----------
    policy : base model and adapter.
    temperature : of free text; 0 is greedy.
    batch_size : prompts per forward pass.
    before_choice : the separator between a prompt and a choice; the bundled toy model has no space token.
    """

    def __init__(
        self, policy: Policy, *, temperature: float = 0.0, batch_size: int = 32, before_choice: str = " "
    ) -> None:
        self.policy = policy
        self.temperature = temperature
        self.batch_size = batch_size
        self.before_choice = before_choice

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[Stop] = (),
        seed: int = 0,
    ) -> list[Generated]:
        """Return one answer per prompt; see `Generate`."""
        answers: list[Generated] = []
        for start in range(0, len(prompts), self.batch_size):
            batch = prompts[start : start + self.batch_size]
            if choices:
                answers += self._choose(batch, choices)
            else:
                rendered = [Prompt(prompt, tuple(stop)) for prompt in batch]
                answers += self.complete(rendered, max_new_tokens, seed + start)
        return answers

    def _choose(self, prompts: Sequence[str], choices: Sequence[str]) -> list[Generated]:
        """Return each prompt's most probable choice, by the sum of its tokens' log-probabilities."""
        tokenizer = self.policy.base.tokenizer
        forward = self.policy.forward(train=False)
        ids = tokenizer([self.before_choice + choice for choice in choices], add_special_tokens=False)[
            "input_ids"
        ]
        rows = [torch.tensor(row, device=forward.device) for row in ids]
        choice_ids_CT = torch.nn.utils.rnn.pad_sequence(
            rows, batch_first=True, padding_value=tokenizer.pad_token_id
        )
        mask_CT = torch.nn.utils.rnn.pad_sequence([torch.ones_like(row) for row in rows], batch_first=True)
        prompt_ids_UP, prompt_mask_UP, source_B = encode_prompts(tokenizer, prompts, forward.device)
        rows_BC = source_B.repeat_interleave(len(choices))
        count = len(prompts)
        with torch.no_grad():
            logprobs = completion_logprobs(
                forward,
                prompt_ids_UP[rows_BC],
                prompt_mask_UP[rows_BC],
                choice_ids_CT.repeat(count, 1),
                mask_CT.repeat(count, 1),
            )
        total_BC = (logprobs * mask_CT.repeat(count, 1)).sum(1).view(count, len(choices))
        confidence_B, chosen_B = torch.softmax(total_BC, dim=1).max(dim=1)
        tokens_B = prompt_mask_UP.sum(1)[source_B] + int(mask_CT.sum())
        return [
            Generated(choices[chosen], confidence, tokens)
            for chosen, confidence, tokens in zip(
                chosen_B.tolist(), confidence_B.tolist(), tokens_B.tolist(), strict=True
            )
        ]

    def complete(self, prompts: Sequence[Prompt], max_new_tokens: int, seed: int = 0) -> list[Generated]:
        """Complete one batch of rendered prompts, each with its own stop strings."""
        rollout = generate(
            self.policy.forward(train=False),
            self.policy.base.tokenizer,
            prompts,
            max_new_tokens=max_new_tokens,
            temperature=self.temperature,
            seed=seed if self.temperature > 0 else None,
            end_ids=self.policy.base.end_ids,
        )
        tokens_B = rollout.prompt_mask.sum(1) + rollout.completion_mask.sum(1)
        return [
            Generated(text, confidence, tokens)
            for text, confidence, tokens in zip(
                rollout.texts, rollout.confidences(), tokens_B.tolist(), strict=True
            )
        ]
