"""Finished runs with tools on tiny models, without the rounds."""

import json

from answering_run import answering_run
from chat_models import save_chat_model
from episodes import write_vault

from symphony_fl.serving.finished_run import FinishedRun

SKILL = "vault"


def define_tool(name, **types):
    properties = {key: {"type": kind, "description": "It."} for key, kind in types.items()}
    parameters = {"type": "object", "properties": properties, "required": list(types)}
    return {"type": "function", "function": {"name": name, "description": "Do it.", "parameters": parameters}}


TOOLS = [define_tool("look", place="string"), define_tool("unlock", code="integer")]


def write_tool_run(folder, template, *overrides, **rows):
    """Return a run on these row options, or else on the vault's environment."""
    model = save_chat_model(folder / "model", template)
    if not rows:
        source, env = write_vault(folder)
        rows = {
            "kind": "environments",
            "source": source,
            "env": env,
            "metric": "reward",
            "turn_tokens": 200,
            "episodes": "auto",
        }
    rows = {"name": SKILL, "layout": "auto", "max_new_tokens": 600} | rows
    settings = [f"model.name={model}", f"tasks.skills=[{SKILL}]", f"tasks.rows={json.dumps([rows])}"]
    settings += ["tasks.prompt=chat", "learner.max_new_tokens=600", "selfplay=none", *overrides]
    answering_run(folder / "run", [{SKILL: 0.9}], settings)
    (folder / "run/result.json").write_text(json.dumps({"bytes_sent_per_agent": 0}))
    return FinishedRun(folder / "run")
