"""A device's scheduler with a real agent, on a simulated clock."""

import json
import threading
from functools import partial

from device import RUN, greeting, order
from flwr.app import ConfigRecord, RecordDict

from clients.protocol.autonomy import LAUNCH, OPERATOR
from clients.protocol.messages import CONFIG
from clients.service.scheduler import Scheduler
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.recipe import load_recipe
from symphony_fl.mesh.endpoint import open_device_endpoint

SMALL = "rounds=1 learner.steps=3 learner.samples=4 tasks.held_out=2 tasks.evaluate_every=1".split()
WEIGHTS = "adapter_model.safetensors"


class Device(threading.Event):
    """A scheduler whose steps take one second each, and whose sleep only advances the clock."""

    def __init__(self, folder, allowed=None):
        super().__init__()
        folder.mkdir(mode=0o700, exist_ok=True)
        self.folder, self.now, self.steps = folder, 0.0, 0
        self.on_step = self.on_sleep = lambda: None
        endpoint = partial(open_device_endpoint, folder, bind="127.0.0.1:0", announce="")
        self.scheduler = Scheduler(folder, 0, endpoint, allowed or Allowed(), lambda: self.now, self)
        self.service, self.describe = self.scheduler.service, self.scheduler.describe
        hook = self.scheduler._yield_between_steps

        def step(*arguments):
            self.now += 1
            self.steps += 1
            self.on_step()
            hook(*arguments)

        self.scheduler._yield_between_steps = step

    def wait(self, timeout):
        self.now += timeout
        self.on_sleep()

    def submit(self, kind, content):
        self.scheduler.submit_message(kind, lambda: self.service.answer(kind, content))

    def run(self, turns=1):
        for _ in range(turns):
            self.scheduler.run_next()
        assert self.describe()["errors"] == 0

    def greet(self, *overrides, recipe="smoke", run=RUN):
        self.submit("hello", greeting(load_recipe(recipe, [*SMALL, *overrides]), run))
        self.run()
        self.now, self.steps = self.now + 100, 0
        return self

    def ask(self, kind, round=1):
        agent = self.service.agent
        self.submit(kind, order(agent.recipe, round, {}, {0: agent.did}, self.service.run))
        self.run()
        return agent.adapter_digest()

    def complete_round(self):
        self.ask("train")
        self.ask("evaluate")

    def launch(self):
        agent = self.greet("strategy.max_wait=0", recipe="autonomous").service.agent
        config = {
            "run": RUN,
            "digest": agent.recipe.digest,
            "roster": json.dumps({0: agent.did}),
            OPERATOR: agent.did,
        }
        self.submit(LAUNCH, RecordDict({CONFIG: ConfigRecord(config)}))
        self.run()
        self.service.autonomous.loop.quorum = 1  # the other agents never come
        return self
