"""The public API: light to import, with the same recipes and errors as the command line."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import symphony_fl as sf


def test_importing_the_package_loads_nothing_heavy() -> None:
    code = "import sys, symphony_fl; print(sorted({'torch', 'pydantic', 'omegaconf', 'numpy'} & set(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_every_public_name_resolves() -> None:
    for name in sf.__all__:
        assert getattr(sf, name) is not None
    assert set(sf.__all__) <= set(dir(sf))
    with pytest.raises(AttributeError, match="no attribute 'runs'"):
        sf.runs  # noqa: B018


def test_overrides_as_texts_or_as_a_mapping() -> None:
    texts = sf.load_recipe("default", ["rounds=3", "tracking.trace=true", "tasks.skills=[sort,add]"])
    mapping = sf.load_recipe(
        "default", {"rounds": 3, "tracking.trace": True, "tasks.skills": ["sort", "add"]}
    )
    assert texts == mapping and texts.rounds == 3
    numbers = {"seed": np.arange(3)[2], "tasks.skills": np.array(["sort", "add"]), "name": Path("a")}
    assert sf.load_recipe("default", numbers).seed == 2
    assert sf.load_recipe("default", "rounds=3").rounds == 3


def test_infeasible_recipes_are_rejected_as_by_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("symphony_fl.api.runner", None)  # nothing is started
    for start in (sf.run, lambda *given: sf.compare(["smoke"], *given[1:])):
        with pytest.raises(sf.RecipeError, match="must be 'superlink' in a simulation"):
            start("smoke", {"exchange.transport": "iroh"})


def test_validation_precedes_any_launch(tmp_path: Path) -> None:
    with pytest.raises(sf.RecipeError, match="did you mean 'default'"):
        sf.run("defalt")
    with pytest.raises(sf.RecipeError, match="agents = 1: must be at least 2"):
        sf.run("default", agents=1)
    with pytest.raises(sf.RecipeError, match="pass them to load_recipe"):
        sf.run(sf.load_recipe("smoke"), rounds=2)
    (tmp_path / "recipe.json").write_text("{}")
    with pytest.raises(sf.RecipeError, match="already contains a run"):
        sf.run("smoke", folder=tmp_path)
    with pytest.raises(sf.RecipeError, match="is not a run directory"):
        sf.resume(tmp_path / "nothing")
    with pytest.raises(sf.RecipeError, match="rounds = 0"):
        sf.compare(["smoke", "default"], {"rounds": 0})


def test_only_print_gets_the_status_lines(capsys):
    small, lines = ["rounds=1", "agents=2", "tracking.plots=false", "limits.at_once=1"], []
    sf.run("smoke", small, in_process=True, progress=lines.append)
    sf.run("smoke", small, in_process=True)
    assert "  writing results" in capsys.readouterr().out.splitlines()
    assert lines and "  writing results" not in lines
