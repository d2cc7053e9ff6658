"""Compare the completions of every way to use a run, and the memory of `symphony predict`.

    python -m scripts.measure.serving agreement RUN FILE [--column NAME] [--mlflow]
    python -m scripts.measure.serving ollama RUN FILE [--ollama PROGRAM] [--converter convert_hf_to_gguf.py]
    python -m scripts.measure.serving memory RUN FILE

`agreement` compares `predict`'s answers and the merged model's completions with `symphony eval`'s, on 100 rows.
`ollama` compares Ollama with the first 50 of `eval`'s completions that have at least 20 tokens; with `--converter`,
also through GGUF. Ollama gets a temporary store and a network namespace with only loopback, which needs root on Linux.
Each difference comes with the merged model's logit margin between the two tokens at which the completions part.
`memory` predicts on the file and on ten copies of its rows, each in a new process.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any

import httpx
import mlflow
import torch

from symphony_fl.cli.main import main as symphony
from symphony_fl.config.recipe import load_recipe
from symphony_fl.data.tables import stream_table
from symphony_fl.data.templates import parse_template
from symphony_fl.serving.ollama_route import GGUF, GGUF_MODELFILE, MODELFILE
from symphony_fl.storage.versions import read_result
from tests.support.namespaces import create_namespace, loopback_only

ROWS, OLLAMA_ROWS, MIN_TOKENS = 100, 50, 20
OLLAMA_ADDRESS = "127.0.0.1:11434"  # within the namespace


def read_rows(file: Path) -> list[dict[str, Any]]:
    return [row for part in stream_table(str(file), []) for _, row in part.records if isinstance(row, dict)]


def write_rows(file: Path, rows: list[dict[str, Any]]) -> Path:
    file.write_text("".join(f"{json.dumps(row, default=str)}\n" for row in rows), encoding="utf-8")
    return file


class Card:
    """An export, loaded by the code of its model card."""

    def __init__(self, folder: Path) -> None:
        names: dict[str, Any] = {}
        with chdir(folder):
            exec((folder / "README.md").read_text().split("```python\n")[1].split("\n```")[0], names)
        self.answer, self.model, self.tokenizer = names["answer"], names["model"], names["tokenizer"]

    def encode(self, text: str) -> list[int]:
        return list(self.tokenizer.encode(text, add_special_tokens=False))

    def encode_prompt(self, text: str) -> list[int]:
        """Return the tokens that `answer` passes to the model, without generating."""
        prompts = []

        def record(input_ids: torch.Tensor, **_: object) -> torch.Tensor:
            prompts.append(input_ids[0].tolist())
            return input_ids

        self.model.generate = record
        self.answer(text)
        del self.model.generate
        return prompts[0]

    def explain(self, text: str, written: str) -> str:
        """Describe where a completion leaves this model's greedy path, with the margin between the two logits."""
        prompt = torch.tensor([self.encode_prompt(text)])
        output = self.model.generate(
            prompt, attention_mask=torch.ones_like(prompt), output_logits=True, return_dict_in_generate=True
        )
        ids, decode = output.sequences[0, prompt.shape[1] :].tolist(), self.tokenizer.decode
        written = written.strip() + self.tokenizer.eos_token
        for step, (logits,) in enumerate(output.logits):
            ranked = logits.topk(100).indices.tolist()
            texts = ((token, decode([*ids[:step], token]).lstrip().rstrip("\ufffd")) for token in ranked)
            token = next((token for token, start in texts if written.startswith(start)), None)
            if token is None:
                return f"token {step} is not among the 100 most probable"
            if token != ids[step]:
                margin = logits[ids[step]] - logits[token]
                return f"token {step} is {decode([token])!r} for {decode([ids[step]])!r}, logit margin {margin:.4f}"
        return ""


def complete_logged(run: Path, texts: list[str]) -> list[str]:
    result = read_result(run)
    mlflow.set_tracking_uri(result["mlflow_uri"])
    outputs = mlflow.get_run(result["mlflow_run"]).outputs.model_outputs
    model = next(one for one in outputs if "-agent-0-" in mlflow.get_logged_model(one.model_id).name)
    return list(
        mlflow.pyfunc.load_model(f"models:/{model.model_id}").predict(texts, params={"constrain": False})
    )


