"""Measure autonomous runs on four real devices. Needs root, for a network namespace.

    python -m scripts.measure.autonomy FOLDER SCENARIO... [--set KEY=VALUE]...

undisturbed   the server stays up
serverless    the server is killed after round 2 and restarted after the devices have finished
faults        as serverless, with a reboot, a 2+2 partition that heals, and a device lost for good; run it last
long          as serverless for ten times the rounds, printing device 0's memory and disk use
members       three devices without the server; a fourth joins with its own skill, and one is revoked; run it alone
idle          the share of a core that each of a device's programs uses after a run of one round, over a minute
"""

import argparse
import json
import time
from pathlib import Path
from typing import Any

import psutil
from autonomous_network import AutonomousNetwork

from symphony_fl.config.recipe import load_recipe


def print_usage(network: AutonomousNetwork, round: int) -> None:
    (agent,) = network.parts("d0", "clients.service.agent_process")
    home = network.device(0) / "homes" / network.run.name
    sizes = {path.name: path.stat().st_size for path in home.glob("[!.]*") if path.is_file()}
    print(json.dumps({"round": round, "rss": agent.memory_info().rss, "files": sizes}), flush=True)


def read_cpu_seconds(network: AutonomousNetwork) -> float:
    """Return the CPU time of the devices' agent processes."""
    agents: list[psutil.Process] = [
        process
        for n in network.list_devices()
        for process in network.parts(f"d{n}", "clients.service.agent_process")
    ]
    return sum(sum(process.cpu_times()[:2]) for process in agents)


def measure_idle(network: AutonomousNetwork, seconds: float = 60.0) -> dict[str, Any]:
    """Return the percentage of a core that each process of device 0 uses."""
    parent = psutil.Process(network.commands["d0"].pid)
    processes = [parent, *parent.children(recursive=True)]
    time.sleep(10)
    before = [sum(process.cpu_times()[:2]) for process in processes]
    time.sleep(seconds)
    names = [next((word for word in one.cmdline() if word.startswith("clients.")), "up") for one in processes]
    used = [sum(process.cpu_times()[:2]) - start for process, start in zip(processes, before, strict=True)]
    return {name: round(100 * cpu / seconds, 2) for name, cpu in zip(names, used, strict=True)}


def run_scenario(network: AutonomousNetwork, name: str, overrides: list[str]) -> dict[str, Any]:
    if name == "members":
        return dict(network.change_members(join_after=10, revoke_after=20, rounds=40))
    if name == "idle":
        network.start_run(name, "autonomous", *overrides, "rounds=1")
        network.read_result()
        return measure_idle(network)
    rounds = load_recipe("autonomous", overrides).rounds * (10 if name == "long" else 1)
    network.start_run(name, "autonomous", *overrides, f"rounds={rounds}")
    network.wait_for_round(2)
    if name != "undisturbed":
        network.kill_server()
    metrics: dict[str, Any] = {"scenario": name}
    if name == "faults":
        metrics["lost_after_round"] = network.inject_faults(rounds)
    elif name == "long":
        for round in range(10, rounds + 1, 10):
            network.wait_for_round(round)
            print_usage(network, round)
    else:
        network.wait_for_round(4)
        began, cpu = time.monotonic(), read_cpu_seconds(network)
        network.wait_for_round(rounds)
        metrics["seconds_per_round"] = (time.monotonic() - began) / (rounds - 4)
        metrics["cpu_seconds_per_round"] = (read_cpu_seconds(network) - cpu) / (rounds - 4)
    network.wait_until_finished()
    metrics["distinct_adapters"] = len(network.read_adapters())
    result = network.read_result() if name == "undisturbed" else network.restart_server()
    return metrics | {
        key: result[key] for key in ("accuracy_before", "accuracy_after", "bytes_sent_per_agent", "refused")
    }


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument(
        "scenarios", nargs="+", choices=["undisturbed", "serverless", "faults", "long", "members", "idle"]
    )
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="Recipe override.")
    options = parser.parse_args()
    options.folder.mkdir(parents=True)
    with AutonomousNetwork(
        options.folder.resolve(), 3 if "members" in options.scenarios else 4, isolated=True
    ) as network:
        for name in options.scenarios:
            print(json.dumps(run_scenario(network, name, options.set)), flush=True)


if __name__ == "__main__":
    main()
