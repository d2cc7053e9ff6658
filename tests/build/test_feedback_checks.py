"""Unusable or ineffective feedback options are rejected before a run."""

from __future__ import annotations

import pytest

from symphony_fl.build.feedback_checks import check_feedback
from symphony_fl.build.preflight import preflight
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.feasible import check_simulated

OTHERS = ["feedback.preferences=none"]
DOCUMENTS = ["feedback.documents=true", "feedback.source=home"]


@pytest.mark.parametrize(
    ("overrides", "said"),
    [
        (OTHERS, "feedback.preferences = 'none': must name an algorithm"),
        (["feedback.first_round=13"], "feedback.first_round = 13: must be at most rounds = 12"),
        (
            ["feedback.preferences.loss=robust"],
            "has no effect unless feedback.preferences.flipped is above 0",
        ),
        (["feedback.label_epsilon=1", "feedback.rewards=awr"], "feedback.rewards = 'awr': must be 'none'"),
        (["feedback.label_epsilon=1", "feedback.preferences=rrhf"], "feedback.preferences: must be 'dpo'"),
        (
            ["feedback.preferences=private_dpo", "feedback.demonstrations=sft"],
            "demonstrations = 'sft': must be",
        ),
        (
            ["feedback.source=file", "feedback.source.path=pairs.jsonl"],
            r"must be an absolute path \(starting with / or ~\)",
        ),
        (["feedback.documents=true"], "documents = true: must be false for feedback.source = 'taste'"),
        (
            ["feedback.documents=true", "feedback.source=home", "feedback.label_epsilon=1"],
            "documents = true: must be false for feedback.label_epsilon",
        ),
    ],
)
def test_invalid_feedback_options_are_rejected(overrides: list[str], said: str) -> None:
    with pytest.raises(RecipeError, match=said):
        check_feedback(load_recipe("feedback", overrides))


@pytest.mark.parametrize(
    ("overrides", "said"),
    [
        (["feedback.source=home"], "feedback.source = 'home': must be 'file' or 'taste'"),
        (["feedback.source=file", "feedback.source.path=/nowhere"], "path = '/nowhere': must be a file"),
    ],
)
def test_unavailable_sources_are_rejected_in_a_simulation(overrides: list[str], said: str) -> None:
    with pytest.raises(RecipeError, match=said):
        check_simulated(load_recipe("feedback", overrides), in_process=True)


def test_valid_feedback_options_are_accepted() -> None:
    for overrides in (
        [],
        [*OTHERS, "feedback.rewards=awr"],
        ["feedback.label_epsilon=1"],
        [*OTHERS, *DOCUMENTS],
    ):
        check_feedback(load_recipe("feedback", overrides))


def test_a_feedback_file_is_read_before_the_run(tmp_path) -> None:
    file, lines = tmp_path / "pairs.csv", []
    recipe = load_recipe("feedback", ["feedback.source=file", f"feedback.source.path={file}"])
    file.write_text("prompt,chosen,rejected,margin\nabc=,cba,abc,2\n")
    preflight(recipe, lines.append, local=True)
    assert f"warning: {file}: ignored the columns 'margin' (first in row 2)" in lines
    file.write_text("prompt,chosen,rejected\nabc=,cba\n")
    with pytest.raises(RecipeError, match="pairs.csv, row 2: rejected: has no value"):
        preflight(recipe, lines.append, local=True)
