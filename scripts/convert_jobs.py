"""Write the data of the jobs in docs/train.md to the working directory.

    python scripts/convert_jobs.py slurp FOLDER        devel.jsonl and test.jsonl of SLURP (Bastianelli et al. 2020)
    python scripts/convert_jobs.py openings FOLDER     train.csv and test.csv of banking77 (Casanueva et al. 2020)
    python scripts/convert_jobs.py reading FOLDER      xquad.en.json of XQuAD (Artetxe, Ruder and Yogatama 2020)

XQuAD is licensed under CC BY-SA 4.0, and the others under CC BY 4.0. `slurp` writes sentences with their intent and
slots as JSON. `openings` writes requests to continue the first five words of customers' statements, without answers.
`reading` writes questions about a sentence, for the reward `state_fact`; the last twelve articles are the test. Test
rows are a seeded sample, and share no prompt with the training rows.
"""

from __future__ import annotations

import argparse
import csv
import json
import random
import re
from pathlib import Path
from typing import Any

Rows = dict[str, dict[str, str]]  # by prompt
TEST_ROWS = {"slurp": 300, "openings": 200, "reading": 200}


def read_slurp(file: Path) -> Rows:
    """Read sentences with their annotation. The values of a repeated slot are joined."""
    rows = {}
    for row in map(json.loads, file.read_text(encoding="utf-8").splitlines()):
        slots: dict[str, str] = {}
        for name, value in re.findall(r"\[(\w+) : ([^\]]+)\]", row["sentence_annotation"]):
            slots[name] = f"{slots[name]}, {value}" if name in slots else value
        answer = {"intent": f"{row['scenario']}_{row['action']}", "slots": slots}
        rows[row["sentence"]] = {"prompt": row["sentence"], "answer": json.dumps(answer)}
    return rows


def read_openings(file: Path) -> Rows:
    """Read the unfinished openings of statements in the first person."""
    with file.open(encoding="utf-8", newline="") as table:
        texts = [" ".join(row["text"].split()) for row in csv.DictReader(table)]
    matches = [re.match(r"((?:I|I'm|I've|My)(?: [\w']+){4}) \w", text) for text in texts]
    return {match[1]: {"prompt": f"Continue this sentence: {match[1]}"} for match in matches if match}


def list_questions(articles: list[Any]) -> list[dict[str, str]]:
    """List the questions of articles in SQuAD's format, each with its answer and the answer's sentence."""
    rows = []
    for article in articles:
        for paragraph in article["paragraphs"]:
            text = paragraph["context"]
            cuts = [
                0,
                *(match.end() for match in re.finditer(r"(?<=[a-z0-9)\"]{2}[.!?])\s+(?=[A-Z])", text)),
                len(text),
            ]
            for item in paragraph["qas"]:
                answer, start = item["answers"][0]["text"], item["answers"][0]["answer_start"]
                first = max(cut for cut in cuts if cut <= start)
                last = min(cut for cut in cuts if cut >= start + len(answer))
                rows.append(
                    {"context": text[first:last].strip(), "question": item["question"], "answer": answer}
                )
    return rows


def read_questions(articles: list[Any]) -> Rows:
    """Read questions, each with the sentence that holds the fact that it asks for."""
    facts = {"{context}\n\n{question}".format(**row): row["answer"] for row in list_questions(articles)}
    return {prompt: {"prompt": prompt, "fact": fact} for prompt, fact in facts.items()}


def state_fact(completions: list[str], fact: list[str], **kwargs: Any) -> list[float]:
    """Reward replies that state the fact, and less so if they take more than twelve further words."""
    rewards = []
    for text, wanted in zip(completions, fact, strict=True):
        words, needed = (re.findall(r"\w+", one.lower()) for one in (text, wanted))
        recall = sum(word in words for word in needed) / len(needed)
        rewards.append(recall * min(1.0, (len(needed) + 12) / max(1, len(words))))
    return rewards


def main() -> None:
    """Convert the dataset named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("job", choices=list(TEST_ROWS))
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    options = parser.parse_args()
    if options.job == "slurp":
        train, test = (read_slurp(options.folder / name) for name in ("devel.jsonl", "test.jsonl"))
    elif options.job == "reading":
        articles = json.loads((options.folder / "xquad.en.json").read_bytes())["data"]
        train, test = read_questions(articles[:-12]), read_questions(articles[-12:])
    else:
        train, test = (read_openings(options.folder / name) for name in ("train.csv", "test.csv"))
    unseen = [row for prompt, row in test.items() if prompt not in train]
    sample = random.Random(0).sample(unseen, TEST_ROWS[options.job])
    for name, rows in ((options.job, train.values()), (f"{options.job}_test", sample)):
        Path(f"{name}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8")


if __name__ == "__main__":
    main()