@contextmanager
def serve_ollama(program: str, modelfile: Path, home: Path) -> Iterator[Callable[..., dict[str, Any]]]:
    """Import a Modelfile as `trial` into a new Ollama server, and yield a function that posts to `/api/generate`."""
    if create_namespace() is None:
        raise RuntimeError("cannot create a network namespace for Ollama; run as root on Linux")
    address = OLLAMA_ADDRESS
    environment = {"PATH": os.defpath, "OLLAMA_HOST": address, "OLLAMA_NO_CLOUD": "1", "HOME": str(home)}
    with (
        loopback_only(),
        (home / "ollama.log").open("w") as log,
        subprocess.Popen([program, "serve"], env=environment, stderr=log, stdout=log) as server,
        httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=600) as client,
    ):

        def call(*words: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run([program, *words], env=environment, capture_output=True, text=True)

        def generate(prompt: str, **fields: object) -> dict[str, Any]:
            request = {"model": "trial", "prompt": prompt, "stream": False, "options": {"num_thread": 1}}
            return dict(client.post("/api/generate", json=request | fields).raise_for_status().json())

        try:
            while call("list").returncode:
                if server.poll() is not None:
                    raise RuntimeError("ollama serve has exited")
                time.sleep(0.5)
            if (created := call("create", "trial", "-f", str(modelfile))).returncode:
                raise RuntimeError(created.stderr.splitlines()[-1])
            yield generate
        finally:
            server.terminate()


def run_command(options: argparse.Namespace, *words: object) -> None:
    if symphony([*map(str, words), "--run", str(options.run)]):
        sys.exit(1)


def evaluate(options: argparse.Namespace, scratch: Path) -> list[tuple[Any, str]]:
    """Copy the first rows to `rows.jsonl`, and return each one's input with its completion by `symphony eval`."""
    rows = read_rows(options.file)[: options.rows]
    trained = load_recipe(str(options.run / "recipe.json")).tasks.rows[0]
    columns = parse_template(trained.template).fields if trained.template else [trained.prompt or "prompt"]
    if not options.column and (len(columns) > 1 or columns[0] not in rows[0]):
        sys.exit(f"{options.file}: name the column that holds the whole input with --column")
    run_command(options, "eval", write_rows(scratch / "rows.jsonl", rows), "--json", scratch / "eval.json")
    tasks = json.loads((scratch / "eval.json").read_text())["tasks"]
    inputs = (row[options.column or columns[0]] for row in rows)
    return [
        (text.strip() if isinstance(text, str) else text, task["completion"])
        for text, task in zip(inputs, tasks, strict=True)
    ]


def compare(name: str, card: Card, expected: list[tuple[Any, str]], written: list[str]) -> None:
    differences = [
        f"row {number}: {card.explain(text, theirs) or card.explain(text, ours)}"
        for number, ((text, ours), theirs) in enumerate(zip(expected, written, strict=True), 1)
        if ours.strip() != theirs.strip()
    ]
    count = len(expected)
    print(f"{name}: {count - len(differences)} of {count} agree", *differences, sep="\n  ", flush=True)


def measure_agreement(options: argparse.Namespace, scratch: Path) -> None:
    expected = evaluate(options, scratch)
    run_command(options, "predict", scratch / "rows.jsonl", "--to", scratch / "out.jsonl")
    run_command(options, "export", "--merge", "--to", scratch / "merged")
    card, texts = Card(scratch / "merged"), [text for text, _ in expected]
    tasks = json.loads((scratch / "eval.json").read_text())["tasks"]
    answers = [(text, task["prediction"] or "") for text, task in zip(texts, tasks, strict=True)]
    compare("predict", card, answers, [row["prediction"] or "" for row in read_rows(scratch / "out.jsonl")])
    compare("merged", card, expected, list(map(card.answer, texts)))
    if options.mlflow:
        compare("mlflow", card, expected, complete_logged(options.run, texts))


def measure_ollama(options: argparse.Namespace, scratch: Path) -> None:
    expected, folder = evaluate(options, scratch), scratch / "merged"
    run_command(options, "export", "--ollama", "--to", folder)
    card = Card(folder)
    expected = [pair for pair in expected if len(card.encode(pair[1])) >= MIN_TOKENS][:OLLAMA_ROWS]
    if options.converter:
        command = [sys.executable, options.converter, folder, "--outfile", folder / GGUF, "--outtype", "f16"]
        subprocess.run(command, check=True)
    direct = (folder / GGUF_MODELFILE).read_text().replace(f"FROM ./{GGUF}", "FROM .", 1)
    (folder / MODELFILE).write_text(direct)  # an export avoids this route where it is unfaithful
    for name in [GGUF_MODELFILE, MODELFILE] if options.converter else [MODELFILE]:
        with serve_ollama(options.ollama, folder / name, scratch) as generate:
            replies = [generate(text) for text, _ in expected]
        compare(name, card, expected, [reply["response"] for reply in replies])
        split = [
            number
            for number, ((text, _), reply) in enumerate(zip(expected, replies, strict=True), 1)
            if reply["prompt_eval_count"] != len(card.encode_prompt(text))
        ]
        print(f"  rows whose prompts have another number of tokens: {split}")


def measure_memory(options: argparse.Namespace, scratch: Path) -> None:
    for copies in (1, 10):
        rows = read_rows(options.file) * copies
        words = [
            "predict",
            write_rows(scratch / "rows.jsonl", rows),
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
    measurements = {"agreement": measure_agreement, "ollama": measure_ollama, "memory": measure_memory}
    parser.add_argument("measurement", choices=measurements)
    parser.add_argument("run", type=Path)
    parser.add_argument("file", type=Path)
    parser.add_argument("--column", default="")
    parser.add_argument("--rows", type=int, default=ROWS)
    parser.add_argument("--mlflow", action="store_true")
    parser.add_argument("--converter", default="")
    parser.add_argument("--ollama", default="ollama")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        measurements[options.measurement](options, Path(scratch))


if __name__ == "__main__":
    main()
