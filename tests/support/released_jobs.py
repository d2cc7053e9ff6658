"""Steps that a release runs for the upgrade fixtures, and that the tests repeat with the current code."""

from unittest import mock

import peer_app

import symphony_fl as sf
from symphony_fl.flower import Peer

PEER_ROUNDS = 14  # enough for a checkpoint
INPUTS = {
    "rows": ["7 parcel", "no login"],
    "reward": ["Name thing 500.", "Say more."],
    "database": ["Who lives in Lyon?", "How many orders have a total above 50?"],
    "private": ["7 parcel", "no login"],
    "tools": ["Name thing 500.", "Say more."],
    "cohorts": ["7 parcel", "no login"],
    "requests": ["Look on the desk.", "Say more."],
    "sheets": ["Who lives in Lyon?", "How many orders have a total above 50?"],
}


def record_answers(run):
    """Return a run's answers to `INPUTS`, with the prompts that its model was given."""
    from symphony_fl.learning.prompts.task_form import TaskForm

    predictor = sf.load(run, agent=1 if run.name == "cohorts" else 0)  # agent 1 has the second model
    render = TaskForm.prompt
    prompts = {}

    def record(form, model, task):
        prompt = render(form, model, task)
        prompts.update({text: prompt.text for text in INPUTS[run.name] if text in prompt.text})
        return prompt

    has_tools = run.name in ("tools", "requests")
    with mock.patch.object(TaskForm, "prompt", record):
        predictions = predictor.predict(INPUTS[run.name], max_new_tokens=120 if has_tools else 12)
    if has_tools:  # the transcript holds the calls and their results
        return {"prompts": prompts, "answers": [prediction.completion for prediction in predictions]}
    return {"prompts": prompts, "answers": [prediction.answer for prediction in predictions]}


def build_peer(folder, partition, app=peer_app.client, on_invitation=lambda text: None, **options):
    return Peer(
        app,
        node_config={"partition-id": partition},
        run_config={"step.size": 0.1},
        directory=folder / str(partition),
        on_invitation=on_invitation,
        **options,
    )


def resume_peers(folder):
    """Resume two peers and return their results. They run in turn, so no result depends on when they would meet."""
    return [
        build_peer(folder, partition, peer_timeout=2).join((folder / f"{partition}/invitation").read_text())
        for partition in range(2)
    ]
