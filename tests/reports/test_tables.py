"""Result tables: means and intervals over seeds, and counts of failed runs."""

from __future__ import annotations

from typing import Any

import pytest

from symphony_fl.reports.tables import comparison, comparison_table, summary_table, ways


def _result(recipe: str, seed: int, after: float, status: str = "completed") -> dict[str, Any]:
    return {
        "recipe": recipe,
        "seed": seed,
        "status": status,
        "accuracy_before": 0.4,
        "accuracy_after": after,
        "accuracy_min_agent": after - 0.05,
        "bytes_sent_per_agent": 1500.0,
        "bytes_received_per_agent": 2500.0,
        "seconds": 10.0,
        "rounds": 3,
        "agents": 4,
        "refused": {"replayed": 2},
        "folder": "/runs/x",
        "mlflow_uri": "http://tracking.example:5000/",
        "mlflow_link": "#/experiments/1/runs/abc",
    }


def test_a_comparison_has_a_row_per_recipe_and_counts_failures() -> None:
    failed = {"recipe": "gossip", "seed": 2, "status": "failed", "error": "x", "folder": "f"}
    runs = [_result("gossip", 0, 0.8), _result("gossip", 1, 0.9), failed, failed | {"recipe": "fedavg"}]
    lines = comparison_table(runs).strip().splitlines()
    assert len(lines) == 5 and "95 % confidence interval" in lines[4]
    # s = 0.1 / sqrt(2), over sqrt(2), times t(0.975, 1) = 12.706
    assert "2 (1 failed)" in lines[1] and "0.850 ± 0.635" in lines[1] and "0.750" in lines[1]
    assert "0 (1 failed)" in lines[2]


def test_differences_are_paired_by_seed_and_one_seed_has_no_interval() -> None:
    runs = [_result("gossip", seed, 0.8 + seed / 10) for seed in (0, 1, 2)]
    runs += [_result("fedavg", seed, 0.7 + seed / 10) for seed in (1, 2)]
    table = comparison_table(runs)
    assert "vs. gossip" in table and "-0.100 ± 0.000" in table
    long = comparison([_result("gossip " + "x" * 40, 0, 0.8), _result("fedavg", 0, 0.7)])
    assert "vs. the first" in long.head, "a heading no wider than a terminal"
    (alone,) = comparison([_result("gossip", 0, 0.8)]).rows
    assert "±" not in "".join(alone)


def test_a_run_that_was_not_evaluated_at_the_beginning_is_compared() -> None:
    (row,) = comparison([_result("gossip", 0, 0.8) | {"accuracy_before": None}]).rows
    assert row[2:4] == ("-", "0.800")


def test_a_summary_lists_rejections(monkeypatch: pytest.MonkeyPatch) -> None:
    text = summary_table(_result("gossip", 0, 0.8))
    assert "replayed 2" in text and "1,500 per agent" in text and "0.800" in text
    assert "http://tracking.example:5000/#/experiments/1/runs/abc" in text
    for home, command in (
        ("/x", "symphony dashboard"),
        ("/y", "symphony dashboard --uri sqlite:////x/mlflow.db"),
    ):
        monkeypatch.setenv("SYMPHONY_HOME", home)
        local = summary_table(_result("gossip", 0, 0.8) | {"mlflow_uri": "sqlite:////x/mlflow.db"})
        assert f"{command}, then http://127.0.0.1:5000/" in local


def test_a_summary_has_a_line_per_component() -> None:
    parts = {
        "self-play": {"valid": 0.914, "duplicate": 0.03, "distinct": 1234.0, "difficulty": 4.44},
        "memory": {"episodes": 20000.0, "tasks": 2345.0},
        "shared reward": {"use": "both", "weight": 0.2, "mean": 0.625},
        "exchange": {
            "rule": "epidemic",
            "topology": "ring",
            "codec": "sign",
            "density": 0.05,
            "envelope_bytes": 1237.0,
            "merged": 3.0,
        },
        "expertise": {"own": 0.9, "others": 0.8125, "diversity": 0.031},
    }
    lines = summary_table(_result("default", 0, 0.8) | {"parts": parts}).splitlines()
    assert [line.split("  ")[1] for line in lines if line.strip().startswith(tuple(parts))] == list(parts)
    text = "\n".join(lines)
    assert (
        "91% of the proposals valid, 3% of these duplicates; 1,234 distinct tasks, mean difficulty 4.4"
        in text
    )
    assert "20,000 attempts at 2,345 tasks" in text and "0.62, mean over skills" in text
    assert "epidemic over ring, 5.0% of the parameters as sign; 1,237 bytes per envelope, 3 merged" in text
    assert "0.900 on an agent's own skills, 0.812 on other skills; diversity 0.0310" in text


def test_tables_name_the_runtime() -> None:
    flower, here = {"runtime": "flower"}, {"runtime": "in-process"}
    assert ways([here, here]) == "in-process" and ways([flower, {}]) == "through Flower"
    assert ways([flower, here, here]) == "1 through Flower, 2 in-process"
    assert ["run", "in-process"] in [
        line.split() for line in summary_table(_result("gossip", 0, 0.8) | here).splitlines()
    ]


def test_unequal_work_is_flagged_and_the_busiest_agent_is_shown() -> None:
    ours = _result("gossip", 0, 0.8) | {"samples": 1200, "bytes_busiest_agent": 9000.0}
    table = comparison([ours, _result("fedavg", 0, 0.8) | {"rounds": 6, "samples": 2400}])
    assert "Unequal rounds, so bytes are not directly comparable: 3 for gossip; 6 for fedavg." in table.note
    assert "Unequal samples" in table.note and "1,200 for gossip" in table.note
    assert [row[table.head.index("busiest kB")] for row in table.rows] == ["9.0", "-"]
    assert "Unequal" not in comparison([ours, _result("older", 0, 0.8)]).note
