"""A kind of source for word lists (.dic, one word per line): the model learns to correct their misspellings."""

import random
from pathlib import Path
from typing import Any, Literal

import symphony_fl as sf


def misspell(word: str, rng: random.Random) -> str:
    """Drop or double one letter."""
    index = rng.randrange(len(word))
    return word[:index] + rng.choice(["", 2 * word[index]]) + word[index + 1 :]


class Spelling(sf.PromptAnswer):
    """The reader, and a judge that gives half marks for the wrong case."""

    @staticmethod
    def read_file(path: str) -> list[dict[str, str]]:
        words = Path(path).read_text(encoding="utf-8-sig").split()
        return [{"text": misspell(word, random.Random(word)), "answer": word} for word in words]

    def verify(self, task: sf.Task, completion: str) -> float:
        return ((completion.strip() == task.answer) + (completion.strip().lower() == task.answer.lower())) / 2


class TyposOptions(sf.ComponentOptions):
    """New misspellings in every round."""

    name: Literal["typos"] = "typos"


class TypoProposer:
    """Misspells the agent's words. It is not trained, so it returns no rollouts."""

    def __init__(self, context: sf.ProposerContext) -> None:
        self.skill, self.seed, self.count = context.skills[0], context.seed, context.prompts + context.targets

    def propose(self, gradient: Any, round: int, meter: Any) -> tuple[list[sf.Task], list[Any]]:
        skill, rng = self.skill, random.Random(self.seed + round)
        words = [skill.get_task(row).answer for row in rng.choices(skill.own_rows, k=self.count)]
        tasks = [sf.Task(skill.name, skill.request(misspell(word, rng)).prompt, word) for word in words]
        return [task for task in tasks if not skill.is_held_out(task.prompt)], []


class WordLists(sf.Source):
    """The kind, with its detection and defaults."""

    name, skill, proposers, build_proposer = "word_lists", Spelling, (TyposOptions,), TypoProposer

    def detect(self, paths: Any, options: dict[str, Any]) -> bool:
        return all(path.endswith(".dic") for path in paths)

    def infer_tasks(self, plan: sf.PlanContext) -> dict[str, Any]:
        return {"rows": [{"metric": "exact", "max_new_tokens": 16, "template": "Spell: {text}"} | plan.given]}


sf.register("sources", WordLists())
