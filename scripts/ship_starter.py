"""Trains Granite's starter on the whole corpus, and writes it into the package.

    python scripts/ship_starter.py

It takes about an hour on two cores. Another processor rounds differently, and stored runs need the released file, so
commit the result only before its first release. Then fit the decision again: `python -m scripts.measure.dialogues`.
"""

from symphony_fl.learning.model.adapters import get_policy
from symphony_fl.sources.tools.starter.adapter import RATE, STEPS, pack_starter
from symphony_fl.sources.tools.starter.location import find_data
from symphony_fl.sources.tools.starter.teacher import STEPS_PER_TOOLSET, Teacher

MODEL = "ibm-granite/granite-4.0-350m"
REVISION = "bd8a1497065c0d6ba1ef19af6b0d2b14bacf71c2"
LAYERS = 18  # with the rank and alpha, the defaults of `symphony train --tools`


def main() -> None:
    """Replace the shipped file."""
    policy = get_policy(
        MODEL, "none", "float32", "cpu", "lora", 8, 16.0, "all-linear", revision=REVISION, layers=LAYERS
    )
    steps = STEPS * STEPS_PER_TOOLSET
    Teacher(steps, RATE).teach(policy, print)
    file = find_data("shipped") / f"{MODEL.partition('/')[2]}.json"
    file.write_text(pack_starter(policy, MODEL, steps, LAYERS), encoding="ascii")
    print(file)


if __name__ == "__main__":
    main()
