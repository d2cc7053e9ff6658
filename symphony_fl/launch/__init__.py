"""Starting and monitoring runs. In reading order:

runtime.py          the two runtimes: Flower's processes (flower.py), or one process with a pool of workers
local_superlink.py  a private SuperLink; credential.py: its credentials
watchdog.py         ends the ServerApp with its launcher; prctl.py: the same for child programs
run_directory.py    creates a run directory, and checks that a run can resume
autonomous_state.py the server's knowledge of an autonomous run
feasible.py         checks before Flower starts
ray_cluster.py      an existing Ray cluster for simulations
staging.py          a copy of the app for `flwr run`; prebuild.py: downloads and builds the model
machine.py          a run's machine, commit and command
progress.py         progress parsed from the log; display.py: its rendering; failure_causes.py: why a run failed
agent_warnings.py   the warnings of simulated agents, for the terminal
reachability.py     whether the server and the devices of a network run respond
resources.py        cores, memory and accelerators divided among simulated agents
processes.py        forked or spawned workers
"""
