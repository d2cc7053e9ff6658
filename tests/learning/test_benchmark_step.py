"""The step benchmark gives all contenders the same work and validates its options."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from random_models import save_random_model

from symphony_fl.cli.main import main


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["long", "short"])
def test_contenders_do_the_same_work(
    workload: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    model = save_random_model(tmp_path, "llama", max_position_embeddings=512)
    options = f"--workload {workload} --prompts 2 --completion-tokens 40 --memory 2GB"
    assert main(["bench", "learn", "--model", str(model), *options.split()]) == 0
    output = capsys.readouterr()
    result = json.loads(output.out)
    costs = result["contenders"]
    assert list(costs) == ["ours", "modules", "trl"] and "[3/3] trl" in output.err
    assert len({(cost["prompt_tokens"], cost["adapter_parameters"]) for cost in costs.values()}) == 1
    for cost in costs.values():
        assert min(cost.values()) > 0
        if workload == "long":
            assert (cost["prompt_tokens"], cost["completion_tokens"]) == (16 * 186, 16 * 40)
        else:
            assert cost["completion_tokens"] < 16 * 40
    assert result["cpu_ratio_to_trl"]["ours"] == costs["ours"]["cpu_seconds"] / costs["trl"]["cpu_seconds"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("relay --workload long", "applies only"),
        ("learn --threads 2", "--workload long"),
        ("learn --workload long --prompts 0", "--prompts"),
        ("learn --workload long --contenders our", "did you mean 'ours'"),
        ("learn --workload long --memory much", "2.5GB"),
        ("learn --workload long --memory 0", "2.5GB"),
        ("learn --workload long --memory 2GB --contenders trl", "ours or modules"),
        ("learn --workload long --trl-setting bf16", "NAME=VALUE"),
        ("learn --workload long --trl-setting bf16=true --contenders ours", "contender trl"),
    ],
)
def test_invalid_options(arguments: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", *arguments.split()]) == 2
    assert message in capsys.readouterr().err
