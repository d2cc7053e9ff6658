"""A set of requests goes through a real gateway to the agents of a finished run, one after the other.

    symphony run specialists --in-process          its last lines name the run's folder
    python -m scripts.measure.experts_asked FOLDER [--set FILE] [--json FILE]

Do the steps reach the agent that is best at them, how often are the answers right, and how long does a request take
beside the work of the models?
"""

from __future__ import annotations

import argparse
import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from math import prod
from pathlib import Path
from statistics import mean, median, quantiles
from time import perf_counter
from typing import Any

import httpx
from crowd import Gateway, members

from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.toy.requests.benchmark.rows import Row, read_rows

SET_6 = Path(__file__).parents[2] / "symphony_fl/toy/requests/benchmark/set_6.jsonl"
WORKED = re.compile(r"^symphony_model_seconds (\S+)$", re.MULTILINE)


class Asker:
    """One requester, as a program that speaks OpenAI's chat completions."""

    def __init__(self, http: httpx.Client) -> None:
        self._http = http

    def ask(self, text: str) -> tuple[dict[str, Any], float, float]:
        """Send a request and return its final state, its latency and the models' share of it, in seconds."""
        worked, began = self._worked(), perf_counter()
        asked = {"messages": [{"role": "user", "content": text}]}
        answer = self._http.post("/v1/chat/completions", json=asked).raise_for_status().json()
        took = perf_counter() - began
        place = answer["id"].removeprefix("chatcmpl-")
        ended = self._http.get(f"/v1/requests/{place}").raise_for_status().json()
        return ended, took, self._worked() - worked

    def _worked(self) -> float:
        found = WORKED.search(self._http.get("/metrics").raise_for_status().text)
        assert found is not None, "the gateway does not say how long models have worked"
        return float(found[1])


def best_agents(folder: Path) -> dict[str, str]:
    """Skill -> did:key of the agent with the best score on held-out tasks."""
    agents = FinishedRun(folder).agents
    skills = {skill for agent in agents for skill in agent.skills}
    return {skill: max(agents, key=lambda agent: agent.skills.get(skill, 0.0)).did for skill in skills}


def figures(
    asked: Sequence[tuple[Row, Mapping[str, Any], float, float]], experts: Mapping[str, str]
) -> dict[str, Any]:
    """Of requests with what became of them. A compound request is right where each of its steps is."""
    steps = [step for _, ended, _, _ in asked for step in ended["steps"] if step["elected"]]
    compound = [
        ended["steps"]
        for row, ended, _, _ in asked
        if row.kind == "compound" and ended["state"] == "completed"
    ]
    beside = [1000 * (took - worked) for _, _, took, worked in asked]
    return {
        "requests": len(asked),
        "states": dict(Counter(f"{row.kind}: {ended['state']}" for row, ended, _, _ in asked)),
        "steps answered": len(steps),
        "by the best agent": mean(_elected(step)["agent"] == experts[step["skill"]] for step in steps),
        "steps right": mean(_elected(step)["reward"] == 1 for step in steps),
        "compound requests answered": len(compound),
        "right": mean(all(_elected(step)["reward"] == 1 for step in one) for one in compound),
        "right if steps were independent": mean(prod(map(_promised, one)) for one in compound),
        "ms beside the models, median": median(beside),
        "95 %": quantiles(beside, n=20)[-1],
        "ms in all, median": 1000 * median(took for _, _, took, _ in asked),
    }


def _elected(step: Mapping[str, Any]) -> Any:
    return next(answer for answer in step["answers"] if answer["id"] == step["elected"])


def _promised(step: Mapping[str, Any]) -> float:
    """Return the elected agent's held-out accuracy on this skill."""
    return next(bid["promises"] for bid in step["bids"] if bid["agent"] == _elected(step)["agent"])


def measured(folder: Path, rows: Sequence[Row]) -> dict[str, Any]:
    """Start a gateway on the folder and send it all requests."""
    ((_, token),) = members(folder, 1).items()
    gateway = Gateway(folder)
    gateway.start()
    try:
        with httpx.Client(
            base_url=gateway.url, headers={"Authorization": f"Bearer {token}"}, timeout=120
        ) as http:
            asker = Asker(http)
            asker.ask("reverse 'abc'")  # loads the models
            asked = [(row, *asker.ask(row.text)) for row in rows]
    finally:
        gateway.kill()
    return figures(asked, best_agents(folder))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--set", type=Path, default=SET_6)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    found = measured(options.folder, read_rows(options.set))
    print(json.dumps(found, indent=1))
    if options.json:
        options.json.write_text(json.dumps(found))
