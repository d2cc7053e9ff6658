"""Compare the exchanges of a run on labels by accuracy against bytes, and log the picture to MLflow.

    python -m scripts.measure.exchanges FOLDER --train FILE --test FILE [--rounds 16] [--seed 1] [ARM...]

All arms take the same steps on the same rows, through Flower. Finished runs in FOLDER are reused.
"""

import argparse
from pathlib import Path

from symphony_fl.cli.data_comparison import run_comparison
from symphony_fl.launch.runtime import FLOWER
from symphony_fl.storage.folders import made
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
COMMON = "tasks.validation=0 tasks.evaluate_every=8 limits.minutes=0 limits.threads=1"
FEDAVG = "strategy=fedavg strategy.dtype=bfloat16"
ARMS = {
    "default": "",
    "dense-signs": "adapter.kind=lora",
    "random-mask": "adapter.kind=cores exchange.selection=random exchange.selection.density=0.05 exchange.codec=int8",
    "tree": "adapter.kind=cores exchange.rule=tree exchange.selection.density=0.33",
    "fedavg": FEDAVG,
    "fedavg-cores": f"{FEDAVG} adapter.kind=cores",
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("arms", nargs="*", choices=ARMS, metavar="ARM")
    parser.add_argument("--train", required=True)
    parser.add_argument("--test", required=True)
    parser.add_argument("--rounds", type=int, default=16)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_intermixed_args()
    recipes = []
    for arm in options.arms or ARMS:
        overrides = f"{COMMON} {ARMS[arm]} name={arm} rounds={options.rounds} seed={options.seed}".split()
        request = TrainRequest([options.train], MODEL, None, None, {"test": options.test}, overrides)
        recipes.append(plan_training(request, lambda line: None))
    run_comparison(recipes, recipes[0], made(options.folder.absolute()), FLOWER)


if __name__ == "__main__":
    main()
