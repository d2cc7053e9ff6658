"""Trains Granite's starter or its writer, and writes it into the package.

    python scripts/ship_starter.py starter|writer

The starter takes about an hour on two cores, and the writer half an hour on one. Another processor rounds differently,
and stored runs need the released starter, so commit that only before its first release. Then fit the decision again:
`python -m scripts.measure.dialogues`.
"""

import argparse

from symphony_fl.config.learning import RequestsOptions
from symphony_fl.learning.model.adapters import get_policy
from symphony_fl.sources.tools.starter.adapter import RATE, STEPS, pack_starter
from symphony_fl.sources.tools.starter.location import STARTER, WRITER, find_data
from symphony_fl.sources.tools.starter.teacher import STEPS_PER_TOOLSET, train_adapter

MODEL = "ibm-granite/granite-4.0-350m"
REVISION = "bd8a1497065c0d6ba1ef19af6b0d2b14bacf71c2"
LAYERS = 18  # with the rank and alpha, the defaults of `symphony train --tools`


def main() -> None:
    """Replace the shipped file."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("role", choices=(STARTER, WRITER))
    role = parser.parse_args().role
    policy = get_policy(
        MODEL, "none", "float32", "cpu", "lora", 8, 16.0, "all-linear", revision=REVISION, layers=LAYERS
    )
    steps = STEPS * STEPS_PER_TOOLSET if role == STARTER else RequestsOptions().bootstrap
    train_adapter(policy, role, steps, RATE, print)
    file = find_data("shipped") / f"{role}-{MODEL.partition('/')[2]}.json"
    file.write_text(pack_starter(policy, MODEL, steps, LAYERS), encoding="ascii")
    print(file)


if __name__ == "__main__":
    main()
