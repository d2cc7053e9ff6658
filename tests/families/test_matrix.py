"""Each model family is planned, trained, served and exported, and stays the model that was trained.

Two tests need other programs. `SYMPHONY_TEST_OLLAMA` names Ollama's executable, and `SYMPHONY_TEST_TRANSFORMERS4` a
folder from `pip install --target` with Transformers 4.57.
"""

import json
import os
import subprocess
import sys
from contextlib import redirect_stderr
from io import StringIO
from types import SimpleNamespace

import pytest
import torch
from empty_store import empty_store
from family_models import FAMILIES, save_family
from in_this_process import play
from peft import PeftModel
from trained_run import write_rows

from scripts.measure.serving import Card, read_rows, serve_ollama
from symphony_fl.build.learners import recipe_learner, recipe_policy, recipe_start, task_form
from symphony_fl.cli.main import main
from symphony_fl.learning.model.adapters import release_models
from symphony_fl.learning.model.layer_names import list_layer_numbers
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.peft_adapters import share_weights
from symphony_fl.learning.skills import SKILLS, get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.storage.checkpoints import read_committed_adapter
from symphony_fl.training.plan import TrainRequest, plan_training

ROWS = [(f"{verb} {n}", label) for n in range(12) for verb, label in (("play", "music"), ("rain", "sky"))]
TEST = [("play 77", "music"), ("rain 31", "sky")]
TEXT = TEST[0][0]
OVERRIDES = "rounds=1 learner.steps=4 learner.learning_rate=0.01 tasks.validation=0 tasks.patience=0".split()
DIRECT = {"Llama-3", "Qwen2.5", "LFM2", "bnb-4bit"}


def compute_logits(model, ids):
    with torch.no_grad():
        return model(input_ids=torch.tensor([ids])).logits[0]


@pytest.fixture(scope="module", params=FAMILIES)
def run(request, tmp_path_factory):
    """Train and export a family. The reference logits come from the agent's state, not from its saved adapter."""
    folder, family = tmp_path_factory.mktemp(request.param), FAMILIES[request.param]
    data, test = write_rows(folder / "family.csv", ROWS), write_rows(folder / "test.csv", TEST)
    rows = {"test": str(test), "template": "Say: {text}?", "answer": "intent", "max_new_tokens": 8}
    tracking = [f"tracking.uri={empty_store(folder)}", "tracking.plots=false", "tracking.agents=false"]
    overrides = [*OVERRIDES, *tracking, "model.device=cpu"]
    model = save_family(folder / "base", family)
    recipe = plan_training(TrainRequest([str(data)], model, 1, None, rows, overrides), print)
    assert play(recipe, folder / "run")["status"] == "completed"
    policy, vector = recipe_policy(recipe), read_committed_adapter(folder / "run/agents/0000")[0]
    policy.set(vector)
    prompt = task_form(recipe).prompt(policy.base, requested_task(get_skill("family"), TEXT)).text
    (ids,) = policy.base.tokenizer([prompt], add_special_tokens=False, split_special_tokens=False)[
        "input_ids"
    ]
    logits = compute_logits(policy.model, ids)
    assert (logits - compute_logits(policy.base.model, ids)).abs().max() > 0.5
    release_models()

    def call(*words):
        with redirect_stderr(StringIO()) as notes:
            assert main([*map(str, words), "--run", str(folder / "run")]) == 0, notes.getvalue()
        return notes.getvalue()

    notes = call("export", "--ollama", "--to", folder / "merged")
    yield SimpleNamespace(
        name=request.param,
        family=family,
        folder=folder,
        recipe=recipe,
        vector=vector,
        prompt=prompt,
        ids=ids,
        logits=logits,
        notes=notes,
        call=call,
    )
    SKILLS.pop("family", None)


@pytest.mark.integration
def test_served_and_exported_models_equal_the_trained_one(run):
    folder, finished = run.folder, FinishedRun(run.folder / "run")
    torch.testing.assert_close(compute_logits(finished.policy(finished.agents[0]).model, run.ids), run.logits)
    run.call("eval", folder / "test.csv", "--json", folder / "eval.json")
    run.call("predict", folder / "test.csv", "--no-constrain", "--to", folder / "out.jsonl")
    run.call("export", "--to", folder / "adapter")
    completions = [task["completion"] for task in json.loads((folder / "eval.json").read_text())["tasks"]]
    assert [row["prediction"] for row in read_rows(folder / "out.jsonl")] == [*map(str.strip, completions)]
    for card in map(Card, (folder / "adapter", folder / "merged")):
        assert card.encode_prompt(TEXT) == run.ids
        torch.testing.assert_close(compute_logits(card.model, run.ids), run.logits, atol=1e-3, rtol=0)
        assert [card.answer(text) for text, _ in TEST] == completions


@pytest.mark.integration
def test_a_new_run_continues_from_the_adapter(run):
    request = TrainRequest([str(run.folder / "family.csv")], "", 1, start=str(run.folder / "run"))
    recipe = plan_training(request, print)
    assert (recipe_start(recipe, recipe_policy(recipe))[0] == run.vector).all()


