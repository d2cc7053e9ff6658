"""The hub's own client uploads an export to a loopback server that mimics the hub."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from symphony_fl.cli.main import main

PUSH = "from pathlib import Path; import sys; from symphony_fl.serving.hub import push; "


class Hub(ThreadingHTTPServer):
    """Keeps the requests that make a repository, and the files of commits."""

    def __init__(self, refuses: bool) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.refuses = refuses
        self.made: list[dict[str, Any]] = []
        self.files: dict[str, bytes] = {}
        self.tokens: set[str | None] = set()
        self.url = f"http://127.0.0.1:{self.server_port}"


class Handler(BaseHTTPRequestHandler):
    server: Hub

    def log_message(self, format: str, *arguments: Any) -> None:
        pass

    def do_GET(self) -> None:
        if self.path.partition("?")[0] == "/api/models/ann/solver" and self.server.made:
            self._answer(200, {"id": "ann/solver", "private": _is_private(self.server.made[0])})
        else:
            self._answer(404, {"error": "not here"})

    def do_POST(self) -> None:
        self.server.tokens.add(self.headers["authorization"])
        body = self.rfile.read(int(self.headers["content-length"]))
        if self.server.refuses:
            self._answer(403, {"error": "you may not write here"})
        elif self.path == "/api/repos/create":
            self.server.made.append(json.loads(body))
            self._answer(200, {"url": f"{self.server.url}/ann/solver"})
        elif self.path == "/api/validate-yaml":  # of a model card
            self._answer(200, {"errors": [], "warnings": []})
        elif self.path.startswith("/api/models/ann/solver/preupload/"):
            named = [file["path"] for file in json.loads(body)["files"]]
            modes = [{"path": path, "uploadMode": "regular", "shouldIgnore": False} for path in named]
            self._answer(200, {"files": modes})
        elif self.path.startswith("/api/models/ann/solver/commit/"):
            for line in map(json.loads, body.splitlines()):
                if line["key"] == "file":
                    self.server.files[line["value"]["path"]] = base64.b64decode(line["value"]["content"])
            self._answer(
                200, {"commitUrl": f"{self.server.url}/ann/solver/commit/c0ffee", "commitOid": "c0ffee"}
            )
        else:
            self._answer(404, {"error": self.path})

    def _answer(self, status: int, values: dict[str, Any]) -> None:
        body = json.dumps(values).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(params=[False], ids=["open"])
def hub(request: pytest.FixtureRequest) -> Iterator[Hub]:
    server = Hub(request.param)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server
    server.shutdown()
    thread.join()
    server.server_close()


def _push(hub: Hub, folder: Path, public: bool = False) -> subprocess.CompletedProcess[str]:
    """In a process of its own: the client reads its endpoint when it is imported."""
    environment = {
        "HF_ENDPOINT": hub.url,
        "HF_TOKEN": "hf_x",
        "HF_HOME": str(folder.parent / "hf"),
        "HF_HUB_OFFLINE": "0",
    }
    code = f"{PUSH}print(push(Path(sys.argv[1]), 'ann/solver', public={public}))"
    return subprocess.run(
        [sys.executable, "-c", code, str(folder)],
        env=os.environ | environment,
        capture_output=True,
        text=True,
    )


def _is_private(made: dict[str, Any]) -> bool:
    """Versions 1 and 2 of the client say it differently."""
    return bool(made.get("private")) or made.get("visibility") == "private"


def test_a_folder_arrives_whole_in_a_private_repository(hub: Hub, tmp_path: Path) -> None:
    folder = tmp_path / "out"
    (folder / "base").mkdir(parents=True)
    files = {
        "README.md": b"# Agent 1\n",
        "adapter_model.safetensors": bytes(range(256)),
        "base/config.json": b"{}",
    }
    for name, content in files.items():
        (folder / name).write_bytes(content)
    done = _push(hub, folder)
    assert done.stdout == f"{hub.url}/ann/solver/commit/c0ffee\n", done.stderr
    assert hub.files == files and hub.tokens == {"Bearer hf_x"}
    _push(hub, folder, public=True)
    assert [_is_private(made) for made in hub.made] == [True, False]


def test_an_existing_public_repository_gets_an_upload_only_on_request(hub: Hub, tmp_path: Path) -> None:
    hub.made.append({"private": False})
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "README.md").write_text("x")
    assert "is a public repository; add --public" in _push(hub, tmp_path / "out").stderr and not hub.files
    assert _push(hub, tmp_path / "out", public=True).returncode == 0 and hub.files


@pytest.mark.parametrize("hub", [True], indirect=True, ids=["refusing"])
def test_a_rejected_upload_is_reported(hub: Hub, tmp_path: Path) -> None:
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "README.md").write_text("x")
    said = _push(hub, tmp_path / "out").stderr.splitlines()[-1]
    assert "--push-to-hub ann/solver: rejected" in said and "you may not write here" in said


@pytest.mark.parametrize(
    ("name", "says"), [("a/b/c", "--push-to-hub a/b/c"), ("ann/solver", "hf auth login")]
)
def test_upload_settings_are_validated_before_the_export(
    name: str, says: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for variable in ("HF_TOKEN", "HUGGING_FACE_HUB_TOKEN"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr("huggingface_hub.constants.HF_TOKEN_PATH", str(tmp_path / "none"))
    for file in ("recipe.json", "agents.json", "capabilities.json"):
        (tmp_path / file).write_text("{}")
    assert main(["export", "--run", str(tmp_path), "--to", str(tmp_path / "out"), "--push-to-hub", name]) == 2
    assert says in capsys.readouterr().err and not (tmp_path / "out").exists()
