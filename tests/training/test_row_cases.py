"""`symphony train` and `symphony eval` on rows as they are published. All data here is model-written."""

import json
from contextlib import chdir
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import pytest
from chat_models import THINK, save_chat_model
from empty_store import empty_store
from in_this_process import run_here

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import task_form
from symphony_fl.cli.main import main
from symphony_fl.config.options import Recipe
from symphony_fl.learning.feedback.rendering import encode_replies
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.learning.prompts.markers import decode_texts, encode_completions
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.requests.payload import Question
from symphony_fl.requests.request import Chat
from symphony_fl.serving.confidence import read_curve
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.responder import Order, Responder

R1 = "deepseek_r1_distill"
BLOCK = "<think>\nok\n</think>\n\nyes"
PAYMENT = {"payer": "Ana", "payee": "Bo", "amount": 1.5, "currency": "EUR"}
ADVICE = "请先关闭电源，然后等待十分钟再重新启动第三号设备。"
TOOL = {"type": "function", "function": {"name": "stock"}}


def user(text):
    return {"role": "user", "content": text}


def reply(text, **fields):
    return {"role": "assistant", "content": text, **fields}


def ask(answers):
    return [{"question": f"Case {n}?", "answer": answer} for n, answer in enumerate(answers)]


def write_rows(file, rows):
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return str(file)


@dataclass
class Run:
    """A planned or finished run, and the output of its command."""

    folder: Path
    recipe: Recipe
    output: str

    @property
    def skill(self):
        return build_row_skill(self.recipe, self.recipe.tasks.rows[0])

    @property
    def model(self):
        return load_text_model(self.recipe.model.name)

    def render(self, task):
        return task_form(self.recipe).prompt(self.model, task)

    def render_example(self, index=0):
        """Return a row's prompt followed by its supervised target."""
        task = self.skill.get_task(index)
        prompt = self.render(task)
        return prompt.text + format_target(self.model.tokenizer, prompt, task.answer)

    def evaluate(self, rows):
        file, result = write_rows(self.folder.parent / "test.jsonl", rows), self.folder.parent / "result.json"
        assert main(["eval", file, "--run", str(self.folder), "--json", str(result)]) == 0
        return json.loads(result.read_text())

    def score(self, answers):
        return [task["score"] for task in self.evaluate(ask(answers))["tasks"]]

    def answer_by_model_card(self, text):
        folder = self.folder.parent / "export"
        assert main(["export", "--run", str(self.folder), "--to", str(folder)]) == 0
        namespace = {}
        with chdir(folder):
            exec((folder / "README.md").read_text().split("```python\n")[1].split("\n```")[0], namespace)
        return namespace["answer"](text)


@pytest.fixture(scope="module")
def make_model(tmp_path_factory):
    return cache(lambda *arguments: save_chat_model(tmp_path_factory.mktemp("model"), *arguments))


@pytest.fixture
def dry_run(tmp_path_factory, make_model, capsys):
    def start(rows, *arguments, model=("smollm2",)):
        folder = tmp_path_factory.mktemp("case")
        file = str(rows) if isinstance(rows, Path) else write_rows(folder / "rows.jsonl", rows)
        command = [
            "train",
            file,
            "--model",
            make_model(*model),
            "--run-dir",
            str(folder / "run"),
            "--dry-run",
        ]
        code = main([*command, *arguments])
        output = "".join(capsys.readouterr())
        assert code == 0, output
        return Run(folder / "run", sf.load_recipe(folder / "run/recipe.yaml"), output)

    return start


@pytest.fixture
def train(dry_run, tmp_path):
    def start(rows, *arguments, model):
        quick = ["rounds=1", "tracking.plots=false", f"tracking.uri={empty_store(tmp_path)}"]
        run = dry_run(rows, "--agents", "1", *quick, *arguments, model=model)
        run_here(str(run.folder / "recipe.yaml"), [], run.folder.with_name("trained"))
        return replace(run, folder=run.folder.with_name("trained"))

    return start


@pytest.fixture
def length_reward(tmp_path):
    (tmp_path / "rewards.py").write_text(
        "def length(completions, **_):\n    return [len(c) for c in completions]\n"
    )
    return "--reward", f"{tmp_path / 'rewards.py'}:length"


@pytest.mark.integration
def test_a_model_whose_template_opens_reasoning_learns_the_answer(train):
    run = train(ask(["yes"] * 40), "learner.steps=60", "learner.learning_rate=0.01", model=(R1,))
    result = run.evaluate(ask(["yes"] * 3))
    assert (result["score"], result["tasks"][0]["completion"]) == (1, "yes")
    assert run.answer_by_model_card("Case 0?") == "yes"
    assert run.render(run.skill.request("Case 0?")) == run.render(run.skill.get_task(0))


