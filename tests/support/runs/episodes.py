"""A small environment, and episodes whose turns are given but whose probabilities are the model's."""

import json
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

import torch

from symphony_fl.build.learners import recipe_policy, task_form
from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.learning.rl import sampling
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.turn_writer import TurnWriter
from symphony_fl.training.plan import TrainRequest, plan_training

VAULT = '''
import asyncio, itertools, os, sqlite3, threading

RESETS = itertools.count()
LOG = sqlite3.connect(":memory:")  # usable only on the thread that imports this file


class Vault:
    def reset(self, code, **row):
        if os.environ.get("KILL_AFTER") == str(next(RESETS)):
            os.kill(os.getpid(), 9)
        self.code, self.is_open = code, False
        return " Go."

    def look(self, place: str) -> str:
        """Look.

        Args:
            place: Where.
        """
        LOG.execute("SELECT 1")
        if place == "wait":
            threading.Event().wait()
        while place == "spin":
            pass
        if place == "exit":
            raise SystemExit(3)
        return {"desk": str(self.code), "long": "word " * 9999}.get(place, place)

    async def unlock(self, code: int) -> bool:
        """Unlock.

        Args:
            code: It.
        """
        if code == 0:
            await asyncio.Event().wait()
        self.is_open = 1 / (code - 1) and code == self.code
        return self.is_open

    def get_reward(self):
        return float(self.is_open)


def count_turns(completions, environments, **columns):
    LOG.execute("SELECT 1")
    assert all(isinstance(one, Vault) for one in environments)
    return [-0.01 * len(messages) for messages in completions]
'''


def call(name, **arguments):
    return Turn("", [{"name": name, "arguments": arguments}])


def write_vault(folder, rows=60):
    """Return the path of the rows, and the environment's entry."""
    (folder / "vault.py").write_text(VAULT)
    lines = [{"prompt": [{"role": "user", "content": f"Open {n}."}], "code": 700 + n} for n in range(rows)]
    (folder / "vault.jsonl").write_text("\n".join(map(json.dumps, lines)))
    return str(folder / "vault.jsonl"), f"{folder}/vault.py:Vault"


def plan_episodes(model, data, *overrides, report=lambda line: None, agents=1, **rows):
    limits = [
        "tasks.rows.turn_tokens=200",
        "learner.max_new_tokens=900",
        "tasks.rows.warm_start=0",
        "rounds=1",
    ]
    if not (data or rows.get("env")):  # tools alone
        limits += ["selfplay.bootstrap=0"]
    keys = {item.partition("=")[0] for item in overrides}
    overrides = [*(item for item in limits if item.partition("=")[0] not in keys), *overrides]
    return plan_training(TrainRequest(data, model, agents, rows=rows, overrides=overrides), report)


def play_scripts(recipe, tasks, scripts, policy=None, approve=None):
    """Return the rollout in which each task's model writes its script: turns, or texts that end a turn."""
    policy = policy or recipe_policy(recipe)
    prompts = [task_form(recipe).prompt(policy.base, task) for task in tasks]
    prompts = [replace(one, scenario=replace(one.scenario, approve=approve)) for one in prompts]
    form = prompts[0].scenario.format

    def encode(turn):
        if isinstance(turn, Turn):
            return form.write_turn(turn)
        return [*form.tokenizer(turn, add_special_tokens=False)["input_ids"], form.end_ids[-1]]

    streams, play = (
        [iter([token for turn in script for token in encode(turn)]) for script in scripts],
        sampling.play_episodes,
    )

    def choose(logits, rows, given):
        tokens = torch.tensor([next(streams[row]) for row in rows.tolist()])
        return tokens, logits.log_softmax(dim=1).gather(1, tokens[:, None])[:, 0]

    def number_rows(uniforms):
        return torch.arange(len(uniforms))[:, None].expand(uniforms.shape)

    def replay(forward, episodes, rows, _, *rest):
        play(forward, episodes, rows, choose, *rest)

    with mock.patch.multiple(sampling, play_episodes=replay, to_fixed_point=number_rows):
        options = {"max_new_tokens": recipe.learner.max_new_tokens, "temperature": 1.0, "seed": 0}
        return sampling.generate(policy.forward(train=False), policy.base.tokenizer, prompts, **options)


@contextmanager
def script_turns(form, turns, prompts=None, doubt=8.0):
    """Let `TurnWriter` read a model that wants to write these turns, one after the other. The last one repeats.

    An item may list alternatives, each less likely than the one before by `doubt` nats. `prompts` receives the tokens
    before each turn.
    """
    remaining = list(turns)
    wanted = []
    start = TurnWriter.__init__

    def begin(writer, reader, conversation, decoding):
        item = remaining.pop(0) if len(remaining) > 1 else remaining[0]
        options = item if isinstance(item, list) else [item]
        wanted[:] = [
            conversation.encode(conversation.messages, [tool]) + form.write_turn(turn)
            for turn in options
            for tool in conversation.shown
            if tool["name"] in [one["name"] for one in turn.calls]
        ]
        start(writer, reader, conversation, decoding)  # which may narrow a large catalogue
        wanted[:] = [writer._prompt + form.write_turn(turn) for turn in options]
        if prompts is not None:
            prompts.append(writer._prompt)

    def predict(ids):
        logits = torch.full([len(form.tokenizer)], -100.0)
        logits[form.end_ids[-1]] = -90.0
        for rank, whole in reversed(list(enumerate(wanted))):
            if whole[: len(ids)] == ids and len(whole) > len(ids):
                logits[whole[len(ids)]] = -doubt * rank
        return logits

    def read_states(reader, ids, count):
        return torch.stack([predict(list(ids[:end])) for end in range(len(ids) - count + 1, len(ids) + 1)])

    reading = {"read_states": read_states, "project": lambda reader, logits: logits.log_softmax(dim=1)}
    with (
        mock.patch.object(TurnWriter, "__init__", begin),
        mock.patch.multiple(SequenceReader, **reading),
    ):
        yield
