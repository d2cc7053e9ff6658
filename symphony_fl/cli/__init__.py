"""The `symphony` command.

main.py              the list of commands, and error handling; __main__.py: `python -m symphony_fl.cli`
runs.py              commands that start runs; results.py: that read results; devices.py: of devices and networks
members.py           commands that start, invite, list and revoke the members of a network
comparisons.py       runs of several recipes and seeds; data_comparison.py: of the strategies on a user's data
train.py             a run from a dataset and a model name; peers.py: the same with invited devices
recipes.py           commands about recipes and their options; data.py: real data for them
adapters.py          chat, eval and export; predict.py: answers for a whole table
alone.py             `eval --alone`: a member's gain over training alone
run_list.py          the list of runs; examples.py: a copy of the example data
ask.py               one request; routing.py: routing quality; gateway.py: the HTTP server; demo.py: the console
feedback.py          feedback import and export; impact.py: its effect; teach.py: training on it
ledger.py            commands about the ledgers; bench.py: component benchmarks; doctor.py: a check of the machine
arguments.py         arguments that several commands share, and how they are completed
planner.py           the --planner option
watched.py           runs with a progress display
compare.py           comparisons from a tracking store; timing.py: simulated time
experiment.py        the paper's experiment

Modules of commands import only typer at first: an invalid command is rejected before anything heavy is loaded.
"""