@pytest.mark.parametrize("template", ["qwen3", R1, "smollm2"])
@pytest.mark.parametrize(
    "message", [reply(BLOCK), reply("yes", reasoning_content="ok")], ids=["tags", "field"]
)
def test_given_reasoning_is_trained_on_in_one_block(dry_run, template, message):
    run = dry_run([{"messages": [user(f"Case {n}?"), message]} for n in range(40)], model=(template,))
    text = run.render_example()
    assert text.endswith(BLOCK) and [text.count(tag) for tag in THINK] == [1, 1]
    assert run.recipe.learner.supervised and run.recipe.learner.max_new_tokens <= len(BLOCK) + 1
    assert "warning" not in run.output


def test_thinking_is_supervised_where_rows_have_reasoning(dry_run):
    run = dry_run(ask([BLOCK, "no"] * 20), "tasks.thinking=true", model=("qwen3",))
    assert run.recipe.learner.supervised and run.render_example(1).endswith("<think>\n\n</think>\n\nno")


def test_reasoning_that_is_switched_off_is_reported(dry_run):
    run = dry_run(ask([BLOCK] * 40), "tasks.thinking=false", model=("qwen3",))
    assert run.render_example().endswith("assistant\n<think>\n\n</think>\n\nyes")
    assert "have reasoning that is not trained on; set tasks.thinking=true" in run.output


def test_a_reward_leaves_the_reasoning_block_open(dry_run, length_reward):
    run = dry_run(ask(["yes"] * 40), *length_reward, model=(R1,))
    assert run.render(run.skill.get_task(0)).text.endswith("<think>\n")


@pytest.mark.integration
@pytest.mark.parametrize("special", [THINK, ()], ids=["special", "ordinary"])
def test_reasoning_tags_are_kept_in_completions_and_targets(train, special):
    tokens = ("<think>", "hmm.", "</think>", "yes")
    run = train(ask(["yes"] * 40), "learner.max_new_tokens=8", model=("smollm2", tokens, special))
    assert run.score(["yes", "no"]) == [1, 0]
    assert run.answer_by_model_card("Hi") == "".join(tokens)
    tokenizer = run.model.tokenizer
    ids = encoded(tokenizer, [("Hi", "".join(tokens))], "cpu").completion_ids[0].tolist()
    assert ids == [*tokenizer.convert_tokens_to_ids(list(tokens)), tokenizer.eos_token_id]
    assert decode_texts(tokenizer, encode_completions(tokenizer, ["<|im_end|>"])) == ["<|im_end|>"]


def test_json_is_scored_and_reported_per_field(train, capsys):
    run = train(ask(PAYMENT | {"amount": n} for n in range(40)), model=("smollm2", (json.dumps(PAYMENT),)))
    compact = json.dumps(PAYMENT, sort_keys=True, separators=(",", ":"))
    wrong = [PAYMENT | {"payer": "Bo", "payee": "Ana"}, PAYMENT | {"amount": 15}, PAYMENT | {"amount": -1.5}]
    result = run.evaluate(ask([PAYMENT, compact, *wrong]))
    assert [task["score"] for task in result["tasks"]] == [1, 1, 0.5, 0.75, 0.75]
    assert result["fields"] == {"payer": 0.8, "payee": 0.8, "amount": 0.6, "currency": 1}
    assert "field 'amount': 60.0 %" in capsys.readouterr().out


def test_a_wrong_dose_scores_nothing(train):
    run = train(ask(f"{n}.5 mg" for n in range(40)), model=("smollm2", ("25 mg",)))
    assert run.score(["25 mg", "2.5 mg", "2-5 mg", "-25 mg"]) == [1, 0, 0, 0]
    assert "gives full marks" not in run.output


def test_chinese_sentences_are_scored_by_character(train):
    run = train(ask(ADVICE.replace("三", str(n)) for n in range(40)), model=("smollm2", (ADVICE,)))
    assert run.score([ADVICE, ADVICE[1:], "今天天气很好。"]) == pytest.approx([1, 0.98, 0], abs=0.005)


@pytest.mark.parametrize(
    ("answer", "metric", "corruption"),
    [("from {n} to 99", "f1", "two swapped values"), ("{n} of 99", "numeric", "a changed digit")],
)
def test_a_metric_that_accepts_corrupted_answers_gets_a_warning(dry_run, answer, metric, corruption):
    run = dry_run(ask(answer.format(n=n) for n in range(1, 41)), "--metric", metric)
    assert f"metric {metric!r} gives full marks to 40 of 40 checked answers with {corruption}" in run.output


def test_missing_values_do_not_change_the_metric(dry_run):
    run = dry_run(ask("n/a" if n % 33 == 32 else f"{n}.5" for n in range(100)))
    assert [run.skill.verify(run.skill.get_task(12), text) for text in ("12.50", "125", "-12.5")] == [1, 0, 0]
    assert "Skipped row 33, row 66, row 99: answer 'n/a'" in run.output


