"""Revisions, plug-in models and hub failures, against a hub on loopback."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.base_model import load_base

COMMIT = "a" * 40
FAILURES = {
    "gated": (401, "GatedRepo", "is gated; request access"),
    "missing": (404, "RepoNotFound", "none of that name"),
    "private": (401, "", "`hf auth login` if it is private"),
    "blocked": (403, "", "denied access (HTTP 403)"),
    "busy": (429, "", "temporarily unavailable (HTTP 429)"),
    "down": (503, "", "temporarily unavailable (HTTP 503)"),
    "gguf": (404, "EntryNotFound", "has no config.json"),
    "untagged": (404, "RevisionNotFound", "has no revision 'v1'"),
}


class Hub(BaseHTTPRequestHandler):
    """Serves the toy model at revision v1 only. `owner/locked` gates its weights but not its configuration."""

    def do_GET(self) -> None:
        self.wfile.write(self.do_HEAD())

    def do_HEAD(self) -> bytes:
        parts = self.path.partition("?")[0].split("/")
        file = Path(load_base("tiny").source) / parts[-1]
        status, code, body = 200, "", b""
        if parts[1] == "api":
            body = json.dumps([] if "tree" in parts else {"id": "owner/model", "sha": COMMIT}).encode()
        elif parts[2] in FAILURES:
            status, code, _ = FAILURES[parts[2]]
        elif parts[4] not in ("v1", COMMIT):
            status, code = 404, "RevisionNotFound"
        elif parts[2] == "locked" and file.suffix == ".safetensors":
            status, code = 403, "GatedRepo"
        elif file.is_file():
            body = file.read_bytes()
        else:  # mirrors omit the code
            status, code = 404, "" if file.name.endswith("index.json") else "EntryNotFound"
        self.send_response(status)
        self.send_header("X-Error-Code", code)
        self.send_header("X-Repo-Commit", COMMIT)
        self.send_header("ETag", hashlib.sha256(body).hexdigest())
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        return body

    def log_message(self, format: str, *arguments: object) -> None:
        pass


@pytest.fixture
def run_python(tmp_path: Path) -> Iterator:
    """Run Python in a new process, since the hub's client reads its settings on import."""
    load_base("tiny")
    with ThreadingHTTPServer(("127.0.0.1", 0), Hub) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        environment = os.environ | {
            "HF_ENDPOINT": f"http://127.0.0.1:{server.server_port}",
            "HF_HOME": str(tmp_path / "home"),
            "HF_HUB_CACHE": str(tmp_path / "cache"),
            "HF_HUB_OFFLINE": "0",
            "SYMPHONY_CACHE": str(tmp_path / "built"),
            "SYMPHONY_HOME": str(tmp_path / "symphony"),
        }

        def run(code: str, *arguments: object) -> list[str]:
            command = [sys.executable, "-c", code, *map(str, arguments)]
            done = subprocess.run(command, env=environment, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            return done.stdout.splitlines()

        yield run
        server.shutdown()


CHECK = """
import sys
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.feasible import check_feasible
for name in sys.argv[1:]:
    try:
        print(check_feasible(load_recipe("smoke", [f"model.name=owner/{name}", "model.revision=v1"]), True))
    except RecipeError as error:
        print(error)
"""
LOAD = """
import pathlib, sys
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.feasible import check_feasible
from symphony_fl.learning.model.model_check import ModelError
for overrides in sys.argv[2:]:
    recipe = load_recipe("smoke", overrides.split())
    try:
        policy = recipe_policy(recipe)
        check_feasible(recipe, True)
        policy.save(pathlib.Path(sys.argv[1]))
        print(policy.base.digest.hex())
    except ModelError as error:
        print(error)
"""


def test_hub_failures_are_told_apart(run_python) -> None:
    available, *lines = run_python(CHECK, "model", *FAILURES)
    assert available == "None"
    for line, (name, (_, _, message)) in zip(lines, FAILURES.items(), strict=True):
        assert line.startswith(f"model.name = 'owner/{name}'") and message in line


@pytest.mark.integration
def test_the_named_revision_is_loaded_and_saved(run_python, tmp_path: Path) -> None:
    names = ("model model.revision=v1", "model", "locked model.revision=v1")
    tagged, default, locked = run_python(LOAD, tmp_path, *(f"model.name=owner/{name}" for name in names))
    assert tagged == load_base("tiny").digest.hex()
    assert "has no revision 'main'" in default and "is gated" in locked
    config = json.loads((tmp_path / "adapter_config.json").read_text())
    assert (config["base_model_name_or_path"], config["revision"]) == ("owner/model", "v1")


DOWNLOAD = """
import sys
from symphony_fl.cli.main import main
from symphony_fl.learning.model.modules.hub import find_snapshot
sys.stderr = sys.stdout
for words in sys.argv[1:]:
    status = main(words.split())
    print("status", status, "cached", bool(find_snapshot("owner/model", "v1", ["model.safetensors"])))
"""


@pytest.mark.integration
def test_the_launcher_downloads_a_model_only_if_it_fits(run_python, tmp_path: Path) -> None:
    run = "run smoke rounds=1 agents=2 tracking.plots=false --in-process model.revision=v1 model.name=owner/"
    up = f"up --superlink 127.0.0.1:9 --number 0 --insecure --device {tmp_path}/device --model owner/model@v1"
    commands = f"{run}model limits.memory=601MB", f"{up} --memory-limit 100MB", f"{run}locked", f"{run}model"
    *outputs, _ = "\n".join(run_python(DOWNLOAD, *commands)).split("cached")
    assert "needs about" in outputs[0] and "even in 4 bit" in outputs[1] and "is gated" in outputs[2]
    assert [output.split()[0] for output in outputs[1:]] == ["False"] * 3
    assert outputs[3].index("downloading owner/model: 0 of 1 MB") < outputs[3].index("round 0")
    assert outputs[3].endswith("status 0 ")


PIN = """
import sys
from huggingface_hub import constants
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.checkpoint_options import add_cached_commits
from symphony_fl.training.plan import TrainRequest, plan_training

def plan(model, *overrides, **options):
    request = TrainRequest([sys.argv[1]], model, 2, None, {"template": "{text}="}, overrides, **options)
    return plan_training(request, lambda line: None).model.revision

commit = plan("owner/model", "model.revision=v1")
digest = load_base("owner/model", revision=commit).digest
constants.HF_HUB_OFFLINE = True
assert plan("owner/model", "model.revision=v1") == commit
assert plan("owner/model", "model.revision=v1", on_devices=True) == "v1"
assert plan("tiny") == plan(load_base("tiny").source) == ""
allowed = Allowed(add_cached_commits(["owner/model@v1", "tiny", "no name"]))
for revision in (commit, "b" * 40, "refs/pr/1"):
    try:
        allowed.check(load_recipe("smoke", ["model.name=owner/model", f"model.revision={revision}"]))
        print(revision, digest.hex())
    except RecipeError:
        print("rejected")
"""


@pytest.mark.integration
def test_a_new_run_pins_the_commit_and_devices_accept_only_that_one(run_python, tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("text,answer\n" + "".join(f"{n},{n + 1}\n" for n in range(60)))
    accepted, *others = run_python(PIN, tmp_path / "rows.csv")
    assert accepted == f"{COMMIT} {load_base('tiny').digest.hex()}" and others == ["rejected"] * 2


RELOAD = """
import pathlib, sys, torch
from symphony_fl.learning.model import base_model
from symphony_fl.learning.model.adapters import Policy
for attempt in ("downloaded", "cached"):
    base_model._bases.clear()
    base = base_model.load_base("owner/model", revision="v1", quantization=sys.argv[2])
    policy = Policy(base, rank=2, alpha=4.0)
    policy.set(policy.initial(0) + 0.01)
    policy.save(pathlib.Path(sys.argv[1], attempt))
    print(base.weights is not None)
    print(base.digest.hex(), base.end_ids, policy.model(torch.tensor([[3, 4]])).logits.sum().item())
"""


@pytest.mark.parametrize("quantization", ["none", "nf4"])
@pytest.mark.integration
def test_a_cached_model_equals_the_downloaded_one(quantization: str, run_python, tmp_path: Path) -> None:
    if quantization == "nf4":
        pytest.importorskip("bitsandbytes")
    _, downloaded, is_read_directly, cached = run_python(RELOAD, tmp_path, quantization)
    assert cached == downloaded and is_read_directly == str(quantization == "none")
    first, second = tmp_path.glob("*/adapter_model.safetensors")
    assert first.read_bytes() == second.read_bytes()
    config = json.loads((tmp_path / "cached" / "adapter_config.json").read_text())
    assert (config["base_model_name_or_path"], config["revision"]) == ("owner/model", "v1")


@pytest.mark.integration
def test_a_plugin_model_is_not_looked_up_on_the_hub(run_python, tmp_path: Path) -> None:
    plugin = tmp_path / "models.py"
    plugin.write_text(
        "from symphony_fl.registry import register\n"
        f"register('models', lambda: {load_base('tiny').source!r}, name='owner/missing')\n"
        "register('models', lambda: '/no/model', name='broken')\n"
    )
    overrides = (f"plugins=[{plugin}] model.name={name}" for name in ("owner/missing", "broken"))
    loaded, broken = run_python(LOAD, tmp_path, *overrides)
    assert loaded == load_base("tiny").digest.hex()
    assert "its plug-in" in broken and "no such folder" in broken


@pytest.mark.parametrize(
    ("name", "revision"), [("tiny", "v1"), ("/a/folder", "v1"), ("owner/model", "a/../b")]
)
def test_a_revision_that_cannot_apply_is_an_error(name: str, revision: str) -> None:
    with pytest.raises(RecipeError, match="model.revision = "):
        check_recipe(load_recipe("smoke", [f"model.name={name}", f"model.revision={revision}"]))
