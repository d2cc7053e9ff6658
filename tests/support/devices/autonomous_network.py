"""Fault scenarios for autonomous runs on real SuperNodes. Partitions need root, for a network namespace."""

import json
import os
import shutil
import subprocess
import time

from edge_processes import Loopback
from kill_all import kill_all

from clients.home.home import Home
from symphony_fl.edge.control import update_control
from symphony_fl.edge.device import health
from symphony_fl.metrics.history import History
from symphony_fl.storage.best_adapter import locate_shared_adapter

FOUR_SKILLS = """
    strategy=autonomous exchange.transport=iroh strategy.peer_timeout=8 agents=3 guests.most=1
    tasks.skills=[reverse,sort,duplicate,swap]
""".split()


def can_partition():
    probe = ["unshare", "--net", "ip", "link"]
    return bool(shutil.which("unshare")) and subprocess.run(probe, capture_output=True).returncode == 0


class AutonomousNetwork(Loopback):
    """A server and devices. With `isolated`, they run in a namespace in which each device has its own address."""

    def __init__(self, folder, agents=4, isolated=False, options=lambda number: ()):
        super().__init__(folder)
        self.agents, self.options, self.run = agents, options, None
        self.namespace = f"symphony-{os.getpid()}" if isolated else None

    def __enter__(self):
        try:
            if self.namespace:
                subprocess.run(["ip", "netns", "add", self.namespace], check=True)
                self.prefix = ["ip", "netns", "exec", self.namespace]
                for command in (
                    "link set lo up",
                    "-6 addr flush dev lo",
                    "rule add pref 100 lookup local",
                    "rule del pref 0",
                ):
                    self.run_ip(command)
            self.start_network()
            for number in range(self.agents):
                self.start_device(number)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        for name in list(self.commands):
            self.power_off(name)
        if self.prefix:
            subprocess.run(["ip", "netns", "del", self.namespace], check=True)

    def up(self, number):
        host = f"127.0.0.{10 + number}" if self.namespace else "127.0.0.1"
        super().up(number, "--direct", f"{host}:0", *self.options(number))

    def run_ip(self, command):
        subprocess.run(["ip", "-n", self.namespace, *command.split()], check=True)

    def block(self, first, second, action="add"):
        for one in first:
            for other in second:
                for source, target in ((one, other), (other, one)):
                    self.run_ip(
                        f"rule {action} pref 10 from 127.0.0.{10 + source} to 127.0.0.{10 + target} blackhole"
                    )

    def power_off(self, name):
        process = self.commands.pop(name)
        if process.poll() is None:
            kill_all(process)

    def list_devices(self):
        return [number for number in range(self.agents) if f"d{number}" in self.commands]

    def read_progress(self, number):
        values = health(self.device(number)) or {}
        return values.get("autonomous") if values.get("run") == self.run.name else None

    def wait_for(self, condition, devices=None):
        def is_ready():
            time.sleep(0.4)
            states = [self.read_progress(number) for number in devices or self.list_devices()]
            return all(states) and condition(states)

        self.wait(is_ready, 1800)

    def wait_for_round(self, round, devices=None):
        self.wait_for(lambda states: all(state["round"] >= round for state in states), devices)

    def wait_until_finished(self):
        self.wait_for(
            lambda states: {(s["phase"], s["state"]) for s in states} == {("finished", states[0]["state"])}
        )

    def start_run(self, name, *arguments):
        self.run = self.folder / name
        self.symphony("run", "run", *arguments, "--run-dir", str(self.run), "--network", str(self.network))

    def read_result(self):
        assert self.commands["run"].wait(1800) == 0, self.said()
        return json.loads((self.run / "result.json").read_text())

    def read_adapters(self):
        homes = [self.device(number) / "homes" / self.run.name for number in self.list_devices()]
        folders = [locate_shared_adapter(home, gossips=False) for home in homes]
        return {(folder / "adapter_model.safetensors").read_bytes() for folder in folders}

    def kill_server(self):
        self.wait_for_round(2)
        self.power_off("run")
        self.power_off("network")

    def restart_server(self):
        self.start_network()
        self.wait(lambda: self.parts("network", "fleet_proxy"), 180)
        self.symphony("run", "resume", str(self.run), "--network", str(self.network))
        return self.read_result()

    def call(self, *arguments):
        """Run a command to its end, and return its last word."""
        assert self.symphony("call", *arguments).wait(600) == 0, self.said()
        return (self.folder / "call.txt").read_text().split()[-1]

    def change_members(self, join_after, revoke_after, rounds):
        """With the server down, let a device with a fourth skill join three others, and revoke device 2."""
        self.start_run(
            "members", "given_tasks", *FOUR_SKILLS, f"rounds={rounds}", f"tasks.evaluate_every={join_after}"
        )
        self.kill_server()
        server = f"--server=127.0.0.1:{self.port}"
        invitation = self.call("invite", str(self.network), "--number=3", server)
        options = "--memory=0.1", "--disk=0.01", "--direct=127.0.0.1:0", f"--device={self.device(3)}"
        self.wait_for_round(join_after)
        for number in range(3):  # the toy's rounds are shorter than a device's start
            update_control(self.device(number), cpu_share=0.03)
        self.symphony("d3", "up", "--join", invitation, *options)
        self.agents = 4
        self.wait_for(lambda _: True, [3])
        for number in range(3):
            update_control(self.device(number), cpu_share=1.0)
        self.wait_for_round(revoke_after)
        token = self.call("revoke", "2", f"--network={self.network}")
        self.call("revoke", f"--device={self.device(0)}", "--token", token)
        self.wait_for_round(rounds, [2])  # it trains on, alone
        self.power_off("d2")
        self.wait_until_finished()
        peers, held = self.read_progress(1)["peers"], Home(self.device(1) / "homes" / "members").load().held
        adapters = self.read_adapters()
        (self.network / "nodes" / "2.pub").unlink()
        self.start_network()
        self.wait(lambda: "connected to" in (self.folder / "d3.txt").read_text(), 300)
        self.symphony("run", "resume", str(self.run), "--network", str(self.network))
        result, history = self.read_result(), History(self.run / "history.jsonl")
        rounds_of = {n: [int(name.split("/")[0]) for name in held if name.split("/")[1] == n] for n in "23"}
        return {
            "joined": peers["3"]["joined"],
            "first_update": min(rounds_of["3"]),
            "revoked": peers["2"]["revoked"],
            "last_update_of_revoked": max(rounds_of["2"]),
            "distinct_adapters": len(adapters),
            "fourth_skill": [
                history.metrics("evaluate", round, 0)["accuracy/swap"] for round in (0, join_after, rounds)
            ],
            **{key: result.get(key) for key in ("accuracy_after", "revoked_agents", "states_agree")},
        }

    def inject_faults(self, rounds):
        """Reboot device 1, split the devices 2+2 until both sides notice, heal, and kill device 3 for good."""
        self.power_off("d1")
        self.up(1)
        self.wait_for(lambda states: states[0]["peers"]["0"]["alive"], [1])
        self.block((0, 1), (2, 3))
        self.wait_for(
            lambda states: not states[0]["peers"]["2"]["alive"] and not states[1]["peers"]["0"]["alive"],
            [0, 2],
        )
        self.wait_for_round(min(rounds, self.read_progress(0)["round"] + 2), [0, 2])
        self.block((0, 1), (2, 3), "del")
        self.wait_for(
            lambda states: all(peer["alive"] for state in states for peer in state["peers"].values())
        )
        last = self.read_progress(3)["round"]
        self.power_off("d3")
        return last
