"""Write the fixtures of test_versions.py. Run it with a checkout of release 126de19 as the working directory.

options_v1.json   the options of every section, and the digests of some shipped recipes
run_v1.tar.xz     two pinned agents on generated rows, interrupted in round 2 of 3; their keys protect nothing
"""

import itertools
import json
import os
import sys
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
OVERRIDES = [
    *"agents=2 rounds=3 adapter.rank=1 adapter.targets=[v_proj] learner.steps=2 tasks.held_out=4".split(),
    *"tasks.evaluate_every=3 tracking.plots=false tracking.agents=false tasks.skills=[mine,sort]".split(),
    "tasks.rows=[{name: mine, source: ~/rows.jsonl}]",
]


def write_options() -> None:
    from symphony_fl.config.option import Options
    from symphony_fl.config.recipe import load_recipe

    sections = [Options]
    for section in sections:
        sections += section.__subclasses__()
    values = {
        "options": {section.__name__: " ".join(section.model_fields) for section in sections},
        "recipes": {
            recipe.digest: recipe.to_json() for recipe in map(load_recipe, ("default", "fedavg", "feedback"))
        },
    }
    (HERE / "options_v1.json").write_text(json.dumps(values, indent=1, sort_keys=True) + "\n")


def write_run(root: Path) -> None:
    from in_this_process import run_here

    from strategies.recorder import Recorder
    from symphony_fl.config.recipe import load_recipe

    words = map("".join, itertools.permutations("abcdef", 3))
    rows = [json.dumps({"prompt": f"<reverse>{word}=", "answer": word[::-1]}) for word in words]
    (root / "rows.jsonl").write_text("\n".join(rows))
    finish_round = Recorder.round_finished

    def interrupt(recorder: Recorder, round: int) -> None:
        if round == 2:
            raise KeyboardInterrupt
        finish_round(recorder, round)

    Recorder.round_finished = interrupt
    with suppress(KeyboardInterrupt):
        run_here("given_tasks", OVERRIDES, root / "run")
    agents = json.loads((root / "run/agents.json").read_text())
    pins = {
        "agents": {number: agent["did"] for number, agent in agents.items()},
        "recipe": load_recipe("given_tasks", OVERRIDES).digest,
    }
    for home in root.glob("run/agents/*"):
        (home / "peers.json").write_text(json.dumps(pins))
    # Tracking state, origin.json and exported adapters are left out: they hold paths of this machine.
    patterns = "rows.jsonl run/recipe.json run/agents.json run/history.jsonl run/agents/*/*".split()
    with tarfile.open(HERE / "run_v1.tar.xz", "w:xz") as archive:
        for file in sorted(file for pattern in patterns for file in root.glob(pattern) if file.is_file()):
            entry = tarfile.TarInfo(str(file.relative_to(root)))
            entry.size, entry.mode = file.stat().st_size, 0o600
            with file.open("rb") as content:
                archive.addfile(entry, content)


if __name__ == "__main__":
    sys.path[:0] = [".", "tests/support", "tests/support/runs", "tests/support/devices", "tests/support/cost"]
    with tempfile.TemporaryDirectory() as folder:
        os.environ["HOME"] = os.environ["SYMPHONY_HOME"] = folder
        write_options()
        write_run(Path(folder))
