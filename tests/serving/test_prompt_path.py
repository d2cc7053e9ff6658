"""A run, `eval`, `chat`, `ask`, the gateway and the model card's plain PEFT code give the same answers."""

from __future__ import annotations

import io
import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import fmean

import pytest
from answering_run import answering_run
from device import health
from devices_on_grid import Devices
from empty_store import empty_store
from fastapi.testclient import TestClient
from pretrained import smollm2_or_skip
from trained_run import (
    CHAT,
    NO_SYSTEM_ROLE,
    TEST,
    Trained,
    export_answerer,
    save_model,
    train,
    write_rows,
)

from clients.home.founding import found
from symphony_fl.build.local_data import set_bindings
from symphony_fl.cli.main import main
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.bindings import write_bindings
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.learning.skills import SKILLS
from symphony_fl.storage.folders import home_folder

pytestmark = pytest.mark.loopback


def assert_same_accuracy(run: Trained, folder: Path) -> None:
    answer = export_answerer(folder / "export", "--run", run.folder)
    replies = [answer(text) for text, _ in TEST]
    right = [reply.strip() == label for reply, (_, label) in zip(replies, TEST, strict=True)]
    assert 0 < run.accuracy == fmean(right) == run.call("eval", run.test)["score"] < 1
    assert "".join(str(int(one)) for one in right) == run.solved
    assert replies == run.list_completions(run.test) == run.list_completions()


@pytest.fixture(autouse=True)
def restore_globals() -> Iterator[None]:
    yield
    set_bindings(Bindings())
    for name in ("intents", "file"):
        SKILLS.pop(name, None)


@pytest.fixture
def run(trained_run: Trained) -> Trained:
    return trained_run


def test_run_eval_and_plain_peft_agree(run: Trained, tmp_path: Path) -> None:
    assert_same_accuracy(run, tmp_path)


@pytest.mark.weekly  # families/test_matrix.py covers its chat template in every run of CI
def test_run_eval_and_plain_peft_agree_on_smollm2(tmp_path: Path) -> None:
    smollm2_or_skip()
    assert_same_accuracy(train(tmp_path, "smollm2", steps=10, learning_rate=0.002), tmp_path)


def test_the_run_publishes_its_partition_and_row_counts(run: Trained) -> None:
    assert (run.folder / "plots/partition.png").is_file()
    vectors = json.loads((run.folder / "capabilities.json").read_text()).values()
    assert [vector["intents"]["attempts"] for vector in vectors] == [len(TEST)] * 2


def test_chat_uses_the_run_prompts(
    run: Trained, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    expected = run.list_completions()
    capsys.readouterr()
    monkeypatch.setattr("sys.stdin", io.StringIO("\n".join(["x" * 2000, *(text for text, _ in TEST)])))
    assert main(["chat", "--no-constrain", "--run", str(run.folder)]) == 0
    _, too_long, *replies, _ = capsys.readouterr().out.split("> ")
    assert "the model's context of 1024" in too_long
    assert [reply.rpartition("  (")[0] for reply in replies] == [text.strip() for text in expected]


def test_ask_and_the_gateway_get_the_whole_text(run: Trained, tmp_path: Path) -> None:
    results = [run.call("eval", "--agent", agent)["tasks"] for agent in range(2)]
    expected = [[task["prediction"] for task in tasks] for tasks in zip(*results, strict=True)]
    parts = parts_of(run.folder, f"sqlite:///{tmp_path / 'requests.db'}")
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ('requester',))}"}
    with TestClient(create_app(parts, "http://testserver")) as client:
        for (text, _), replies in zip(TEST, expected, strict=True):
            (step,) = run.call("ask", text)["steps"]
            assert step["question"] == text and step["answer"] in replies
            body = {"messages": [{"role": "user", "content": text}]}
            response = client.post("/v1/chat/completions", json=body, headers=headers).json()
            assert response["choices"][0]["message"]["content"] in replies
    assert main(["ask", "x" * 2000, "--run", str(run.folder)]) == 1


@pytest.mark.parametrize(
    ("header", "options"),
    [
        ("prompt,answer", []),
        ("a,b", ["--prompt", "a", "--answer", "b"]),
        ("a,intent", ["--template", "Say: {a}?"]),
    ],
)
def test_eval_maps_other_columns(run: Trained, tmp_path: Path, header: str, options: list[str]) -> None:
    assert run.call("eval", write_rows(tmp_path / "other.csv", TEST, header), *options) == run.call("eval")


