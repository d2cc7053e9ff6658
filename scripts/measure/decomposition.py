"""Compare decomposition with answering whole, on HotpotQA (Yang et al., 2018) in BREAK (Wolfson et al., 2020).

    python -m scripts.measure.decomposition DATA [--model NAME] [--questions 50] [--json FILE]

DATA holds break/QDMR-high-level/dev.csv and hotpotqa/hotpot_dev_v1_simplified.json. One model plans, and answers every
step greedily with the few-shot prompt of the skill `nq`, without passages. A clarifying question is counted and gets an
empty reply.
"""

import argparse
import asyncio
import csv
import json
import random
import time
from copy import deepcopy
from pathlib import Path

import numpy as np
import torch
from scipy.stats import bootstrap

from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.metrics import exact_match, f1
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.payload import Question
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import MAX_SECONDS, Request

MAX_NEW_TOKENS = 16


class OneAgent:
    """A network of one base model, which caches the few-shot examples."""

    def __init__(self, name: str) -> None:
        self.base = load_base(name, device="auto")
        self.tokenizer = self.base.transformers_tokenizer()
        prefix = self.encode("").input_ids[:, :-8]  # without the tokens around the question
        with torch.inference_mode():
            self.cache = self.base.model(input_ids=prefix, use_cache=True).past_key_values
        self.line_ends = [index for token, index in self.tokenizer.get_vocab().items() if "Ċ" in token]

    def encode(self, question: str):
        prompt = requested_task(get_skill("nq"), question).prompt
        return self.tokenizer(prompt, return_tensors="pt").to(self.base.device)

    async def ask(self, question: Question, *_: object) -> list[Answer]:
        inputs = self.encode(question.question)
        with torch.inference_mode():
            ids = self.base.model.generate(
                **inputs,
                past_key_values=deepcopy(self.cache),
                do_sample=False,
                max_new_tokens=MAX_NEW_TOKENS,
                eos_token_id=[*self.base.end_ids, *self.line_ends],
            )
        text = self.tokenizer.decode(ids[0, inputs.input_ids.shape[1] :], skip_special_tokens=True)
        return [Answer(text.strip(), "agent", 1.0)]


def load_questions(data: Path, count: int) -> list[tuple[str, str]]:
    rows = json.loads((data / "hotpotqa/hotpot_dev_v1_simplified.json").read_bytes())
    answers = {row["question"].strip(): row["answer"] for row in rows}
    with (data / "break/QDMR-high-level/dev.csv").open(newline="", encoding="utf-8") as file:
        texts = [text for row in csv.DictReader(file) if (text := row["question_text"].strip()) in answers]
    random.Random(0).shuffle(texts)
    return [(text, answers[text]) for text in texts[:count]]


def answer_question(orchestrator: Orchestrator, text: str, gold: str) -> dict:
    start, request = time.process_time(), Request(text, seconds=MAX_SECONDS)
    graph = orchestrator.understand(request)
    if asked := isinstance(graph, ClarifyingQuestion):
        graph = orchestrator.understand(request, [""])
    response = asyncio.run(orchestrator.answer(request, graph))
    return {
        "steps": [(step.question, step.elected.text) for step in response.outcomes],
        "gold": gold,
        "exact match": exact_match(response.text, [gold]),
        "F1": f1(response.text, [gold]),
        "asked": asked,
        "decomposed": len(graph.steps) > 1,
        "CPU seconds": time.process_time() - start,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path)
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-360M-Instruct")
    parser.add_argument("--questions", type=int, default=50)
    parser.add_argument("--json", type=Path, help="write every step and answer")
    options = parser.parse_args()
    agent, questions, results = OneAgent(options.model), load_questions(options.data, options.questions), {}
    for arm, planner in (("whole", ""), ("planner", options.model)):
        orchestrator = Orchestrator(interpreter_of(["nq"], "phrases", planner), agent)
        rows = results[arm] = [answer_question(orchestrator, *question) for question in questions]
        metrics = ("exact match", "F1", "asked", "decomposed", "CPU seconds")
        print(
            arm, {name: round(float(np.mean([row[name] for row in rows])), 3) for name in metrics}, flush=True
        )
    if options.json:
        options.json.write_text(json.dumps(results, indent=1))
    gains = np.subtract(*([row["F1"] for row in results[arm]] for arm in ("planner", "whole")))
    low, high = bootstrap((gains,), np.mean, method="percentile", random_state=0).confidence_interval
    print(f"F1 difference {gains.mean():+.3f}, 95 % bootstrap interval [{low:+.3f}, {high:+.3f}]")


if __name__ == "__main__":
    main()
