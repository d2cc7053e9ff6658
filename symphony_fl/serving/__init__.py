"""Serving requests with the agents of a finished or ongoing run, in one process.

assistant.py      the orchestrator for a run or a device
finished_run.py   a run's agents: keys, adapters, measured skills
run_folder.py     run lookup and completion checks; measured.py: the agents' latest scores
local_network.py  bidding and solving on one shared model, with a persisted router
requester.py      the folder with its key and its database
evaluation.py     one agent's model on tasks of a file; samples.py: on held-out tasks, against its base model
scores.py         intervals, and scores by label and field
predictor.py      `load`: answers for a program; input_rows.py: prompts for rows; predict_file.py: for whole tables
predict_journal.py  the finished rows of an interrupted job
answer_reader.py  the answer in a completion, for all of these
pyfunc.py         the predictor as an MLflow model
run_list.py       summaries of all runs
export.py         an agent's adapter as a folder for others; merge.py: within its model; modelfile.py: for Ollama
exported.py       the settings with which `load` opens an export on a database
portable.py       configuration and tokenizer files that Transformers 4 and converters also read
ollama_route.py   the way into Ollama: directly, or through GGUF
panel.py          agents compare answers that no program can check
teaching.py       the recipe that trains on a run's feedback
lessons.py        feedback records from others' answers to its own requests
card_code.py      the model card's code, which reproduces the run's answers
replies.py        prompts for users' inputs
responder.py      an agent's answers to awarded questions; completions.py: their batched, streamed generation
tools/            answers and exports that call a client's tools
chat_session.py   the history of `chat`
device_network.py  a live network of devices, for the gateway
device_run.py     a run as one device stores it
hub.py            upload of an export to the Hugging Face hub
confidence.py     calibrated answer confidence; for agents on devices, too
"""
