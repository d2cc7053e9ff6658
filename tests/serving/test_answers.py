"""`eval`, `predict`, `chat`, `load`, `ask`, the gateway and MLflow's model read one answer in a completion."""

import io
import json
from dataclasses import replace

import mlflow
import pytest
from answering_run import answering_run
from chat_models import save_chat_model
from fastapi.testclient import TestClient
from hypothesis import given
from hypothesis import strategies as st
from trained_run import Trained, write_rows

import symphony_fl as sf
from symphony_fl.cli.main import main
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.identity.canonical import pack
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.answers import extract_answer, extract_number, score_answer
from symphony_fl.learning.skills.text import without_thoughts
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.payload import Question, Reply, read_reply
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.storage.folders import home_folder
from symphony_fl.tracking.mlflow_model import write_model_files

QUESTION = "What is it?"
DIGITS, NO_YES = list("01234567"), ["no", "yes"]
TAGGED = "<think>It ends in an even digit.</think>\n<answer>yes</answer>"
CASES = {  # completion, metric, labels, has a reward function, answer, is replaced
    "sum": ("1 + 4 = 5", "numeric", DIGITS, True, "5", False),
    "sum-outside-labels": ("9 + 9 = 18.", "numeric", DIGITS, True, "18", False),
    "sum-without-labels": ("1 + 4 = 5", "numeric", [], True, "5", False),
    "tags": (TAGGED, "match", NO_YES, True, "yes", False),
    "xml": ("<reasoning>\nadd\n</reasoning>\n<answer>\n7\n</answer>\n", "numeric", DIGITS, True, "7", False),
    "reward-alone": (TAGGED, "reward", [], True, TAGGED, False),
    "worked-solution": ("1 + 4 = 5\n#### 5", "numeric", [], False, "1 + 4 = 5\n#### 5", False),
    "boxed-label": (r"It is even. \boxed{Yes}", "match", NO_YES, False, "yes", False),
    "strict-spelling": ("Yes.", "exact", NO_YES, False, "yes", True),
    "no-label": ("Perhaps", "match", ["yes", "no"], False, "no", True),  # the shorter label is more probable
}


@pytest.fixture(autouse=True)
def remove_skill():
    yield
    SKILLS.pop("intents", None)


def store_run(folder, completion, metric, labels, has_reward, answer):
    """Store a run whose model always writes `completion`."""
    model = save_chat_model(folder / "model", "smollm2", [completion])
    test = write_rows(folder / "test.csv", [(QUESTION, answer)], "prompt,answer")
    (folder / "rewards.py").write_text("def one(completions, **_): return [1.0] * len(completions)")
    rows = {"name": "intents", "source": str(test), "metric": metric, "labels": labels, "max_new_tokens": 4}
    rows["rewards"] = [f"{folder}/rewards.py:one"] * has_reward
    settings = [f"model.name={model}", "tasks.prompt=chat", "tasks.skills=[intents]"]
    answering_run(folder / "run", [{"intents": 0.9}], [*settings, f"tasks.rows={json.dumps([rows])}"])
    (folder / "run/result.json").write_text('{"bytes_sent_per_agent": 0}')
    return Trained(folder / "run", test, 0, "")


@pytest.mark.parametrize("case", CASES)
def test_commands_and_programs_agree(case, tmp_path, capsys, caplog, monkeypatch):
    completion, *_, answer, replaced = CASES[case]
    run = store_run(tmp_path, *CASES[case][:-1])

    result = run.call("eval", run.test)
    assert (result["tasks"][0]["prediction"], result["score"]) == (answer, 1 - replaced)
    assert result["replaced"] == result["replaced_right"] == replaced
    assert ("1 of 1 completions give no label" in capsys.readouterr().out) == replaced

    assert (
        main(["predict", str(run.test), "--run", str(run.folder), "--to", str(tmp_path / "out.jsonl")]) == 0
    )
    assert json.loads((tmp_path / "out.jsonl").read_text())["prediction"] == answer
    assert ("wrote no label: row 2" in capsys.readouterr().err) == replaced

    monkeypatch.setattr("sys.stdin", io.StringIO(QUESTION))
    assert main(["chat", "--run", str(run.folder)]) == 0
    printed = capsys.readouterr().out
    assert f"\n> {answer}  (" in printed and (f"replaced {completion!r}" in printed) == replaced

    prediction = sf.load(run.folder)(QUESTION)
    assert (prediction.answer, prediction.completion, prediction.replaced) == (answer, completion, replaced)

    adapter = home_folder(run.folder, 0) / "adapter"
    write_model_files(adapter, run.folder / "recipe.json", agent=0, run_id=None, model_id=None)
    logged = mlflow.pyfunc.load_model(str(adapter))
    assert logged.predict([QUESTION]) == [answer]
    assert logged.predict([QUESTION], params={"constrain": False}) == [completion.strip()]
    assert caplog.text.count("replaced 1 of 1 answers") == 2 * replaced