@pytest.mark.integration
def test_the_export_has_the_keys_of_transformers_4(run):
    config = json.loads((run.folder / "merged/config.json").read_text())
    text, settings = config.get("text_config", config), run.family.settings
    rope = settings.get("rope_parameters") or settings | settings.get("rope_scaling", {})
    for key in ("rope_theta", "rope_local_base_freq", "partial_rotary_factor"):
        assert text.get(key) == rope.get(key)
    for key in ("factor", "long_factor"):
        assert text.get("rope_scaling", {}).get(key) == rope.get(key)
    for key in {"num_experts", "global_head_dim"} & settings.keys():
        assert text[key] == settings[key]
    assert "quantization_config" not in config
    tokenizer = json.loads((run.folder / "merged/tokenizer_config.json").read_text())
    assert tokenizer["tokenizer_class"] == (
        "GPT2Tokenizer" if run.name == "Phi-4-mini" else "PreTrainedTokenizerFast"
    )
    assert isinstance(tokenizer.get("extra_special_tokens", {}), dict)


@pytest.mark.integration
def test_ollama_gets_one_bos_and_a_route(run):
    modelfile, bos = (run.folder / "merged/Modelfile").read_text(), run.family.bos
    assert json.loads((run.folder / "merged/tokenizer_config.json").read_text())["add_bos_token"] == bool(bos)
    assert bos is None or (run.prompt.count(bos), modelfile.count(bos)) == (1, 0)
    assert ("merged/Modelfile\n" in run.notes) == (run.name in DIRECT)
    assert ("convert_hf_to_gguf.py" in run.notes) == (run.name not in DIRECT)
    assert ("with Transformers 4" in run.notes) == (run.name == "Phi-4-mini")
    assert ("ignores the Modelfile's TEMPLATE" in run.notes) == (run.name == "Gemma-4")
    source, rest = modelfile.split("\n", 1)
    assert source == ("FROM ." if run.name in DIRECT else "FROM ./model.gguf")
    assert (run.folder / "merged/Modelfile-gguf").read_text() == f"FROM ./model.gguf\n{rest}"


@pytest.mark.slow
@pytest.mark.skipif("SYMPHONY_TEST_OLLAMA" not in os.environ, reason="needs Ollama")
def test_ollama_computes_the_trained_probabilities(run, tmp_path):
    if run.name not in DIRECT:
        pytest.skip("imported through GGUF")
    with serve_ollama(
        os.environ["SYMPHONY_TEST_OLLAMA"], run.folder / "merged/Modelfile", tmp_path
    ) as generate:
        reply = generate(TEXT, logprobs=True, top_logprobs=5)
    assert reply["prompt_eval_count"] == len(run.ids)
    served = [token["logprob"] for token in reply["logprobs"][0]["top_logprobs"]]
    assert served == pytest.approx(run.logits[-1].log_softmax(0).topk(5).values.tolist(), abs=0.01)


LOAD = """
import sys, torch, transformers
assert transformers.__version__.startswith("4.")
folder, prompt, output = sys.argv[1:]
inputs = transformers.AutoTokenizer.from_pretrained(folder)(prompt, add_special_tokens=False, return_tensors="pt")
model = transformers.AutoModelForCausalLM.from_pretrained(folder)
model.generate(**inputs)
torch.save(model(**inputs).logits[0], output)
"""


@pytest.mark.slow
@pytest.mark.skipif("SYMPHONY_TEST_TRANSFORMERS4" not in os.environ, reason="needs Transformers 4")
def test_transformers_4_computes_the_trained_logits(run, tmp_path):
    if run.name == "Gemma-4":
        pytest.skip("Transformers 4 lacks the architecture")
    command = [sys.executable, "-c", LOAD, run.folder / "merged", run.prompt, tmp_path / "logits.pt"]
    subprocess.run(
        command, env=os.environ | {"PYTHONPATH": os.environ["SYMPHONY_TEST_TRANSFORMERS4"]}, check=True
    )
    torch.testing.assert_close(torch.load(tmp_path / "logits.pt"), run.logits, atol=1e-3, rtol=0)


@pytest.mark.integration
@pytest.mark.parametrize("layers", [0, 1])
def test_the_default_step_lowers_the_loss(run, layers):
    request = TrainRequest(
        [str(run.folder / "family.csv")], run.recipe.model.name, 1, overrides=[f"adapter.layers={layers}"]
    )
    recipe = plan_training(request, print)
    if layers and "MoE" in run.name:
        with pytest.raises(ModelError, match="experts in all layers"):
            recipe_policy(recipe)
        return
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0))
    learner = recipe_learner(recipe, policy, 0, None, {})
    tasks = list(map(get_skill("family").get_task, range(8)))
    before = learner.supervision.measure(learner.gradient, tasks)
    learner.improve(1, 3)
    assert learner.supervision.measure(learner.gradient, tasks) < before
    policy.save(run.folder / "saved")
    loaded = PeftModel.from_pretrained(share_weights(policy.base.model), run.folder / "saved")
    torch.testing.assert_close(compute_logits(loaded, run.ids), compute_logits(policy.model, run.ids))
    if layers:
        assert len(list_layer_numbers(name for name, _ in loaded.named_parameters() if ".lora_" in name)) == 1
