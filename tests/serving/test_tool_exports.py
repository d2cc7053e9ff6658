"""Exports of runs with tools. `SYMPHONY_TEST_OLLAMA` names Ollama's executable, for the test that needs it."""

import json
import os

import httpx
import pytest
from family_models import FAMILIES, save_family
from random_models import save_random_model
from tool_runs import SKILL, TOOLS, define_tool, write_tool_run

from symphony_fl.build.learners import task_form
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.data.tool_calls import format_tools
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.skills import SKILLS
from symphony_fl.requests.tool_use import ToolCall, ToolMessage, ToolUse
from symphony_fl.serving.card_code import describe_skill
from symphony_fl.serving.export import ExportForm, export
from symphony_fl.serving.portable import add_legacy_config
from symphony_fl.serving.tools.ollama import quote_text, translate_tools
from symphony_fl.serving.tools.prompts import build_conversation


@pytest.fixture(autouse=True)
def remove_skill():
    yield
    SKILLS.pop(SKILL, None)


def export_merged(run, folder, *, ollama):
    """Return the export's notes."""
    notes = []
    export(run, run.agents[0], folder, form=ExportForm(True, ollama, report=notes.append))
    return "\n".join(notes)


def test_a_native_format_is_exported_without_the_owners_code(tmp_path):
    run = write_tool_run(tmp_path, "qwen3", "tasks.system=Help")
    (tmp_path / "vault.py").unlink()
    assert "lacks the tools' definitions" in export_merged(run, tmp_path / "out", ollama=True)
    modelfile = (tmp_path / "out/Modelfile-gguf").read_text()
    assert "if .ToolCalls }}<tool_call>\n{{ range" in modelfile  # where Ollama looks for the tag
    assert "<tools>" in modelfile and "<tool_response>" in modelfile
    context = json.loads((tmp_path / "out/config.json").read_text())["max_position_embeddings"]
    assert f"PARAMETER num_ctx {min(8192, context)}\n" in modelfile
    card = (tmp_path / "out/README.md").read_text()
    assert "llama-server -m model.gguf --jinja" in card and "`'Help'`" in card


def test_an_export_holds_the_trained_definitions(tmp_path):
    run = write_tool_run(tmp_path, "qwen3")
    assert "warning" not in export_merged(run, tmp_path / "out", ollama=True)
    look, unlock = json.loads((tmp_path / "out/tools.json").read_text())
    assert (look["function"]["name"], unlock["function"]["name"]) == ("look", "unlock")
    modelfile = (tmp_path / "out/Modelfile-gguf").read_text()
    assert 'eq $key "unlock code" }}' + quote_text(json.dumps(unlock)) in modelfile
    assert "tools.json" in (tmp_path / "out/README.md").read_text()


def test_the_short_format_is_referred_to_the_gateway(tmp_path):
    run = write_tool_run(tmp_path, "smollm2")
    with pytest.raises(RecipeError, match="symphony gateway"):
        export_merged(run, tmp_path / "out", ollama=True)
    assert "symphony gateway" in export_merged(run, tmp_path / "out", ollama=False)


def test_a_card_offers_shared_tools_in_the_short_format(tmp_path):
    settings = "tasks.tool_format=short", f"tasks.system={format_tools(TOOLS)}"
    recipe = write_tool_run(tmp_path, "smollm2", *settings, metric="tool_calls").recipe
    prompt = task_form(recipe).prompt(load_text_model(recipe.model.name, ""), SKILLS[SKILL].request("Hi"))
    assert f"system\n{describe_skill(recipe, SKILL)['system']}<|im_end|>" in prompt.text
    assert "look(place: str)" in prompt.text


def test_calls_without_tags_are_not_translated(tmp_path):
    model = load_text_model(save_family(tmp_path, FAMILIES["Llama-3"]), "")
    assert translate_tools(model, TaskForm(chat=True), "", "") is None


def test_granites_layers_get_the_names_that_llama_cpp_reads(tmp_path):
    save_random_model(tmp_path, "granitemoehybrid")
    add_legacy_config(load_recipe("smoke", [f"model.name={tmp_path}"]), tmp_path)
    assert json.loads((tmp_path / "config.json").read_text())["layer_types"] == ["mamba", "attention"]


@pytest.mark.slow
@pytest.mark.skipif("SYMPHONY_TEST_OLLAMA" not in os.environ, reason="needs Ollama")
def test_ollama_renders_the_gateways_prompts(tmp_path):
    from scripts.measure.serving import OLLAMA_ADDRESS, serve_ollama

    model = save_family(tmp_path / "qwen", FAMILIES["Qwen2.5"])
    run = write_tool_run(tmp_path, "qwen3", f"model.name={model}", "tasks.system=Help")
    export_merged(run, tmp_path / "out", ollama=True)
    _, unlock = json.loads((tmp_path / "out/tools.json").read_text())
    assert "return" in unlock["function"], "a field that Ollama drops"
    tools = [unlock, define_tool("look", where="string")]  # a trained name, with other parameters
    base = run.policy(run.agents[0]).base
    calls = ToolCall("look", '{"depth": 2, "place": "desk"}'), ToolCall("unlock", '{"code": 7}')
    turns = [
        ToolMessage("user", "Open."),
        ToolMessage("assistant", "Wait.", calls, ("7", "True")),
        ToolMessage("assistant", "", calls[:1], ("8",)),
        ToolMessage("assistant", "Done."),
        ToolMessage("user", "Again."),
        ToolMessage("assistant", "", calls[1:], ("False",)),
    ]
    messages = []
    for turn in turns:
        sent = [{"function": call.parse()} for call in turn.calls]
        messages.append({"role": turn.role, "content": turn.text, "tool_calls": sent})
        messages += [{"role": "tool", "content": text} for text in turn.results]
    body = {
        "model": "trial",
        "messages": messages,
        "tools": tools,
        "stream": False,
        "_debug_render_only": True,
    }
    with serve_ollama(os.environ["SYMPHONY_TEST_OLLAMA"], tmp_path / "out/Modelfile", tmp_path):
        response = httpx.post(f"http://{OLLAMA_ADDRESS}/api/chat", json=body, trust_env=False, timeout=60)
    assert response.is_success, response.text
    use = ToolUse(tuple(turns), tuple(tool["function"] for tool in tools))
    prompt = build_conversation(base, task_form(run.recipe), SKILLS[SKILL], use)
    assert response.json()["_debug_info"]["rendered_template"] == prompt.format.tokenizer.decode(prompt.ids)
