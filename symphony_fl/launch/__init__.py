"""Starting a run and watching it. In reading order:

runtime.py           the two ways a run can go: Flower's processes (flower.py) or one process and a pool of workers
local_superlink.py   a private SuperLink; credential.py: what its users must show; watchdog.py: ends with its launcher;
                     prctl.py: so do programs
run_directory.py     creates a run directory, and checks that a run can resume
autonomous_state.py  the server's knowledge of an autonomous run
feasible.py          what is refused before Flower is started
ray_cluster.py       an existing Ray cluster for simulations
staging.py           a copy of the app for `flwr run`; prebuild.py: the model is built meanwhile
machine.py           on what a run goes, and where it comes from
progress.py          where a run is, from its logs; display.py: on a terminal; failure_causes.py: why it failed
reachability.py      whether the server and the devices of a network run respond
resources.py         cores and memory divided among simulated agents
"""
