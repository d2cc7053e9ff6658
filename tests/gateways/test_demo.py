"""`symphony demo`: the console is there while the agents learn, and they answer."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from importlib.resources import files
from pathlib import Path

import httpx
import pytest

from symphony_fl.cli.main import main

MOST = 50


@pytest.mark.slow
def test_fifty_mixed_requests_are_answered_while_the_agents_learn(tmp_path: Path, capsys) -> None:
    texts = [
        json.loads(line)["text"]
        for line in (files("symphony_fl.toy.requests.benchmark") / "set_1.jsonl").read_text().splitlines()
    ]
    command = [
        sys.executable,
        "-m",
        "symphony_fl.cli",
        "demo",
        "--run-dir",
        str(tmp_path / "demo"),
        "--port",
        "0",
    ]
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            link = next(
                found[0] for line in process.stdout if (found := re.findall(r"http\S+link=\S+", line))
            )
            print(f"console after {time.monotonic() - began:.0f} s")
            with httpx.Client(
                base_url=link.partition("/login")[0], follow_redirects=True, timeout=60
            ) as client:
                assert "The agents are still learning" in client.get(link).text
                assert main(["token", "--run", str(tmp_path / "demo")]) == 0
                token = {"Authorization": f"Bearer {capsys.readouterr().out.split()[-1]}"}
                states: Counter[str] = Counter()
                for text in texts[:: len(texts) // MOST][:MOST]:
                    taken = client.post("/v1/requests", json={"text": text}, headers=token).json()
                    client.get(
                        f"/v1/requests/{taken['id']}/events", headers=token
                    )  # ends when the request does
                    ended = client.get(f"/v1/requests/{taken['id']}", headers=token).json()
                    states[ended["state"]] += 1
                    assert ended["state"] != "completed" or "training rounds" in ended["learnt"]
            print(f"{MOST} requests after {time.monotonic() - began:.0f} s: {dict(states)}")
        finally:
            process.send_signal(signal.SIGTERM)
    # A step fails where a wrong answer to an earlier one is no question that its skill takes.
    assert states["failed"] <= 2 and states["completed"] >= MOST / 2


def test_the_model_selects_the_recipe_and_must_match_an_existing_run(tmp_path):
    import typer

    from symphony_fl.cli.demo import _load_recipe

    recipe = _load_recipe(tmp_path, "owner/Model-1.5")
    assert (recipe.name, recipe.model.name) == ("demo", "owner/Model-1.5")
    (tmp_path / "recipe.json").write_text(recipe.to_json())
    assert _load_recipe(tmp_path, "").model.name == "owner/Model-1.5"
    with pytest.raises(typer.BadParameter, match="another --run-dir"):
        _load_recipe(tmp_path, "owner/other")
