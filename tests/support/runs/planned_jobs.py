"""One small job of every kind for `train`, planned as for a 135M model on one core.

python planned_jobs.py    writes `SNAPSHOT` again, after a deliberate change of the defaults
"""

import json
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from chat_models import save_chat_model
from clinic import PUBLIC, invent_visits, save_rows
from episodes import write_vault

from symphony_fl.config.option import ComponentOptions, Options
from symphony_fl.examples import DATA
from symphony_fl.training.plan import TrainRequest, plan_training

SNAPSHOT = Path(__file__).parents[2] / "training" / "plans.json"
MACHINE = ["limits.at_once=1", "limits.threads=1", "model.device=cpu"]
CASES = [
    *"labels many_labels votes json text reward sql documents tools private".split(),
    "labels agents=12",
    "labels agents=12 ledger=true",
    "labels agents=1 learner.supervised=0",
    "labels learner=trl strategy=fedavg",
    "labels --network exchange.rule.eta=1",
    "text rounds=3 selfplay=cells",
    "reward --large tasks.thinking=true",
    "reward curriculum=learnability",
    "sql --large tasks.patience=2",
    "documents selfplay=grounded",
    "private learner.supervised=0",
]
ANSWERS = {
    "labels": lambda n: f"kind_{n % 3}",
    "many_labels": lambda n: f"kind_{n % 30}",
    "votes": lambda n: f"kind_{n % 3}" if n < 40 else "",
    "json": lambda n: json.dumps({"number": n}),
    "text": lambda n: f"This note is about the number {n}, and nothing else.",
}


def dump_changes(value):
    """Return the options that differ from their defaults as nested dicts, plus each component's name."""
    if isinstance(value, list):
        return list(map(dump_changes, value))
    if not isinstance(value, Options):
        return value
    changes = {"name": value.name} if isinstance(value, ComponentOptions) else {}
    for name, option in type(value).model_fields.items():
        if getattr(value, name) != option.get_default(call_default_factory=True):
            changes[name] = dump_changes(getattr(value, name))
    return changes


class Jobs:
    def __init__(self, folder):
        self.folder = folder
        self.model = save_chat_model(folder / "model", "smollm2")
        self.inputs = {}
        for name, answer in ANSWERS.items():
            rows = [{"text": f"note {n}", "answer": answer(n)} for n in range(150)]
            self.inputs[name] = save_rows(folder / f"{name}.csv", rows), {}
        (folder / "score.py").write_text(
            "def score(completions, **_):\n    return list(map(len, completions))\n"
        )
        prompts = save_rows(folder / "reward.csv", [{"prompt": f"Say {n}."} for n in range(150)])
        self.inputs["reward"] = prompts, {"rewards": [f"{folder}/score.py:score"]}
        self.inputs["sql"] = str(DATA / "shop.sqlite"), {}
        texts = [
            {"text": f"The Tower of Ulm{n} was built in {1500 + n} by Anna Berg near the river."}
            for n in range(40)
        ]
        self.inputs["documents"] = save_rows(folder / "documents.csv", texts), {"documents": True}
        tasks, env = write_vault(folder)
        self.inputs["tools"] = tasks, {"env": env}
        public = save_rows(folder / "public.csv", PUBLIC)
        self.inputs["private"] = save_rows(folder / "private.csv", invent_visits(400)), {"test": public}

    def plan(self, case, *further, report=lambda line: None, **arguments):
        name, *words = case.split()
        data, rows = self.inputs[name]
        own = {"sql": ["tasks.held_out=2"], "private": ["privacy.epsilon=8"]}.get(name, [])
        overrides = [*MACHINE, *own, *(word for word in words if "=" in word), *further]
        metadata = SimpleNamespace(config={}, parameters=4e9 if "--large" in words else 135e6)
        request = TrainRequest(
            [data], self.model, None, None, rows, overrides, "--network" in words, **arguments
        )
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("symphony_fl.training.scaling.read_model_metadata", lambda *_: metadata)
            patch.setattr("symphony_fl.training.scaling.read_weight_scale", lambda *_: 0.19)
            patch.setattr("symphony_fl.training.precision.has_fast_bfloat16", lambda: False)
            if name == "private":
                patch.setattr("symphony_fl.learning.privacy.counts.draw_noise", lambda epsilon: 0)
            return plan_training(request, report)

    def dump(self, recipe):
        text = json.dumps(dump_changes(recipe))
        return json.loads(text.replace(str(self.folder), "FOLDER").replace(str(DATA), "DATA"))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        jobs = Jobs(Path(temporary).resolve())
        plans = {case: jobs.dump(jobs.plan(case)) for case in CASES}
    SNAPSHOT.write_text(json.dumps(plans, indent=1) + "\n")
