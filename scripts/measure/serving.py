"""Compare the completions of every way to use a run, and the memory of `symphony predict`.

    python -m scripts.measure.serving agreement RUN FILE.csv --column text [--ollama PROGRAM]
    python -m scripts.measure.serving memory RUN FILE.csv

`agreement` compares the first 100 rows with `symphony eval`. Ollama is started on loopback, with a temporary store.
`memory` predicts on the file and on ten copies of its rows, each in a new process.
"""

import argparse
import csv
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import chdir
from pathlib import Path
from typing import Any

import httpx
import mlflow

from symphony_fl.cli.main import main as symphony
from symphony_fl.storage.versions import read_result

ROWS = 100


def read_rows(file: Path) -> list[dict[str, str]]:
    with file.open(encoding="utf-8-sig", newline="") as stream:
        return list(csv.DictReader(stream))


def write_rows(file: Path, rows: list[dict[str, str]]) -> Path:
    with file.open("w", encoding="utf-8", newline="") as stream:
        writer = csv.DictWriter(stream, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)
    return file


def complete_merged(folder: Path, texts: list[str]) -> list[str]:
    namespace: dict[str, Any] = {}
    with chdir(folder):
        exec((folder / "README.md").read_text().split("```python\n")[1].split("\n```")[0], namespace)
    return list(map(namespace["answer"], texts))


def complete_logged(run: Path, texts: list[str]) -> list[str]:
    result = read_result(run)
    mlflow.set_tracking_uri(result["mlflow_uri"])
    outputs = mlflow.get_run(result["mlflow_run"]).outputs.model_outputs
    model = next(one for one in outputs if "-agent-0-" in mlflow.get_logged_model(one.model_id).name)
    return list(mlflow.pyfunc.load_model(f"models:/{model.model_id}").predict(texts))


def complete_ollama(program: str, folder: Path, texts: list[str]) -> list[str]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    environment = os.environ | {"OLLAMA_HOST": address, "OLLAMA_NO_CLOUD": "1", "HOME": str(folder.parent)}
    with subprocess.Popen(
        [program, "serve"], env=environment, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL
    ) as server:
        try:
            while subprocess.run([program, "list"], env=environment, capture_output=True).returncode:
                if server.poll() is not None:
                    raise RuntimeError("ollama serve has exited")
                time.sleep(0.5)
            subprocess.run(
                [program, "create", "trial", "-f", str(folder / "Modelfile")],
                env=environment,
                check=True,
                capture_output=True,
            )
            request = {"model": "trial", "stream": False, "options": {"num_thread": 1}}
            with httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=600) as client:
                replies = [client.post("/api/generate", json=request | {"prompt": text}) for text in texts]
            return [reply.raise_for_status().json()["response"] for reply in replies]
        finally:
            server.terminate()


def measure_agreement(options: argparse.Namespace, scratch: Path) -> None:
    rows = read_rows(options.file)[:ROWS]
    file, texts = write_rows(scratch / "rows.csv", rows), [row[options.column].strip() for row in rows]
    for words in (
        ["eval", file, "--json", scratch / "eval.json"],
        ["predict", file, "--no-constrain", "--to", scratch / "out.csv"],
        ["export", "--ollama", "--to", scratch / "merged"],
    ):
        if symphony([*map(str, words), "--run", str(options.run)]):
            sys.exit(1)
    expected = [
        task["completion"].strip() for task in json.loads((scratch / "eval.json").read_text())["tasks"]
    ]
    completions = {
        "predict": [row["prediction"] for row in read_rows(scratch / "out.csv")],
        "merged": complete_merged(scratch / "merged", texts),
        "pyfunc": complete_logged(options.run, texts),
    }
    if options.ollama:
        completions["ollama"] = complete_ollama(options.ollama, scratch / "merged", texts)
    for name, written in completions.items():
        differing = [
            pair for pair in zip(expected, map(str.strip, written), strict=True) if pair[0] != pair[1]
        ]
        print(
            f"{name}: {len(expected) - len(differing)} of {len(expected)} agree", *differing[:5], sep="\n  "
        )


def measure_memory(options: argparse.Namespace, scratch: Path) -> None:
    for copies in (1, 10):
        rows = read_rows(options.file) * copies
        words = [
            "predict",
            write_rows(scratch / "rows.csv", rows),
            "--to",
            scratch / f"{copies}.csv",
            "--run",
            options.run,
        ]
        process = subprocess.Popen([sys.executable, "-m", "symphony_fl.cli", *map(str, words)])
        _, status, usage = os.wait4(process.pid, 0)
        print(
            f"{len(rows):,} rows: peak {usage.ru_maxrss / 1024:,.0f} MiB, {usage.ru_utime:.0f} CPU s, status {status}"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("measurement", choices=["agreement", "memory"])
    parser.add_argument("run", type=Path)
    parser.add_argument("file", type=Path)
    parser.add_argument("--column", default="text")
    parser.add_argument("--ollama", default="")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        (measure_agreement if options.measurement == "agreement" else measure_memory)(options, Path(scratch))


if __name__ == "__main__":
    main()
