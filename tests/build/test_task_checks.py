"""What is asked fits the model and the token limit, or the recipe is refused in one line, before anything starts."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe


@pytest.mark.parametrize(
    ("recipe", "overrides", "message"),
    [
        ("gsm8k", ["model.name=tiny"], "model.name = 'tiny': cannot tokenize the tasks of skill 'gsm8k'"),
        ("smoke", ["tasks.skills=[reverse,addition]"], "cannot tokenize the tasks of skill 'addition'"),
        (
            "selfplay",
            ["learner.max_new_tokens=3", "tasks.skills=[max]"],
            "learner.max_new_tokens = 3: must be at least 16",
        ),
        (
            "selfplay_smollm2",
            ["tasks.skills=[hotpotqa]", "tasks.held_out=3", "learner.max_new_tokens=32"],
            "must be at least 192 to fit the proposals of these skills",
        ),
        ("smoke", ["tasks.prompt=chat"], "must be 'few_shot' for model.name = 'tiny'"),
        (
            "smollm2",
            ["tasks.system=Hello"],
            "tasks.system = 'Hello': has no effect unless tasks.prompt is 'chat'",
        ),
        (
            "smollm2",
            ["plugins=[examples/plugins/vowels.py]", "tasks.skills=[vowels]", "tasks.prompt=chat"],
            "must be 'few_shot' for skill 'vowels', which has no chat format",
        ),
    ],
)
def test_refused_up_front(recipe: str, overrides: list[str], message: str) -> None:
    with pytest.raises(RecipeError, match=message) as refused:
        check_recipe(load_recipe(recipe, overrides))
    assert "\n" not in str(refused.value)


def test_every_row_is_read_before_the_run(tmp_path: Path) -> None:
    rows = [{"prompt": f"<max>{n}=", "answer": str(n % 10)} for n in range(100, 200)]
    file = tmp_path / "rows.jsonl"
    source = [
        "tasks.skills=[mine]",
        "tasks.held_out=2",
        f"tasks.rows=[{{name: mine, source: {file}, stop: ['']}}]",
    ]
    with pytest.raises(RecipeError, match="must not contain empty strings"):
        check_recipe(load_recipe("smoke", source))
    source[-1] = source[-1].replace("['']", "['=']")
    file.write_text("\n".join(map(json.dumps, [*rows, {"prompt": "What?", "answer": "1"}])))
    with pytest.raises(RecipeError, match=r"cannot tokenize the tasks of skill 'mine', such as 'What\?'"):
        check_recipe(load_recipe("smoke", source))
