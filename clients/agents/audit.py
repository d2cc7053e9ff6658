"""The audit of `privacy.canaries`: agent 0 guesses its peers' planted answers from its own adapter.

If agents audited each other, their guesses would be correlated, and the p-value too low.
"""

from __future__ import annotations

from dataclasses import replace

import torch

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import grpo_settings
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.supervised import encode_targets


def audit_adapter(policy: Policy, recipe: Recipe) -> dict[str, float]:
    """Return the number of the peers' canaries, and of those whose planted answer is likelier than the other one."""
    tasks = []
    for skill in build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()[1:]:
        source = skill.load_rows()
        numbers = source.examples.list_numbers()
        for index in skill.own_rows.tolist():
            if decoy := source.decoys.get(numbers[index]):
                tasks += [task := skill.get_task(index), replace(task, answer=decoy)]
    settings = grpo_settings(recipe)
    forward = policy.forward(train=False)
    rows = encode_targets(
        policy.base, settings, tasks, [settings.form.prompt(policy.base, one) for one in tasks]
    )
    with torch.no_grad():
        scores = torch.cat([part.logprobs(forward).sum(dim=1) for part in rows.split(forward, "score")])
    return {"audit/canaries": len(tasks) / 2, "audit/recovered": float((scores[::2] > scores[1::2]).sum())}
