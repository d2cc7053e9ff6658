"""Compare GRPO on six seed prompts with and without written prompts, under a reward that depends on the prompt.

    python -m scripts.measure.seed_prompts FOLDER [ARM...] [--seed N]

The prompts are model-written. Without an arm, the finished runs in FOLDER are compared.
"""

import argparse
import json
import re
from collections import defaultdict
from pathlib import Path

import symphony_fl as sf
from scripts.measure.paired import print_table, read_scores

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
SETTINGS = (
    "limits.threads=1 limits.at_once=1 tracking.plots=false tracking.agents=false tasks.validation=0 "
    "curriculum=uniform reward=local learner.max_new_tokens=20 learner.prompts=4 learner.steps=2 "
    "learner.kl=0 learner.truncation_penalty=0 learner.scale_rewards=none learner.temperature=1"
)
ARMS = {"prompts": "selfplay=prompts", "seeds": "selfplay=none"}
SEEDS = "river bread winter doctor guitar window".split()
TESTS = """
airport anchor apple autumn bakery balloon basket battery bicycle blanket bottle bridge butter camera candle carpet
castle cheese chimney circus cloud coffee compass cotton desert diamond dragon engine envelope factory farmer
feather forest garden glove hammer harbor helmet honey island jacket jungle kitchen ladder lantern lemon library
magnet market mirror mountain museum needle ocean orange painter pencil pepper piano pillow planet pocket rabbit
rainbow rocket sailor school shadow soldier spider station sugar teacher thunder ticket tiger tunnel umbrella
village violin
""".split()


def reward_question(prompts: list, completions: list, **columns: object) -> list[float]:
    """Pay half for a single question of 4 to 12 words, and half for holding the prompt's last word."""
    rewards = []
    for prompt, completion in zip(prompts, completions, strict=True):
        topic = (re.findall(r"[a-z]+", prompt.lower()) or [""])[-1]
        is_question = re.fullmatch(r"[A-Z][^.?!\s]*( [^.?!\s]+){3,11}\?", completion.strip())
        rewards.append(0.5 * bool(is_question) + 0.5 * (bool(topic) and topic in completion.lower()))
    return rewards


def main() -> None:
    """Run the named arms, and print the share of test prompts with the full reward."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("arms", nargs="*", metavar="ARM", help=", ".join(ARMS))
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    files = options.folder / "seeds.jsonl", options.folder / "test.jsonl"
    for file, words in zip(files, (SEEDS, TESTS), strict=True):
        file.write_text("".join(json.dumps({"prompt": f"Ask me about the {word}."}) + "\n" for word in words))
    for arm in options.arms:
        sf.train(
            files[0],
            MODEL,
            [*SETTINGS.split(), ARMS[arm]],
            test=files[1],
            agents=2,
            partition="none",
            reward=reward_question,
            rounds=8,
            seed=options.seed,
            in_process=True,
            folder=options.folder / arm / str(options.seed),
        )
    arms = defaultdict(dict)
    for result in sorted(options.folder.glob("*/*/result.json")):
        arms[result.parents[1].name][int(result.parent.name)] = read_scores(result.parent)
    print_table(arms, "prompts")


if __name__ == "__main__":
    main()