@pytest.mark.parametrize("case", ["sum", "tags", "reward-alone", "no-label"])
def test_requests_agree(case, tmp_path):
    completion, *_, answer, replaced = CASES[case]
    run = store_run(tmp_path, *CASES[case][:-1])
    (step,) = run.call("ask", QUESTION)["steps"]
    assert (step["answer"], step["replaced"]) == (answer, replaced)

    parts = parts_of(run.folder)
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ('requester', 'core'))}"}
    with TestClient(create_app(parts, "http://testserver"), headers=headers) as client:
        body = {"messages": [{"role": "user", "content": QUESTION}]}
        whole, raw, stream = (
            client.post("/v1/chat/completions", json=body | options)
            for options in ({"n": 2}, {"constrain": False}, {"stream": True})
        )
        assert f"symphony_replaced_answers_total {3.0 * replaced}" in client.get("/metrics").text
    assert [choice["message"]["content"] for choice in whole.json()["choices"]] == [answer] * 2
    assert raw.json()["choices"][0]["message"]["content"] == completion
    chunks = [json.loads(line[6:]) for line in stream.text.splitlines() if line.startswith("data: {")]
    assert "".join(chunk["choices"][0]["delta"].get("content", "") for chunk in chunks) == answer
    assert [one["replaced"] for one in (whole.json(), raw.json(), chunks[-1])] == [2 * replaced, 0, replaced]


def test_a_reward_run_keeps_a_completion_without_a_result(tmp_path):
    run = store_run(tmp_path, "I cannot tell.", "numeric", DIGITS, True, "7")
    assert sf.load(run.folder)(QUESTION).answer == "I cannot tell."


def test_the_wire_format_is_the_released_one():
    reply = Reply((Completion("no", replaced=True),), 0.5, 9)
    payload = reply.to_bytes(Question("intents", QUESTION))
    assert payload == pack([1, [["no", 0, False]], 0.5, 9, ""]) and read_reply(payload) == reply
    assert not read_reply(pack([1, "no", 0.5])).completions[0].replaced


def test_the_best_of_many_labels_equals_brute_force(trained_run):
    model, run = sf.load(trained_run.folder), FinishedRun(trained_run.folder)
    policy = run.policy(run.agents[0])
    labels = [first + rest for first in "amsz" for rest in (*"abcdefghij", "usic", "ky")]
    for text in ("play 77", "rain 31", "other"):
        prompt = model.render_text(policy, text)
        singles, whole = (
            [
                AnswerReader(run.recipe, replace(model.skill, labels=part)).read(policy, prompt, "?", 1)
                for part in parts
            ]
            for parts in (zip(labels), [tuple(labels)])
        )
        assert whole[0].answer == max(singles, key=lambda one: one.confidence).answer


@pytest.mark.parametrize("metric", ["match", "f1", "set"])
@pytest.mark.parametrize("mark", [r"\boxed{%s}", r"$\boxed{\text{%s}}$.", "\n#### %s", "<answer>%s</answer>"])
def test_text_metrics_read_every_mark(metric, mark):
    assert score_answer(metric, ["yes"], f"It is even. {mark % 'yes'}") == 1
    assert score_answer(metric, ["yes"], f"It is even. {mark % 'no'}") == 0


def test_match_takes_one_answer_of_a_completion():
    assert score_answer("match", ["no"], "no\n\\boxed{yes}") == 0
    assert score_answer("match", [r"Even, so \boxed{yes}"], "yes") == 1
    assert score_answer("match", ["5 apples"], r"\boxed{5} apples") == 1


@given(st.lists(st.sampled_from([*"0135.,/-% \n=ek$", "####", r"\boxed{", "}", "<answer>", "</think>"])))
def test_an_extracted_number_scores_as_its_completion(parts):
    completion = "".join(parts)
    answer = extract_answer("numeric", completion)
    assert extract_number(without_thoughts(answer)) == extract_number(without_thoughts(completion).strip())
