"""Compare compressed exchanges with FedAvg in bfloat16, on the files of scripts/convert_snips.py and on banking77.

    python -m scripts.measure.compression JOB FOLDER --train FILE --test FILE [ARM...] [--seeds N...]

An arm is a strategy with overrides, such as "fedavg adapter.rank=2 learner.learning_rate=4e-3". The tuning seed of
`symphony compare --rates` evaluates on validation rows, and any other seed on the test rows. Finished runs are reused.
The tables cover all runs of the job in FOLDER, and differences are relative to the first arm.
"""

import argparse
import json
from pathlib import Path

import symphony_fl as sf
from symphony_fl.experiment.frontier import figures, frontier_table
from symphony_fl.experiment.tuning import TUNING_SEED, build_tuning_recipe
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
COMMON = """rounds=10 selfplay=none reward=local tasks.validation=0 limits.threads=1 limits.at_once=1
    tracking.plots=false tracking.agents=false learner.weights=[] learner.backtrack=false"""
JOBS = {  # partition, row options and overrides
    "snips": ("dirichlet:0.1", {}, "learner.prompts=1 learner.samples=2"),
    "reward": ("iid", {}, "learner.supervised=0 learner.prompts=6 curriculum=uniform"),
    "banking77": (
        "dirichlet:0.1",
        {"template": "Name the intent: {text}", "answer": "category"},
        "learner.prompts=1 learner.samples=2 learner.supervised=12",
    ),
}
STRATEGIES = {
    "fedavg": "strategy=fedavg strategy.dtype=bfloat16",
    "epidemic": "",
    "tree": "exchange.rule=tree",
}


def build_recipe(arm: str, seed: int, options: argparse.Namespace) -> sf.Recipe:
    (partition, rows, settings), (strategy, *words) = JOBS[options.job], arm.split()
    overrides = [*f"{COMMON} {settings} {STRATEGIES[strategy]} seed={seed}".split(), *words]
    request = TrainRequest([options.train], MODEL, None, partition, rows | {"test": options.test}, overrides)
    recipe = plan_training(request, lambda line: None)
    return build_tuning_recipe(recipe) if seed == TUNING_SEED else recipe


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("job", choices=list(JOBS))
    parser.add_argument("folder", type=Path)
    parser.add_argument("arms", nargs="*", metavar="ARM")
    parser.add_argument("--train")
    parser.add_argument("--test")
    parser.add_argument("--seeds", type=int, nargs="+", default=[TUNING_SEED])
    options = parser.parse_intermixed_args()
    for seed in options.seeds:
        for arm in options.arms:
            folder = options.folder / options.job / arm / str(seed)
            if not (folder / "result.json").exists():
                sf.run(build_recipe(arm, seed, options), folder=folder, in_process=True)
    files = sorted((options.folder / options.job).glob("*/*/result.json"))
    runs = [json.loads(file.read_text()) | {"point": file.parents[1].name} for file in files]
    for run in (run for run in runs if run["seed"] == TUNING_SEED):
        scores = ", ".join(f"{name} {value:.3f}" for name, value in run.get("validation", {}).items())
        print(f"tuning: {run['point']}: {scores}; {run['rounds']} rounds, {run['seconds']:.0f} s")
    if tested := [run for run in runs if run["seed"] != TUNING_SEED and run["status"] == "completed"]:
        print(frontier_table(figures(tested, next(iter(options.arms), ""))))


if __name__ == "__main__":
    main()