def test_eval_takes_the_whole_file(run: Trained, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = write_rows(tmp_path / "large.csv", [*TEST * 300, ("x" * 2000, "sky")])
    assert run.call("eval", file)["score"] == pytest.approx(run.accuracy * 1200 / 1201)
    assert "1 tasks exceed the context" in capsys.readouterr().err
    assert len(run.list_completions(file, "--most", 3)) == 3


def test_eval_takes_reward_functions(
    run: Trained, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "r.py").write_text("def f(points, **kwargs): return [int(p) or None for p in points]")
    file = write_rows(tmp_path / "points.csv", [("a", "3"), ("b", "-1"), ("c", "0")], "text,points")
    options = ["--metric", "reward", "--reward-weight", 2, "--reward-range", -2, 6]
    result = run.call("eval", file, "--reward", f"{tmp_path}/r.py:f", *options)
    assert [(task["reward"], task["score"]) for task in result["tasks"]] == [(6, 1), (-2, 0), (None, 0)]
    run.call(
        "eval", write_rows(file, [("c", "0")], "text,points"), "--reward", f"{tmp_path}/r.py:f", *options
    )
    assert capsys.readouterr().err.count("warning: every reward was None") == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--metric", "reward"], "needs --reward"),
        (["--skill", "sort"], "one of intents"),
        (["--answer", "gold"], "gold"),
        (["--template", "{"], "stray"),
        (["--reward-weight", "2"], "reward_weights"),
        (["--reward-range", "0", "2"], "needs --metric reward"),
        (["--device", "absent"], "holds no adapter"),
    ],
)
def test_eval_rejects_bad_options(
    run: Trained, capsys: pytest.CaptureFixture[str], options: list[str], message: str
) -> None:
    assert main(["eval", str(run.test), "--run", str(run.folder), *options]) == 2
    assert message in capsys.readouterr().err


def test_a_device_evaluates_and_exports_its_adapter(run: Trained, tmp_path: Path) -> None:
    expected = run.list_completions()
    home = tmp_path / "homes/run"
    shutil.copytree(home_folder(run.folder, 0) / "adapter", home / "adapter")
    found(home, "run", (run.folder / "recipe.json").read_text(), has_state=False)
    private = {"intents": str(write_rows(tmp_path / "private.csv", TEST[:2]))}
    write_bindings(tmp_path, Bindings(private, private, {}))
    assert run.list_completions("--device", tmp_path) == expected[:2]
    answer = export_answerer(tmp_path / "export", "--device", tmp_path)
    assert [answer(text) for text, _ in TEST] == expected
    assert ".csv" not in (tmp_path / "export/README.md").read_text()


@pytest.mark.integration
def test_devices_answer_each_other_with_the_run_prompts(tmp_path: Path) -> None:
    pytest.importorskip("iroh")
    words = ["abc", "hgfe", "cab", "bead"]
    files = [
        {"intents": str(write_rows(tmp_path / f"{name}.csv", [(word, word[::-1]) for word in part]))}
        for name, part in (("train", words[1:]), ("test", words[:1]))
    ]
    for number in range(2):
        (tmp_path / f"dev{number}").mkdir(mode=0o700)
        write_bindings(tmp_path / f"dev{number}", Bindings(files[0], files[1], {}))
    options = "agents=2 rounds=1 topology=full exchange.transport=iroh ledger=true requests=true tasks.skills=[intents]"
    rows = "tasks.rows=[{name: intents, template: '<reverse>{text}=', answer: intent, max_new_tokens: 8}]"
    devices, result = Devices(tmp_path, 2), tmp_path / "result.json"
    try:
        devices.play(load_recipe("smoke", [*options.split(), rows]), empty_store(tmp_path), "run")
        deadline = time.monotonic() + 120
        while health(devices.device(0))["society"]["neighbours"] < 1:
            assert time.monotonic() < deadline
            time.sleep(0.2)
        SKILLS.pop("intents", None)
        assert main(["ask", words[0], "--device", str(devices.device(0)), "--json", str(result)]) == 0
    finally:
        devices.close()
    reply = json.loads(result.read_text())["text"]
    assert main(["eval", "--device", str(devices.device(1)), "--json", str(result)]) == 0
    assert [task["completion"] for task in json.loads(result.read_text())["tasks"]] == [reply]


@pytest.mark.parametrize("template", ["", CHAT, NO_SYSTEM_ROLE], ids=["plain", "chat", "no-system-role"])
def test_built_in_skills_share_the_prompt_path(tmp_path: Path, template: str) -> None:
    settings = [f"model.name={save_model(tmp_path / 'model', template)}", "tasks.skills=[gsm8k]"]
    answering_run(
        tmp_path / "run",
        [{"gsm8k": 0.5}],
        settings + ["tasks.prompt=chat", "tasks.system=Hi"] * bool(template),
    )
    (tmp_path / "run/result.json").write_text('{"bytes_sent_per_agent": 0}')
    rows = [("Mira has 3 mugs. She buys 2. How many now?", "3 + 2 = 5\n#### 5")]
    run = Trained(tmp_path / "run", write_rows(tmp_path / "test.csv", rows, "question,answer"), 0, "")
    (task,) = run.call("eval", run.test)["tasks"]
    assert task["answer"] == "5"
    assert task["completion"] == export_answerer(tmp_path / "export", "--run", run.folder)(rows[0][0]) != ""
