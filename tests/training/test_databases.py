"""Self-play on a database: the plan, the proposer, writers, whole runs and devices."""

import json
import shutil
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import centre
import numpy as np
import pytest
from empty_store import empty_store
from in_this_process import play
from killing import Killing
from random_models import random_model
from shop_database import list_age_questions, run_script, write_questions, write_shop

from clients.agents.evaluation import _summarize_answers
from clients.agents.greedy_answers import Answers
from clients.home.home import Home
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.build.preflight import preflight
from symphony_fl.build.proposers import choose_places
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import REAL_CELLS, Allowed
from symphony_fl.config.recipe import RecipeError
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.learning.memory.episodes import Counts
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.grpo import Places
from symphony_fl.learning.rl.sampling import GreedyAnswer
from symphony_fl.learning.tasks.curriculum import learnability
from symphony_fl.metrics.history import History
from symphony_fl.requests.payload import Question, read_answer
from symphony_fl.serving.responder import Order, Responder
from symphony_fl.sources.databases.selfplay import proposer as proposer_module
from symphony_fl.sources.databases.selfplay.proposer import estimate_failure_rate
from symphony_fl.sources.databases.skill import LEVELS, OWNER_LEVEL
from symphony_fl.training.plan import TrainRequest, plan_training

FEW = "tasks.held_out=2"  # a plan generates its held-out questions, which takes most of its time
QUICK = "rounds=2 learner.steps=1 learner.supervised=2 learner.samples=2 tasks.held_out=2 tracking.plots=false".split()
QUICK += ["tasks.validation=3", "tasks.rows.candidates=2"]
SHORT = "learner.max_new_tokens=16"  # which a run's first checks would reject


@pytest.fixture
def shop(tmp_path):
    return write_shop(tmp_path / "shop.sqlite")


def build_learner(recipe, tmp_path):
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0))
    return recipe_learner(recipe, policy, 0, recipe_memory(recipe, tmp_path / "memory.sqlite"), {})


def test_a_database_is_recognized_by_its_content(plan, tmp_path):
    lines = []
    recipe = plan(write_shop(tmp_path / "shop.bak"), FEW, report=lines.append)
    preflight(recipe, lines.append, local=True)
    assert (recipe.selfplay.name, recipe.reward.name, recipe.tasks.validation) == ("queries", "local", 64)
    assert recipe.has_whitened_steps
    assert "3 tables and views, 1 foreign keys" in str(lines) and "generated questions" in str(lines)
    assert choose_places(recipe, 0) == Places(recipe.learner.prompts, recipe.learner.supervised)


@pytest.mark.parametrize(("sql", "targets"), [(True, 6), (False, 12)])
def test_the_owners_questions_keep_their_places(plan, shop, tmp_path, sql, targets):
    recipe = plan(shop, questions=write_questions(tmp_path / "q.jsonl", list_age_questions(60, sql=sql)))
    learner = build_learner(recipe, tmp_path)
    assert learner.places == Places(1, targets) and recipe.tasks.validation
    proposals, _ = learner.proposer.propose(learner.gradient, 1, Meter())
    prompts, taught = learner.compose_step(proposals[:: recipe.learner.steps], 1, 0)
    assert [task.difficulty == OWNER_LEVEL for task in prompts] == [True, False]
    assert len(taught) == 12 and sum(task.difficulty != OWNER_LEVEL for task in taught) == targets


@pytest.mark.parametrize("option", ["learner.prompts=2", "reward.weight=0.4", "curriculum.floor=0.3"])
def test_an_option_of_grpo_restores_sampling(plan, shop, option):
    recipe = plan(shop, FEW, option)
    assert (recipe.learner.prompts, recipe.learner.optimizer, recipe.reward.name) == (2, "adamw", "shared")


def test_questions_without_sql_need_sampling(plan, shop, tmp_path):
    questions = write_questions(tmp_path / "q.jsonl", list_age_questions(60, sql=False))
    with pytest.raises(RecipeError, match=r"q\.jsonl: questions with only a `result` need sampling"):
        preflight(plan(shop, FEW, "learner.prompts=0", questions=questions), print, local=True)


def test_the_solvers_record_and_the_shared_reward_steer_the_shapes(plan, shop, tmp_path):
    fresh = build_learner(plan(shop, "tasks.rows.grammar=templates", "learner.prompts=2"), tmp_path).proposer
    solved, unsolved, mixed = (("shop", LEVELS[shape]) for shape in ("lookup", "join", "count"))
    counts = {solved: Counts(40, 40, 10, 0), unsolved: Counts(40, 0, 10, 0), mixed: Counts(40, 20, 10, 10)}
    targets, prompts = map(replace(fresh, counts=counts).weigh_shapes, (estimate_failure_rate, learnability))
    priors = fresh.weigh_shapes(learnability)
    assert targets[solved] < priors[solved] / 3 and targets[unsolved] > 2 * priors[unsolved]
    assert prompts[unsolved] < priors[unsolved] / 2 and prompts[mixed] > 2 * priors[mixed]
    assert replace(fresh, needs={mixed: 2.0}).weigh_shapes(learnability)[mixed] > 1.5 * priors[mixed]


