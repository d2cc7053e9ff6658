"""The agents of a run answer requests, in one process: of a finished one, or as far as it is.

assistant.py      from a run's folder to who answers requests
finished_run.py   what a run's folder has of its agents: keys, adapters, measured skills
run_folder.py     which run is meant, and whether it has ended; measured.py: what its agents can do by now
local_network.py  they bid and solve, by turns in one model; what was learnt about them is kept in the folder
evaluation.py     one agent's model on tasks of a file; samples.py: on held-out tasks, beside its base model
export.py         an agent's adapter as a folder for others
panel.py          agents compare answers that no program can check
lessons.py        what an agent learns from others' answers to its own requests
card_code.py      the model card's code, which reproduces the run's answers
replies.py        prompts for users' inputs
responder.py      an agent's answers to awarded questions; completions.py: their batched, streamed generation
retrieval.py      passages from an agent's documents
device_network.py  a live network of devices, for the gateway
device_run.py     a run as one device stores it
hub.py            such a folder goes to the Hugging Face hub
confidence.py     how sure an agent is of its answer, corrected by outcomes; for agents on devices, too
"""
