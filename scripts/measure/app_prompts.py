"""Score untrained Granite on the scorecard's job `apps` with several system messages.

    python -m scripts.measure.app_prompts DATA FOLDER [MESSAGE...] [--every N]

MESSAGE is a name in `MESSAGES`; by default all are scored. Scores are means over tools, as in the scorecard.
"""

from __future__ import annotations

import argparse
import json
from collections import defaultdict
from pathlib import Path
from statistics import fmean
from typing import Any

from clients.agents.greedy_answers import answer_tasks
from scripts.scorecard.runs import prepare_job
from scripts.scorecard.tool_jobs import APPS_PROMPT
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.resources import Resources
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

STEPS = (
    "You do not know any id. Every request takes two calls, one after the other.\n"
    "Music: call find_artist, then play.\n"
    "Weather: call find_place, then get_forecast.\n"
    "Rating a book: call find_book, then rate.\n"
    "Films: call find_film, then list_times if seats are left, or join_waitlist if it is sold out.\n"
    "Always start with the find tool, and pass it the name from the request."
)
EXAMPLES = (
    ("play something by Nina Simone", "find_artist", {"name": "Nina Simone"}, "id 417", "play", {}),
    ("will it rain in Oslo", "find_place", {"name": "Oslo"}, "id 902", "get_forecast", {}),
    ("give Emma four stars", "find_book", {"title": "Emma"}, "id 268", "rate", {"stars": 4}),
    ("when is Vertigo showing", "find_film", {"title": "Vertigo"}, "id 551, seats left", "list_times", {}),
    ("show times for Heat", "find_film", {"title": "Heat"}, "id 730, sold out", "join_waitlist", {}),
)


def write_examples() -> str:
    """Return an episode for each action, with calls in Granite's format."""
    episodes = []
    for request, search, name, result, action, others in EXAMPLES:
        record = int(result.removeprefix("id ").partition(",")[0])
        first = _write_call(search, name)
        second = _write_call(action, {"id": record} | others)
        episodes.append(f"User: {request}\nAssistant: {first}\nResult: {result}\nAssistant: {second}")
    return "\n\n".join(episodes)


def _write_call(name: str, arguments: dict[str, Any]) -> str:
    return f"<tool_call>\n{json.dumps({'name': name, 'arguments': arguments})}\n</tool_call>"


MESSAGES = {
    "rule": APPS_PROMPT,
    "steps": STEPS,
    "examples": f"{STEPS}\n\nExamples:\n\n{write_examples()}",
}


def score_message(arguments: dict[str, Any], message: str, every: int) -> dict[str, float]:
    """Return the success by tool on every n-th test request."""
    rows = {"tools": [str(arguments["tools"])], "test": str(arguments["test"])}
    request = TrainRequest(
        [], arguments["model"], rows=rows, overrides=[f"tasks.system={json.dumps(message)}"]
    )
    recipe = plan_training(request, lambda line: None)
    policy = recipe_policy(recipe, resources=Resources(at_once=1))
    policy.set(policy.initial(0))
    tasks = held_out_tasks(recipe)[::every]
    answers = answer_tasks(policy, recipe, tasks, recipe.learner.max_new_tokens)
    for task, answer in answers.list_rows():
        print(f"{answer.score:.0f} {task.prompt[-80:]!r}: {answer.text!r}")
    outcomes = defaultdict(list)
    for task, score in zip(tasks, answers.scores, strict=True):
        outcomes[find_calls(task.answer)[-1]["name"]].append(score >= SOLVED)
    return {tool: fmean(values) for tool, values in outcomes.items()}


def main() -> None:
    """Score the messages named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, metavar="DATA")
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument("messages", nargs="*", metavar="MESSAGE", help=", ".join(MESSAGES))
    parser.add_argument("--every", type=int, default=1, metavar="N", help="answer only every n-th request")
    options = parser.parse_args()
    if unknown := set(options.messages) - MESSAGES.keys():
        parser.error(f"no message {min(unknown)!r}; the messages are {', '.join(MESSAGES)}")
    arguments = prepare_job("apps", options.data.resolve(), options.folder.resolve())
    for name in options.messages or MESSAGES:
        scores = score_message(arguments, MESSAGES[name], options.every)
        by_tool = ", ".join(f"{tool} {score:.2f}" for tool, score in scores.items())
        print(f"{name}: {fmean(scores.values()):.3f} ({by_tool})", flush=True)


if __name__ == "__main__":
    main()
