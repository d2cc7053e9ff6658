"""A run's progress display, with and without a terminal."""

from __future__ import annotations

import io
import queue
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

from rich.console import Console

from symphony_fl.launch.display import SILENCE, Bar, Lines
from symphony_fl.launch.progress import Step

SCRIPT = Path(__file__).resolve().parents[2] / "scripts" / "silence.py"


def test_lines_are_printed_at_every_stage_and_without_long_gaps() -> None:
    now, lines = [0.0], []
    shown = Lines(lambda text: lines.append((now[0], text)), lambda: now[0])
    happens = {
        1: Step("superlink"),
        5: Step("agents", 0, 2),
        6: Step("agents", 1, 2),
        11: Step("train", 0, 2, 1, 9),
    }
    for tenth in range(800):
        now[0] = tenth / 10
        if tenth % 10 == 0 and tenth // 10 in happens:
            shown.step(happens[tenth // 10])
        if tenth == 150:
            shown.line("round 1/9, 4 s")
        shown.tick()
    times = [when for when, _ in lines]
    assert max(b - a for a, b in zip([0.0, *times], [*times, now[0]], strict=True)) <= SILENCE + 0.11
    assert lines[0] == (1.0, "  starting Flower's SuperLink")
    assert (5.0, "  starting the agents: 0 of 2 are ready") in lines
    assert (45.0, "  round 1/9: 0 of 2 agents have trained, 34 s") in lines
    assert (15.0, "  round 1/9, 4 s") in lines and len(lines) == len(set(lines)) == 5


def test_lines_continue_while_the_caller_waits() -> None:
    now, lines = [0.0], queue.Queue()
    with Lines(lines.put, lambda: now[0]) as shown:
        shown.step(Step("superlink"))
        now[0] = SILENCE
        first, second = lines.get(timeout=60), lines.get(timeout=60)
    assert second == f"{first}, 30 s"
    assert lines.empty() and not shown._thread.is_alive(), "nothing is printed after the end"


def test_a_bar_shows_the_round_and_leaves_the_lines() -> None:
    output = io.StringIO()
    console = Console(file=output, force_terminal=True, width=120, highlight=False)
    with Bar(console) as shown:
        shown.step(Step("train", 1, 4, 3, 15))
        shown.step(
            Step("figures", round=3, rounds=15, figures={"accuracy": 0.5, "reward": 0.25, "sent": 1e4})
        )
        shown.line("round 3/15, [red]reward[/red] 0.250")
    text = output.getvalue()
    assert "  round 3/15, [red]reward[/red] 0.250\n" in text.replace("\r", "")
    assert "round 3/15: 1 of 4 agents have trained" in text and "3/15" in text
    assert "reward 0.250, accuracy 0.500, 10.0 kB sent" in text


def test_the_longest_silence_is_measured(capfd) -> None:
    command = [sys.executable, "-c", "import os; os.write(1, b'1')"]
    longest_silence = runpy.run_path(str(SCRIPT))["longest_silence"]
    start_output_and_end = iter([10.0, 12.0, 19.0])
    longest_silence.__globals__["time"] = SimpleNamespace(monotonic=start_output_and_end.__next__)
    assert longest_silence(command) == (7.0, "1 (2 s after the start)", 0)
    assert capfd.readouterr().out == "1"

    measure = [sys.executable, str(SCRIPT)]
    two_lines = [sys.executable, "-c", "print(1, flush=True); print(2)"]
    done = subprocess.run([*measure, *two_lines], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "1\n2\n")
    assert done.stderr.startswith("longest silence: ") and " s, after: " in done.stderr
    assert subprocess.run([*measure, "--most", "0", *command], capture_output=True).returncode == 1
    shown = [sys.executable, "-c", "import sys; print(sys.stdout.isatty()); sys.exit(3)"]
    done = subprocess.run([*measure, "--terminal", *shown], capture_output=True, text=True)
    assert (done.returncode, done.stdout.strip()) == (3, "True")
