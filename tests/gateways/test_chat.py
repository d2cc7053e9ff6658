"""OpenAI's chat contract, through its client, against plain Transformers on a small random model."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import httpx
import openai
import pytest
from answering_run import answering_run
from random_models import character_tokenizer, save_random_model

from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving import completions

TEMPLATE = "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}<eos>{% endfor %}a:"
HELLO = [{"role": "user", "content": "hello"}]


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("chat")
    save_random_model(folder / "model", "llama", initializer_range=0.3, max_position_embeddings=256)
    tokenizer = character_tokenizer()
    tokenizer.chat_template = TEMPLATE
    tokenizer.save_pretrained(folder / "model")
    rows = [{"name": name, "template": name + ": {text}", "max_new_tokens": 12} for name in ("talk", "label")]
    settings = [
        f"model.name={folder / 'model'}",
        "tasks.skills=[talk,label]",
        f"tasks.rows={json.dumps(rows)}",
    ]
    settings += ["tasks.prompt=chat", "tasks.system=Run", "learner.max_new_tokens=12"]
    answering_run(folder / "run", [{"talk": 0.9, "label": 0.9}, {"talk": 0.1}], settings)
    yield folder / "run"
    for row in rows:
        SKILLS.pop(row["name"], None)


@pytest.fixture
def client(served, parts):
    token = parts.access.issue(parts.access.did, ["requester"])
    with openai.OpenAI(base_url=f"{served}/v1", api_key=token, max_retries=0) as client:
        yield client


@pytest.fixture
def ask(client):
    return lambda messages=HELLO, model="talk", **options: client.chat.completions.create(
        model=model, messages=messages, **options
    )


def read_texts(response):
    return [choice.message.content for choice in response.choices]


def test_system_messages_and_history_reach_the_model(ask, run):
    from transformers import AutoModelForCausalLM, AutoTokenizer

    turns = [("developer", "Be kind"), ("user", "one"), ("assistant", "two"), ("user", "three")]
    response = ask([{"role": role, "content": text} for role, text in turns], max_tokens=9)
    tokenizer = AutoTokenizer.from_pretrained(run.parent / "model")
    prompt = "s:Run\n\nBe kind<eos>u:one<eos>a:two<eos>u:talk: three<eos>a:"
    ids = tokenizer(prompt, add_special_tokens=False, return_tensors="pt")["input_ids"]
    model = AutoModelForCausalLM.from_pretrained(run.parent / "model")
    new = model.generate(ids, max_new_tokens=9, do_sample=False)[0, ids.shape[1] :]
    assert read_texts(response) == [tokenizer.decode(new, skip_special_tokens=True)]
    assert (response.usage.prompt_tokens, response.usage.completion_tokens) == (ids.shape[1], len(new))


def test_token_limits_and_stop_strings_set_the_finish_reason(ask):
    whole = ask(max_tokens=30)
    (text,) = read_texts(whole)
    assert (whole.choices[0].finish_reason, whole.usage.completion_tokens) == ("length", 30)
    assert ask().usage.completion_tokens == 12
    assert ask(max_tokens=30, max_completion_tokens=3).usage.completion_tokens == 3
    assert ask(max_tokens=100_000, temperature=0).usage.total_tokens <= 256
    stop = text[8:11]
    stopped = ask(max_tokens=30, stop=stop)
    assert (read_texts(stopped), stopped.choices[0].finish_reason) == ([text.partition(stop)[0]], "stop")
    chunks = ask(max_tokens=30, stop=[stop], stream=True)
    assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks) == text.partition(stop)[0]


def test_sampling_options(ask):
    sampled = read_texts(ask(temperature=1.5, n=3, seed=1))
    assert len(set(sampled)) == 3
    assert read_texts(ask(temperature=1.5, n=3, seed=1)) == sampled
    assert read_texts(ask(temperature=1.5, seed=1)) == sampled[:1] != read_texts(ask(temperature=1.5, seed=2))
    assert read_texts(ask(temperature=1.5, top_p=0)) == read_texts(ask())


def test_tokens_arrive_before_generation_ends(ask, monkeypatch):
    received, generate = threading.Event(), completions.generate_answers

    def wait_for_the_client(*args, **kwargs):
        rollout = generate(*args, **kwargs)
        assert received.wait(120)
        return rollout

    options = {"temperature": 1.0, "n": 2, "seed": 3}
    expected, texts = ask(**options), ["", ""]
    monkeypatch.setattr(completions, "generate_answers", wait_for_the_client)
    for chunk in ask(**options, stream=True, stream_options={"include_usage": True}):
        for choice in chunk.choices:
            texts[choice.index] += choice.delta.content or ""
        if any(texts):
            received.set()
    assert texts == read_texts(expected) and chunk.usage == expected.usage


def test_concurrent_requests_share_a_batch_and_keep_their_answers(ask, parts, monkeypatch):
    requests = [[{"role": "user", "content": "x" * length}] for length in range(1, 7)]
    expected = [read_texts(ask(messages, "talk@agent-0", temperature=1, seed=5)) for messages in requests]
    sizes, generate, network = [], completions.generate_answers, parts.desk.agents

    def count_rows(forward, tokenizer, prompts, **kwargs):
        sizes.append(len(prompts))
        return generate(forward, tokenizer, prompts, **kwargs)

    monkeypatch.setattr(completions, "generate_answers", count_rows)
    with ThreadPoolExecutor(6) as pool:
        with network._lock:  # as while the model is busy
            futures = [pool.submit(ask, one, "talk@agent-0", temperature=1, seed=5) for one in requests]
            while len(network._calls) < 6 and not any(future.done() for future in futures):
                threading.Event().wait(0.01)
        assert [read_texts(future.result()) for future in futures] == expected
    assert sizes == [6]


def test_the_model_selects_a_skill_or_an_agent(client, ask, parts):
    assert [model.id for model in client.models.list()] == ["symphony", "talk", "label", "agent-0", "agent-1"]
    for name, skill, agent in (("talk@agent-1", "talk", 1), ("label", "label", 0)):
        entry = parts.store.get(ask(model=name).id.removeprefix("chatcmpl-"))
        (step,) = entry.outcome["steps"]
        assert (step["skill"], step["answers"][0]["agent"]) == (skill, parts.run.agents[agent].did)
    with pytest.raises(openai.InternalServerError, match="no agent offered"):
        ask(model="label@agent-1")


def test_nulls_are_accepted_and_unsupported_options_are_named(ask):
    names = "stream max_tokens temperature top_p stop n seed tools logprobs stream_options".split()
    assert read_texts(ask(extra_body=dict.fromkeys(names))) == read_texts(ask())
    assert "warnings" not in ask(frequency_penalty=0, user="me").model_extra
    (warning,) = ask(frequency_penalty=1).model_extra["warnings"]
    assert "frequency_penalty" in warning
    assert "'gpt' not found" in ask(model="gpt").model_extra["warnings"][0]


@pytest.mark.parametrize(("bound", "step"), [("minimum", -1), ("maximum", 1)])
def test_seed_limits_match_the_openapi_description(ask, served, bound, step):
    description = httpx.get(f"{served}/openapi.json", trust_env=False).json(parse_float=Decimal)
    limit = int(description["components"]["schemas"]["ChatRequest"]["properties"]["seed"]["anyOf"][0][bound])
    assert abs(limit) >= 1 << 62, "released programs may send seeds up to this size"
    assert len(ask(temperature=1, seed=limit).choices) == 1
    with pytest.raises(openai.BadRequestError, match="seed"):
        ask(temperature=1, seed=limit + step)


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(
    ("options", "status", "message"),
    [
        (
            {"messages": [{"role": "system", "content": "x" * 300}, *HELLO]},
            400,
            "exceeds the model's context",
        ),
        ({"messages": [{"role": "system", "content": "x" * 200_000}, *HELLO]}, 400, "history must"),
        ({"temperature": 3}, 400, "temperature"),
    ],
)
def test_errors_have_a_message(ask, stream, options, status, message):
    with pytest.raises(openai.APIStatusError) as caught:
        ask(stream=stream, **options)
    assert caught.value.status_code == status and message in caught.value.body["message"]
