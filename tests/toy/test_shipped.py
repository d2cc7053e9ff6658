"""The shipped model and initial adapter match the current code's build settings."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest
import zstandard

from symphony_fl import ModelSpec, register
from symphony_fl.build.learners import recipe_policy, recipe_start, start_name
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.model.model_cache import build_once, is_shipped, pack, unpack
from symphony_fl.toy.plugin import SHIPPED
from symphony_fl.toy.tiny import tiny_digest
from symphony_fl.toy.warm_start import WarmStart

AGAIN = "run scripts/ship_models.py"


def test_the_toy_model_and_the_start_of_the_main_job_are_shipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert is_shipped(f"tiny-{tiny_digest(WarmStart())}"), AGAIN
    recipe = load_recipe("default")
    policy = recipe_policy(recipe)
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path))
    monkeypatch.setattr(
        "symphony_fl.learning.selfplay.bootstrap.Bootstrap.teach", lambda *_: pytest.fail(AGAIN)
    )
    recipe_start(recipe, policy)
    (start,) = tmp_path.glob("models/start-*/")
    assert start.name.startswith(start_name(recipe)) and is_shipped(start.name)
    assert len(list(SHIPPED.iterdir())) == 2, f"nothing else travels: {AGAIN}"


def test_a_shipped_folder_takes_the_place_of_a_build(tmp_path: Path) -> None:
    (tmp_path / "made").mkdir()
    (tmp_path / "made" / "weights").write_bytes(b"\x00\xff")
    (tmp_path / "a-1.json").write_text(pack(tmp_path / "made"), "ascii")
    register("models", ModelSpec(lambda: tmp_path / "made", shipped=tmp_path), name="a")
    found = build_once(tmp_path / "cache", "a-1", lambda _: pytest.fail("built"))
    assert (found / "weights").read_bytes() == b"\x00\xff"
    assert build_once(tmp_path / "cache", "a-2", lambda folder: (folder / "own").touch()) != found


def test_packing_round_trips_and_corrupt_files_are_rejected(tmp_path: Path) -> None:
    contents = {"empty": b"", "one": b"\x00", "many": bytes(range(256)) * 9}
    (tmp_path / "made").mkdir()
    (tmp_path / "got").mkdir()
    for name, content in contents.items():
        (tmp_path / "made" / name).write_bytes(content)
    files = json.loads(pack(tmp_path / "made"))
    unpack(json.dumps(files), tmp_path / "got")
    assert {path.name: path.read_bytes() for path in (tmp_path / "got").iterdir()} == contents
    damaged = bytearray(base64.b64decode(files["many"]))
    damaged[-1] ^= 1
    with pytest.raises(zstandard.ZstdError):
        unpack(json.dumps({"many": base64.b64encode(damaged).decode()}), tmp_path / "got")