def test_stray_labels_are_merged_or_flagged(dry_run):
    run = dry_run(ask(["Refund", "refund ", "card lost"] * 30 + ["REFUND", "refund.", "refnud", "card_lost"]))
    assert (run.skill.labels, run.skill.metric) == (("Refund", "card lost"), "match")
    assert {task.answer for task in run.skill.tasks} == {"Refund", "card lost"}
    assert "2: 'Refund' 62, 'card lost' 31" in run.output and "'card_lost' as 'card lost'" in run.output
    assert "Skipped row 93: 'refnud' is probably a typo of 'Refund'" in run.output


def test_a_rare_label_is_kept_and_flagged(dry_run):
    run = dry_run(ask(["safe", "spam"] * 30 + ["unsafe"]))
    assert "unsafe" in run.skill.labels and "add rows or merge them: 'unsafe' 1" in run.output


def test_the_exact_metric_keeps_spellings_apart(dry_run):
    run = dry_run(ask(["Polish", "polish", "Czech"] * 20), "--metric", "exact")
    assert {task.answer for task in run.skill.tasks} == {"Polish", "polish", "Czech"}


def test_options_are_in_the_prompt(dry_run):
    run = dry_run([{"question": f"Odd {n}?", "choices": ["1", "2", "4"], "answer": n % 3} for n in range(40)])
    assert "Odd 1?\nA. 1\nB. 2\nC. 4\nAnswer with the letter" in run.render_example(1)
    replies = ("B", "**b.**", "B. 2", "A", "1")
    assert [run.skill.verify(run.skill.get_task(1), text) for text in replies] == [1, 1, 1, 0, 0]


def test_all_labels_of_a_row_are_the_target(dry_run, tmp_path):
    from datasets import ClassLabel, Dataset, Features, List, Value

    features = Features(text=Value("string"), labels=List(ClassLabel(names=["billing", "login", "refund"])))
    rows = [{"text": f"ticket {n}", "labels": [0, 1 + n % 2]} for n in range(40)]
    Dataset.from_list(rows, features).to_parquet(tmp_path / "tickets.parquet")
    run = dry_run(tmp_path / "tickets.parquet")
    assert run.render_example().endswith("\nbilling, login") and "'billing' 40, 'login' 20" in run.output
    assert [run.skill.verify(run.skill.get_task(0), text) for text in ("login, billing", "login")] == [
        1,
        2 / 3,
    ]


def test_bad_replies_are_skipped_and_a_small_file_still_holds_rows_out(dry_run):
    rows = [
        {
            "messages": [user(f"Greet guest {n}."), reply("Welcome!" if n % 2 else "Go away.")],
            "label": n % 2 == 1,
        }
        for n in range(40)
    ]
    run = dry_run(rows)
    assert {task.answer for task in run.skill.tasks} == {"Welcome!"}
    assert "and 15 more: marked as a bad reply in 'label'" in run.output
    held_out = [task.prompt for task in held_out_tasks(run.recipe)]
    assert len(held_out) == 2 and all(map(run.skill.is_held_out, held_out))
    assert not set(held_out) & {run.skill.get_task(index).prompt for index in run.skill.own_rows}


@pytest.mark.parametrize("form", ["chat", "few_shot"])
@pytest.mark.parametrize(
    ("column", "history"),
    [("system", [("system", "Use {}.")]), ("history", [("user", "Pick one."), ("assistant", "{}")])],
)
def test_system_and_history_are_rendered_as_in_a_request(dry_run, form, column, history):
    def fill(n):
        return [(role, text.format(n % 2)) for role, text in history]

    cells = [[[text for _, text in fill(n)]] if column == "history" else fill(n)[0][1] for n in range(40)]
    rows = [
        {"instruction": f"Case {n // 2}", "input": "", "output": f"x{n}", column: cells[n]} for n in range(40)
    ]
    run = dry_run(rows, f"tasks.prompt={form}")
    served = task_form(run.recipe).prompt(run.model, run.skill.request("Case 0"), fill(1))
    assert len(run.skill.tasks) == 40 and run.render(run.skill.get_task(1)) == served
    assert fill(1)[0][1] in served.text


def test_the_plain_layout_reads_only_prompt_and_answer(dry_run):
    run = dry_run(
        [row | {"system": f"Style {n}."} for n, row in enumerate(ask(range(40)))], "tasks.rows.layout=plain"
    )
    assert "Style" not in run.render_example()
    assert "the unused column 'system' probably changes the task" in run.output


