"""A stub for the Ray agents that a simulation does not need.

    python -ISB idle_agent.py PROGRAM --node-id=ID --session-dir=FOLDER ...    as Ray would start the agent

Ray's raylet does not start without its agents for dashboards and for runtime environments, each of which takes
seconds of CPU to load and listens on ports. But it only waits for the files in which they report their ports. The
stub exits with the raylet.
"""

import os
import sys
import time

PORTS = {
    "dashboard/agent.py": ("metrics_agent_port", "metrics_export_port", "dashboard_agent_listen_port"),
    "runtime_env/agent/main.py": ("runtime_env_agent_port",),
}


def main() -> None:
    """Write the port files, then sleep until the raylet exits."""
    options = dict(word.removeprefix("--").partition("=")[::2] for word in sys.argv[2:])
    (names,) = (names for program, names in PORTS.items() if sys.argv[1].endswith(program))
    raylet = int(os.environ["RAY_RAYLET_PID"])  # not getppid(): the raylet may have exited already
    for name in names:
        path = os.path.join(options["session-dir"], f"{name}_{options['node-id']}")
        with open(f"{path}.new", "w") as file:
            file.write("-1")  # no port
        os.rename(f"{path}.new", path)
    while os.getppid() == raylet:
        time.sleep(1)


if __name__ == "__main__":
    main()