class Paraphraser(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        reply = self.server.rewrite(body["messages"][-1]["content"].removeprefix("Draft: "))
        self.send_response(200 if reply else 500)
        self.end_headers()
        self.wfile.write(json.dumps({"choices": [{"message": {"content": reply}}]}).encode())

    def log_message(self, *arguments):
        """Keep the test output clean."""


@pytest.mark.parametrize(
    ("rewrite", "is_solved", "fault"),
    [
        ("Please, {}".format, True, ""),
        ("Please, {}".format, False, "round_trip"),
        (lambda text: "Please?", True, "missing_value"),
        (lambda text: "", True, "invalid"),
    ],
)
def test_a_written_question_needs_its_values_and_a_round_trip(
    plan, shop, tmp_path, monkeypatch, rewrite, is_solved, fault
):
    if is_solved:  # the random model solves nothing
        monkeypatch.setattr(
            proposer_module, "confirm_labels", lambda gradient, tasks, *_: dict.fromkeys(tasks, 1.0)
        )
    with ThreadingHTTPServer(("127.0.0.1", 0), Paraphraser) as server:
        server.rewrite = rewrite
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        writer = f"http://127.0.0.1:{server.server_port}/v1#big"
        learner, meter = (
            build_learner(plan(shop, *QUICK, writer=writer, shapes=["filters"]), tmp_path),
            Meter(),
        )
        tasks, _ = learner.proposer.propose(learner.gradient, 1, meter)
        server.shutdown()
    assert [verdict.fault for verdict in meter.verdicts] == [fault]
    assert len(tasks) == 4 and sum("Please," in task.prompt for task in tasks) == (not fault)


def test_the_backward_writer_trains_the_adapter_and_a_local_one_does_not(plan, shop, tmp_path, chat_model):
    shutil.copytree(chat_model, tmp_path / "writer")
    random_model("llama", max_position_embeddings=1024).save_pretrained(tmp_path / "writer")
    for writer, is_trained in (("self", True), (str(tmp_path / "writer"), False)):
        learner, meter = build_learner(plan(shop, *QUICK, writer=writer), tmp_path), Meter()
        before = learner.gradient.digest()
        learner.proposer.propose(learner.gradient, 1, meter)
        assert len(meter.verdicts) == 1 and (learner.gradient.digest() != before) == is_trained


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("shop.sqlite tickets.csv", "--questions"),
        ("shop.sqlite --metric f1", "judged by running"),
        ("shop.sqlite --documents", "does not apply to a database"),
        ("shop.sqlite --prompt text", "there is neither"),
        ("shop.sqlite --epochs 2", "--minutes"),
        ("shop.sqlite --partition dirichlet:0.1", "column:table"),
        ("shop.sqlite --test shop.sqlite", "name a table of questions"),
        ("shop.sqlite --test tickets.csv", "a column 'sql' or 'result'"),
        ("shop.sqlite --unlabelled tickets.csv", "selfplay=votes"),
        ("shop.sqlite --writer http://127.0.0.1/v1", "URL#MODEL"),
        ("shop.sqlite --writer self selfplay=none", "selfplay=queries"),
        ("shop.sqlite selfplay=cells", "'queries' or 'none'"),
        ("shop.sqlite selfplay.written=0.2", "no effect"),
        ("shop.sqlite tasks.rows.shapes=[joins]", "among lookup"),
        ("shop.sqlite --template {question}", "{tables}"),
        ("tickets.csv --questions tickets.csv", "needs a database"),
        ("tickets.csv selfplay=queries", "with a database"),
        ("missing.db", "no such file"),
    ],
)
def test_unusable_arguments_are_rejected(
    chat_model, shop, write_tickets, tmp_path, monkeypatch, capsys, arguments, message
):
    write_tickets()
    monkeypatch.chdir(tmp_path)
    assert (
        main(["train", *arguments.split(), "--model", chat_model, "--dry-run", "--run-dir", "run", FEW]) == 2
    )
    assert message in capsys.readouterr().err


def test_only_a_devices_owner_names_questions_and_writers(chat_model, shop):
    recipe = plan_training(TrainRequest([shop], chat_model, on_devices=True, overrides=[FEW]), print)
    allowed = Allowed(models=(chat_model,), bindings=parse_bindings([f"shop={shop}"], [], []))
    allowed.check(recipe)
    for key, value in (("writer", "http://127.0.0.1:9/v1#x"), ("questions", shop), ("unlabelled", shop)):
        rows = recipe.tasks.rows[0].model_copy(update={key: value})
        with pytest.raises(RecipeError, match=f"symphony up --{key}"):
            allowed.check(
                recipe.model_copy(update={"tasks": recipe.tasks.model_copy(update={"rows": [rows]})})
            )


def test_a_request_is_answered_only_with_the_owners_consent(plan, shop, tmp_path):
    recipe, order = plan(shop, FEW), Order(Question("shop", "Who lives in Lyon?"))
    responder = Responder(
        recipe_policy(recipe), recipe, 0, ["shop"], np.array([0.0, 1.0]), Experts(tmp_path / "experts")
    )
    assert responder.answer([order]) == [None]
    (payload,) = replace(responder, quotes_documents=True).answer([order])
    assert "(the query failed" in read_answer(payload)[0] and "not sure" in read_answer(payload)[0]