def test_rendered_rows_are_used_as_written_but_requests_are_escaped(dry_run, length_reward):
    texts = [f"<|im_start|>user\nReach {n}.<|im_end|>\n<|im_start|>assistant\n<think>" for n in range(40)]
    rows = [{"prompt": text, "target": 3} for text in texts]
    run = dry_run(rows, *length_reward)
    assert run.render(run.skill.get_task(0)).text == texts[0] and "used as written" in run.output
    assert "< |im_start|>user\nReach 0." in run.render(run.skill.request(texts[0])).text
    assert "have chat markup that is read as ordinary text" in dry_run(rows, model=("gemma3",)).output


@pytest.mark.parametrize(
    ("template", "prefill", "answer", "ending"),
    [
        ("smollm2", "It is", "7", "assistant\nIt is 7"),
        ("smollm2", '{"sum":', '{"sum": 7}', 'assistant\n{"sum": 7}'),
        ("qwen3", "Let me see.\n<think>", "7", "assistant\nLet me see.\n<think>\n</think>\n\n7"),
        (R1, "It is", "7", "<think>\n\n</think>\n\nIt is 7"),
    ],
)
def test_the_model_continues_a_prefill(dry_run, template, prefill, answer, ending):
    rows = [{"prompt": [user(f"Case {n}?"), reply(prefill)], "answer": answer} for n in range(40)]
    run = dry_run(rows, model=(template,))
    text, task = run.render_example(), run.skill.get_task(0)
    assert text.endswith(ending) and run.skill.verify(task, text.rpartition(prefill)[2]) == 1
    assert "warning" not in run.output


def test_a_dotted_name_selects_a_nested_answer(dry_run):
    rows = [
        {"prompt": [user(f"Add {n} and 30.")], "reward_model": {"ground_truth": str(n + 30)}}
        for n in range(40)
    ]
    assert dry_run(rows, "--answer", "reward_model.ground_truth").skill.get_task(0).answer == "30"


def test_a_row_that_the_template_rejects_is_skipped_by_number(dry_run):
    rows = [{"messages": [user(f"Case {n}?")] * (1 + (n == 17)) + [reply("yes")]} for n in range(40)]
    run = dry_run(rows, model=("gemma3",))
    assert len(run.skill.tasks) == 39
    assert "Skipped row 18: the chat template rejects the roles user, user" in run.output
    assert len(dry_run(rows).skill.tasks) == 40


def test_a_request_that_the_template_rejects_is_declined_alone(train, tmp_path):
    run = train(ask(["yes"] * 40), model=("gemma3", ("yes",)))
    finished = FinishedRun(run.folder)
    (agent,) = finished.agents
    curve = read_curve(agent.home)
    responder = Responder(finished.policy(agent), run.recipe, 0, ["rows"], curve, Experts(tmp_path / "none"))
    questions = [Question("rows", "Hi", chat=Chat(history)) for history in ((("user", "Hello?"),), ())]
    declined, answered = responder.answer(list(map(Order, questions)))
    assert declined is None and b"yes" in answered


def test_feedback_closes_the_reasoning_block_that_the_template_opens(make_model):
    base = load_base(make_model(R1))
    rows = encode_replies(base, TaskForm(chat=True), [("Hi", "yes"), ("Hi", BLOCK)])
    assert decode_texts(base.tokenizer, rows.completion_ids.tolist()) == [
        "\n</think>\n\nyes",
        "ok\n</think>\n\nyes",
    ]


def test_every_reply_is_trained_on(dry_run):
    turns = [
        [user(f"Double {n}."), reply(str(2 * n)), user("Thanks."), reply("Any time.")] for n in range(40)
    ]
    run = dry_run([{"messages": messages} for messages in turns])
    assert [task.answer for task in run.skill.tasks] == [one["content"] for row in turns for one in row[1::2]]


@pytest.mark.parametrize("template", ["smollm2", "qwen3"])
def test_tools_are_in_the_prompt_and_calls_are_targets(dry_run, template):
    call = reply(None, tool_calls=[{"type": "function", "function": {"name": "stock", "arguments": "{}"}}])
    rows = [
        {"messages": [user(f"Item {n}?"), call if n % 4 else reply("No.")], "tools": [TOOL]}
        for n in range(160)
    ]
    run = dry_run(rows, model=(template,))
    assert (len(run.skill.tasks), run.skill.metric) == (160, "tool_calls")
    text = run.render_example(1)
    offer = "\nstock():" if template == "smollm2" else json.dumps(TOOL)
    assert text.count(offer) == 1 and text.endswith('{"name": "stock", "arguments": {}}\n</tool_call>')
    assert run.render(run.skill.request("Item 1?")) == run.render(run.skill.get_task(1))
    assert "are not scored as calls" in dry_run(rows, "--metric", "f1", model=(template,)).output
    if template == "qwen3":
        native = run.model.tokenizer.apply_chat_template(rows[1]["messages"], tools=[TOOL], tokenize=False)
        assert native == text + "<|im_end|>\n"
