"""Sequence classifiers as rewards, against Transformers' own forward pass on small random models."""

import pytest
import torch
from random_models import character_tokenizer, random_model
from transformers import AutoModelForSequenceClassification

from symphony_fl.config.paths import resolve_reward_path
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.learning.skills.reward_functions import RewardError, RewardFunctions
from symphony_fl.storage.private import EdgeError

TEXTS = ["fine", "a much longer reply", "<think>no</think>good"]


def save_classifier(folder, labels, template=None, **settings):
    config = random_model("llama", initializer_range=0.5, id2label=dict(enumerate(labels)), **settings).config
    torch.manual_seed(0)
    model, tokenizer = AutoModelForSequenceClassification.from_config(config).eval(), character_tokenizer()
    tokenizer.chat_template = template
    model.save_pretrained(folder)
    tokenizer.save_pretrained(folder)
    return lambda *texts: model(tokenizer(*texts, return_tensors="pt")["input_ids"]).logits[0].detach()


def score(entry, prompts, texts=TEXTS):
    rewards = RewardFunctions((entry,))
    return rewards(prompts, texts, [[]] * len(texts), {}), rewards.take_metrics()


@pytest.mark.parametrize("problem", [None, "multi_label_classification"])
def test_a_classifier_pays_its_labels_probability_for_the_completion(tmp_path, problem):
    logits = save_classifier(tmp_path, ["BAD", "GOOD", "OTHER"], problem_type=problem)
    rewards, metrics = score(f"model:{tmp_path}:good", ["ignored"] * 3)
    outputs = torch.stack([logits(text) for text in (*TEXTS[:2], "good")])
    expected = (outputs.sigmoid() if problem else outputs.softmax(1))[:, 1]
    assert rewards == pytest.approx(expected.tolist(), abs=1e-5) and "reward_function/good" in metrics


@pytest.mark.parametrize(
    "template", [None, "{% for m in messages %}{{ m.role[0] }}:{{ m.content }};{% endfor %}"]
)
def test_a_reward_model_reads_prompt_and_completion(tmp_path, template):
    logits = save_classifier(tmp_path, ["score"], template)
    expected = float(logits("u:why;a:fine;") if template else logits("why", "fine"))
    for prompt in ("why", [{"role": "user", "content": "why"}]):
        assert score(f"model:{tmp_path}", [prompt], ["fine"])[0] == pytest.approx([expected], abs=1e-5)


def test_empty_and_overlong_completions_are_scored(tmp_path):
    logits = save_classifier(tmp_path, ["bad", "good"], max_position_embeddings=16)
    rewards, _ = score(f"model:{tmp_path}:good", ["", ""], ["", "long " * 99])
    assert 0 <= rewards[0] <= 1
    assert rewards[1] == pytest.approx(float(logits("long long long l").softmax(0)[1]), abs=1e-5)


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("model:", "must have the form"),
        ("model:{}/absent", "not a model folder"),
        ("model:{}/two", "must end in the label to reward.*its labels: bad, good"),
        ("model:{}/two:nice", "its labels: bad, good"),
        ("model:{}/one:good", "single output; remove ':good'"),
        ("model:{}/causal", "is a LlamaForCausalLM"),
    ],
)
def test_unusable_models_are_rejected_before_loading(tmp_path, entry, message):
    save_classifier(tmp_path / "two", ["bad", "good"])
    save_classifier(tmp_path / "one", ["score"])
    random_model("llama").save_pretrained(tmp_path / "causal")
    with pytest.raises(RewardError, match=message):
        RewardFunctions((entry.format(tmp_path),)).load()


def test_a_device_binds_models_by_folder_or_hub_name(tmp_path, monkeypatch):
    (tmp_path / "judge").mkdir()
    monkeypatch.chdir(tmp_path)
    bindings = parse_bindings([], [], ["rows=model:judge:good", "rows=model:owner/name"])
    assert bindings.rewards == {"rows": [f"model:{tmp_path}/judge:good", "model:owner/name"]}
    assert resolve_reward_path("model.py:score", tmp_path) == f"{tmp_path}/model.py:score"
    with pytest.raises(EdgeError, match="no such folder"):
        parse_bindings([], [], ["rows=model:./absent"])