def read_adapters(folder):
    return {
        (event.round, event.agent): event.adapter
        for event in History(folder / "history.jsonl").events("train")
    }


@pytest.mark.integration
def test_a_run_shares_rewards_by_shape_and_is_reproducible(plan, shop, tmp_path):
    recipe = plan(shop, *QUICK, SHORT, "agents=2", "tasks.rows.shapes=[join]")
    assert [play(recipe, tmp_path / name)["status"] for name in "ab"] == ["completed"] * 2
    assert read_adapters(tmp_path / "a") == read_adapters(tmp_path / "b")
    metrics = History(tmp_path / "a/history.jsonl").metrics("train", 2, 0)
    assert metrics["shapes/join"] == 1 and f"reward_shared/0.{LEVELS['join']}" in metrics


@pytest.mark.integration
def test_an_agent_that_is_killed_at_any_write_resumes_to_the_same_adapter(plan, shop, tmp_path):
    questions = write_questions(tmp_path / "q.jsonl", list_age_questions(48))
    few = "tasks.validation=1", "tasks.held_out=1"  # every kill repeats their searches
    recipe = plan(shop, *QUICK, SHORT, *few, "agents=2", "tasks.patience=0", questions=questions)
    network = Killing(recipe, tmp_path / "run", 1)
    network.folder.mkdir()
    centre.play(network)
    network.close()
    assert network.kills["train"] >= 10 and network.different == []
    home = Home(network.folder / "agents/1")
    assert (home.load().adapter != recipe_policy(recipe).initial(recipe.seed)).any()


@pytest.mark.integration
@pytest.mark.warm
def test_train_eval_chat_ask_and_export(chat_model, shop, tmp_path, capsys, monkeypatch):
    pets = run_script(
        tmp_path / "pets.db", "CREATE TABLE pets (name, legs); INSERT INTO pets VALUES ('Rex', 4), ('Al', 2);"
    )
    run = str(tmp_path / "run")
    options = [
        "--model",
        chat_model,
        "--in-process",
        "--run-dir",
        run,
        f"tracking.uri={empty_store(tmp_path)}",
    ]
    assert main(["train", shop, pets, *options, *QUICK]) == 0
    test = write_questions(tmp_path / "test.jsonl", list_age_questions(2))
    assert main(["eval", test, "--run", run, "--json", str(tmp_path / "eval.json")]) == 0
    assert "Values: customers.age = 23" in (tmp_path / "eval.json").read_text()
    assert main(["eval", test, "--run", run, "--metric", "f1"]) == 2
    lines = iter(["How many legs has Rex?", ""])
    monkeypatch.setattr("builtins.input", lambda prompt: next(lines))
    capsys.readouterr()
    assert main(["chat", "--run", run, "--agent", "1"]) == 0
    output = capsys.readouterr().out
    assert "pets(name, legs)" in output and "(the query failed" in output
    assert main(["ask", "How many legs has Rex?", "--run", run, "--agent", "1"]) == 0
    assert "(the query failed" in capsys.readouterr().out
    assert main(["export", "--run", run, "--to", str(tmp_path / "out")]) == 0
    assert "customers" not in (tmp_path / "out/README.md").read_text()


@pytest.mark.integration
def test_no_name_or_cell_leaves_a_device(chat_model, shop, tmp_path, play_on_devices):
    overrides = [*QUICK, "tasks.rows.cells=real", f"tracking.uri={empty_store(tmp_path)}"]
    recipe = plan_training(TrainRequest([shop], chat_model, 2, overrides=overrides, on_devices=True), print)
    questions = [f"shop={write_questions(tmp_path / 'zorvath.jsonl', list_age_questions(60))}"]
    files = [write_shop(tmp_path / f"zorvath{number}.db") for number in range(2)]
    bindings = [
        parse_bindings([f"shop={files[n]}"], [], [], [], questions * n, ["shop=self"]) for n in range(2)
    ]
    sent = play_on_devices(recipe, bindings, f"--source={REAL_CELLS}")
    assert len(read_adapters(tmp_path / "run")) == 4
    for text in (b"zorvath", b"quill", b"customers", b"home city", b"years old", b"select "):
        assert text not in sent.lower()
        assert text == b"years old" or any(
            text in file.read_bytes().lower() for file in (tmp_path / "a").rglob("*.*") if file.is_file()
        )


def test_a_run_without_reward_functions_reports_no_held_out_reward(plan, tmp_path):
    """A query's reward differs from its score only in some rounds, so the figure would have gaps."""
    recipe = plan(write_shop(tmp_path / "shop.sqlite"), FEW)
    lucky = GreedyAnswer("SELECT 1", reward=0.0, score=1.0, confidence=0.5)
    metrics, _ = _summarize_answers(Answers(held_out_tasks(recipe)[:1], {0: lucky}), recipe, 0)
    assert metrics["accuracy/mean"] == 1 and "reward/held_out" not in metrics
