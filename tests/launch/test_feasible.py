"""Checks before Flower starts: too many SuperNodes, and models that are neither cached nor on a hub."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.feasible import check_feasible


def test_a_simulation_has_a_node_limit() -> None:
    recipe = load_recipe("smoke", ["agents=100000"])
    with pytest.raises(
        RecipeError, match=r"100000 SuperNodes .* at most 1000 .* agents_per_node=100 or more"
    ):
        check_feasible(recipe, in_process=False)
    check_feasible(recipe, in_process=True)
    check_feasible(load_recipe("smoke", ["agents=100000", "agents_per_node=100"]), in_process=False)
    with pytest.raises(RecipeError, match="1001 SuperNodes .* agents_per_node=2 or more"):
        check_feasible(load_recipe("smoke", ["agents=1001"]), in_process=False)
    with pytest.raises(RecipeError, match="guests.most = 1: needs 1001 SuperNodes"):
        check_feasible(load_recipe("smoke", ["agents=1000", "guests.most=1"]), in_process=False)


class Hub(BaseHTTPRequestHandler):
    """A hub that has one model."""

    def do_HEAD(self) -> None:
        if self.path.startswith("/owner/there/"):
            self.send_response(200)
            for name, value in (("X-Repo-Commit", "a" * 40), ("ETag", '"x"'), ("Content-Length", "2")):
                self.send_header(name, value)
        else:
            self.send_response(404)
            self.send_header("X-Error-Code", "RepoNotFound")
        self.end_headers()

    def log_message(self, format: str, *arguments: object) -> None:
        """Nothing."""


@pytest.fixture
def hub() -> Iterator[str]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Hub)
    Thread(target=server.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


def asked(cache: Path, *names: str, **environment: str) -> list[str]:
    """What is said of each model's name, by a process of its own: the hub's library reads settings when loaded."""
    code = (
        "import json, sys; from symphony_fl.launch.feasible import check_model_exists\n"
        "def said(name):\n"
        "    try: check_model_exists(name)\n"
        "    except ValueError as error: return str(error)\n"
        "    return ''\n"
        "print(json.dumps([said(name) for name in sys.argv[1:]]))\n"
    )
    settings = {"HF_HUB_CACHE": str(cache), "HF_HUB_OFFLINE": "0", **environment}
    done = subprocess.run(
        [sys.executable, "-c", code, *names],
        env=os.environ | settings,
        capture_output=True,
        text=True,
        check=True,
    )
    return list(json.loads(done.stdout))


@pytest.mark.integration
def test_a_model_is_looked_up_in_the_cache_and_on_the_hub(hub: str, tmp_path: Path) -> None:
    there, nowhere = asked(tmp_path, "owner/there", "owner/nowhere", HF_ENDPOINT=hub)
    assert there == ""
    assert nowhere.startswith("model.name = 'owner/nowhere': must be tiny") and "none of that name" in nowhere
    (said,) = asked(tmp_path, "owner/there", HF_HUB_OFFLINE="1")
    assert "does not answer (OfflineModeIsEnabled)" in said
    snapshot = tmp_path / "models--owner--there" / "snapshots" / ("a" * 40)
    snapshot.mkdir(parents=True)
    (snapshot / "config.json").write_text("{}")
    refs = snapshot.parents[1] / "refs"
    refs.mkdir()
    (refs / "main").write_text("a" * 40)
    assert asked(tmp_path, "owner/there", HF_HUB_OFFLINE="1") == [""]
    there, other = asked(tmp_path, "owner/there", "owner/other", HF_ENDPOINT="http://127.0.0.1:9")
    assert there == "" and "does not answer (ConnectError)" in other


def test_bundled_models_and_folders_need_no_hub_request(tmp_path: Path) -> None:
    names = ("tiny", str(tmp_path), "./here")
    assert asked(tmp_path, *names, HF_ENDPOINT="http://127.0.0.1:9") == [""] * 3
