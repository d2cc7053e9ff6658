"""`symphony train` on a 4-bit model: kill, resume, export and load in PEFT. The thorough tier uses Flower."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest
import torch
from kill_all import kill_all
from random_models import save_random_model

from clients.home.home import Home
from examples import THOROUGH

pytestmark = pytest.mark.warm

SYMPHONY = [sys.executable, "-m", "symphony_fl.cli.main"]


@pytest.mark.integration
def test_killed_4_bit_run_resumes_exactly_and_exports(
    symphony_home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("bitsandbytes")
    monkeypatch.chdir(tmp_path)
    model = save_random_model(
        tmp_path / "model", "llama", hidden_size=64, intermediate_size=128, max_position_embeddings=512
    )
    Path("rows.csv").write_text(
        "text,label\n" + "".join(f"{n},{('even', 'odd')[n % 2]}\n" for n in range(80))
    )
    train = [*SYMPHONY, "train", "rows.csv", "--model", str(model), "--agents", "2", "model.quantization=nf4"]
    train += ["rounds=8", "learner.steps=1", "limits.at_once=1", "limits.threads=1", "tracking.plots=false"]
    subprocess.run([*train, "--in-process", "--run-dir", "whole"], check=True)

    runtime = [] if THOROUGH else ["--in-process"]
    process = subprocess.Popen([*train, *runtime, "--run-dir", "killed"])
    home = tmp_path / "killed" / "agents"
    while not any((state := Home(path).load()) and state.round >= 2 for path in home.glob("*")):
        assert process.poll() is None
        time.sleep(0.1)
    kill_all(process)
    assert not Path("killed/result.json").exists()
    subprocess.run([*SYMPHONY, "resume", "killed", *runtime], check=True)
    subprocess.run([*SYMPHONY, "export", "--run", "killed", "--to", "adapter"], check=True)

    whole, resumed = (json.loads(Path(name, "result.json").read_text()) for name in ("whole", "killed"))
    assert resumed["adapter_digests"] == whole["adapter_digests"]
    assert resumed["bytes_sent_per_agent"] > 0
    monkeypatch.chdir("adapter")
    card: dict = {}
    exec(Path("README.md").read_text().split("```python")[1].split("```")[0], card)
    loaded, tokens = card["model"], torch.tensor([[3, 4, 5]])
    assert loaded.is_loaded_in_4bit
    trained = [value.any() for name, value in loaded.named_parameters() if "lora_B" in name]
    assert len(trained) == 14 and all(trained)
    with loaded.disable_adapter():
        untrained = loaded(tokens).logits
    assert not torch.allclose(loaded(tokens).logits, untrained)
