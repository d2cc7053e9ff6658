"""Whole private runs on files that differ in one unit.

Both charged mechanisms are recorded, and then give the same result for both files, as their noise could. All other
outputs must then be equal.
"""

import json
import random
import re
import shutil
import zlib
from collections import Counter, defaultdict

import pytest
import torch
from clinic import MARK, PUBLIC, RARE, invent_visits, save_rows
from empty_store import empty_store
from in_this_process import play
from loopback import real_agents

import symphony_fl as sf
from clients.protocol.content import to_bytes
from clients.protocol.messages import unpack_details
from symphony_fl.cli.main import main
from symphony_fl.learning.privacy import counts, learner, mechanism
from symphony_fl.training import survey

# Times, memory, random identifiers, and the sizes of messages that hold them.
VOLATILE = re.compile(r"seconds|peak_bytes|bytes/flower|^mlflow_(run|link)$|^symphony_key$|^system/")
DID = re.compile(rb"did:key:\w+")


def drop_volatile(value):
    if isinstance(value, dict):
        return {key: drop_volatile(item) for key, item in value.items() if not VOLATILE.search(key)}
    return list(map(drop_volatile, value)) if isinstance(value, list) else value


class Mechanisms:
    """Fixed sampling and noise. `sums` and `histograms` record the exact inputs, and `costs` the plan's charges."""

    def __init__(self, monkeypatch):
        self.sums = defaultdict(list)
        self.histograms = []
        self.costs = []
        monkeypatch.setattr(mechanism, "compute_noisy_sum", self.release_sum)
        monkeypatch.setattr(learner.secrets, "randbits", lambda bits: 1)
        monkeypatch.setattr(survey, "release_count", self.release_count)
        monkeypatch.setattr(survey, "release_frequent", self.release_frequent)
        monkeypatch.setattr(counts, "release_count", lambda count, epsilon: 200 if count > 1 else count)

    def release_sum(self, sum_clipped, units, rate, deviation, rng):
        owner = sum_clipped.__self__
        texts = [owner.skill.get_task(rows[0]).prompt for rows in owner.units]
        total = sum_clipped(
            [n for n, text in enumerate(texts) if "odd" in text or zlib.crc32(text.encode()) % 2]
        )
        self.sums[owner.skill.agent].append(torch.cat([part.flatten() for part in total]) / owner.clip)
        generator = torch.Generator().manual_seed(owner.skill.agent)
        return [torch.randn(part.shape, generator=generator) for part in total]

    def release_count(self, count, epsilon):
        self.histograms.append(Counter(units=count))
        self.costs.append((epsilon, 0))
        return 200

    def release_frequent(self, keys, cost):
        self.histograms.append(Counter(keys))
        self.costs.append(cost)
        return counts.release_frequent(self.histograms[-1].elements(), cost)


def read_tracked(uri):
    from mlflow import MlflowClient

    client = MlflowClient(uri)
    tracked = {}
    for run in client.search_runs([one.experiment_id for one in client.search_experiments()]):
        tags = {key: value for key, value in run.data.tags.items() if not key.startswith(("mlflow.", "git"))}
        datasets = [(one.dataset.name, one.dataset.digest) for one in run.inputs.dataset_inputs]
        for name, value in (run.data.params | tags | run.data.metrics | {"datasets": datasets}).items():
            if not VOLATILE.search(name):
                tracked[f"{run.info.run_name} {name}"] = value
    return json.loads(DID.sub(b"", json.dumps(tracked).encode()))


def observe_run(folder, command, capsys):
    """Train and export, and return everything that was sent, tracked or exported."""
    folder.mkdir()
    run = folder / "run"
    uri = empty_store(folder)
    assert main([*command, f"tracking.uri={uri}", "--dry-run", "--run-dir", str(run)]) == 0, (
        capsys.readouterr().err
    )
    answer = real_agents(run)
    replies = defaultdict(list)
    published = []

    def relay(agent, message):
        reply = answer(agent, message)
        published.append(to_bytes(reply.content))
        if message.metadata.message_type.endswith(("train", "evaluate")):
            replies[str(agent)].append(unpack_details(reply.content))
        return reply

    result = play(sf.load_recipe(str(run / "recipe.yaml")), run, relay)
    assert result["status"] == "completed" and not result["refused"]
    assert main(["export", "--run", str(run), "--to", str(folder / "export")]) == 0
    published += [file.read_bytes() for file in folder.rglob("*") if file.is_file()]
    assert not any(secret.encode() in data for data in published for secret in (MARK, RARE))
    files = [*run.glob("recipe.*"), *run.glob("completions.json"), *(folder / "export").glob("*.*")]
    outputs = {file.name: DID.sub(b"", file.read_bytes()) for file in files}
    outputs |= {
        "result": drop_volatile(result),
        "replies": drop_volatile(replies),
        "mlflow": read_tracked(uri),
    }
    return outputs


@pytest.mark.integration
@pytest.mark.parametrize(
    ("seed", "options"),
    [
        (0, "--test PUBLIC"),
        (1, "--privacy-unit patient"),
        (2, "--test PUBLIC --privacy-unit patient --partition dirichlet --audit privacy.canaries=4"),
        (3, "--partition column:label strategy=fedavg learner.supervised=0 learner.kl=0.1"),
    ],
)
def test_one_unit_changes_only_the_charged_results(seed, options, chat_model, tmp_path, monkeypatch, capsys):
    rng = random.Random(seed)
    visits = rng.randint(2, 6) if "patient" in options else 1
    rows = invent_visits(rng.randint(30, 40), visits, seed)
    odd = {"patient": "odd", "text": f"odd {MARK}" * 9, "label": RARE, "options": ["a", "b"], "system": MARK}
    neighbour = [odd, *rows]
    for _ in range(visits - 1):
        neighbour.insert(rng.randrange(len(rows)), odd)
    words = options.replace("PUBLIC", save_rows(tmp_path / "public.csv", PUBLIC)).split()
    words += "agents=3 rounds=2 privacy.whiten=0 privacy.warm_start=0 privacy.clip=0.001 tracking.plots=false".split()
    outputs = []
    recorded = []
    for version in (rows, neighbour):
        file = save_rows(tmp_path / "visits.jsonl", version)
        recorded.append(Mechanisms(monkeypatch))
        command = ["train", file, "--model", chat_model, "--epsilon", "8", *words]
        outputs.append(observe_run(tmp_path / "out", command, capsys))
        forget_run(tmp_path / "out")

    for name in sorted(outputs[0] | outputs[1]):
        assert outputs[0][name] == outputs[1][name], name
    first, second = recorded
    moves = [sum((first.sums[n][step] - second.sums[n][step]).norm() for n in range(3)) for step in range(2)]
    assert float(max(moves)) == pytest.approx(1, abs=0.005)
    for before, after in zip(first.histograms, second.histograms, strict=True):
        assert before <= after and after.total() == before.total() + 1
    charged = json.loads(outputs[0]["recipe.json"])["privacy"]["plan_epsilon"]
    assert sum(epsilon for epsilon, _ in first.costs) == pytest.approx(charged)
    assert sum(delta for _, delta in first.costs) <= 1e-7


def forget_run(folder):
    """Remove a run and its store, so that the next can have the same paths."""
    from mlflow.store.tracking.sqlalchemy_store import SqlAlchemyStore

    for engine in SqlAlchemyStore._engine_map.values():
        engine.dispose()
    shutil.rmtree(folder)
