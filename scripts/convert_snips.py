"""Write the SNIPS intents (Coucke et al. 2018, CC0) as snips.csv and snips_test.csv in the working directory.

FOLDER holds one subfolder per intent, as published in the sonos/nlu-benchmark repository.
"""

from __future__ import annotations

import argparse
import csv
import json
from collections.abc import Iterator, Sequence
from pathlib import Path


def read_utterances(files: Sequence[Path]) -> Iterator[tuple[str, str]]:
    """Yield (text, intent) of every utterance."""
    for file in files:
        for intent, utterances in json.loads(file.read_bytes()).items():
            for utterance in utterances:
                text = "".join(part["text"] for part in utterance["data"])
                # One file encodes an emoji as two surrogates.
                yield text.encode("utf-16", "surrogatepass").decode("utf-16").strip(), intent


def main() -> None:
    """Convert the folder named on the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    folder = parser.parse_args().folder
    for name, pattern in (("snips.csv", "*/train_*_full.json"), ("snips_test.csv", "*/validate_*.json")):
        files = sorted(folder.glob(pattern))
        if not files:
            parser.error(f"{folder}: no files match {pattern}")
        with open(name, "w", encoding="utf-8", newline="") as output:
            csv.writer(output).writerows([("text", "intent"), *read_utterances(files)])


if __name__ == "__main__":
    main()
