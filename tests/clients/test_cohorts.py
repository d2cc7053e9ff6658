"""Agents with different base models and tokenizers: weights stay within a cohort, and verified solutions cross."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pytest
from flwr.app import RecordDict

import symphony_fl as sf
from clients.agents.agent import Agent
from clients.home.home import Home
from clients.protocol.messages import CONFIG, NONCE, pack_greeting
from clients.service.service import Service
from symphony_fl.build import local_data, resources
from symphony_fl.build.model_size import estimate_needed_bytes
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.config.resources import Resources
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.examples import DATA
from symphony_fl.exchange.messages.task_message import SharedTask, is_task_message, seal_task_message
from symphony_fl.identity.proof_of_possession import new_nonce
from symphony_fl.learning.prompts.markers import encode_completions
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.datasets.row_sets import hash_prompt
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.training.plan import TrainRequest, plan_training, save_recipe
from tests.support.devices.simulated_loops import Network
from tests.support.models.chat_models import save_chat_model
from tests.support.models.random_models import save_random_model
from tests.support.runs.trained_run import save_model, write_rows

SHARE = "cohorts.share=16"
SHORT = """
    rounds=8 learner.supervised=0 learner.learning_rate=0.02 learner.prompts=4 learner.samples=2
    tasks.validation=0 tracking.plots=false tasks.rows.template={text}
""".split()


@pytest.fixture(scope="module")
def job(tmp_path_factory):
    """A weak model that never finds a label, and a strong one with another tokenizer that always says the usual one."""
    folder = tmp_path_factory.mktemp("cohorts")
    rows = write_rows(folder / "notes.csv", [(f"play {n}", "music" if n % 10 else "sky") for n in range(200)])
    weak, strong = save_model(folder / "weak"), save_chat_model(folder / "strong", "smollm2", ["music"])
    return TrainRequest(
        [str(rows)], str(weak), 3, rows={"public": True}, overrides=SHORT, other_models=[strong]
    )


def plan(job, *overrides, report=lambda line: None, **changes):
    sharing = [] if "rows" in changes else [SHARE]
    return plan_training(replace(job, overrides=[*SHORT, *sharing, *overrides], **changes), report)


@pytest.fixture
def start(tmp_path):
    opened = []

    def open_agents(recipe, cohorts=(0, 1, 0)):
        agents = [
            Agent(Home(tmp_path / str(len(opened) + n)), n, recipe.select_cohort(cohort), "run")
            for n, cohort in enumerate(cohorts)
        ]
        for agent in agents:
            agent.admit({one.number: one.did for one in agents}, b"")
        opened.extend(agents)
        return agents

    yield open_agents
    for agent in opened:
        agent.close()


def play_round(agents, round):
    outboxes = [agent.train(round).outbox for agent in agents]
    for agent in agents:
        agent.begin()
        mail = {
            f"{sender}/{round}/{index}": data
            for sender, outbox in enumerate(outboxes)
            for index, (label, data) in enumerate(outbox.items())
            if sender != agent.number and (">" not in label or str(agent.number) in label.partition(">")[2])
        }
        agent.merge(mail, {})
        assert not [name for name in agent.metrics if "refused" in name]
    return [data for outbox in outboxes for data in outbox.values()]


def test_every_cohort_has_the_digests_of_the_run(job, tmp_path):
    recipe = plan(job)
    other = recipe.select_cohort(1)
    assert other.model.name == job.other_models[0] and other.select_cohort(2) == recipe
    assert (other.digest, other.identity) == (recipe.digest, recipe.identity)
    assert recipe_from_json(other.to_json()) == recipe == sf.load_recipe(str(save_recipe(recipe, tmp_path)))
    assert plan(job, other_models=(), rows={}).identity != recipe.identity


@pytest.mark.parametrize("public", [True, False])
def test_weak_agents_learn_only_from_public_solutions(job, start, public):
    lines = []
    agents = start(plan(job, SHARE, rows={"public": public}, report=lines.append))
    sent = b"".join(data for round in range(1, 9) for data in play_round(agents, round))
    assert agents[0].adapter_digest() == agents[2].adapter_digest()
    assert (agents[0].evaluate(8).averaged["accuracy"] > 0.5) == public
    assert "supervised/loss" not in agents[0].state.reports[8]["metrics"]
    assert (b"music" in sent) == public and b"play" not in sent
    assert ("the cohorts learn apart" in "".join(lines)) != public


def test_sharing_is_off_by_default_and_the_plan_says_so(job):
    lines = []
    assert not plan_training(job, lines.append).cohorts.share
    assert f"learn apart: set {SHARE}" in "".join(lines)


@pytest.mark.parametrize("flag", ["data", "public"])
def test_only_the_owner_declares_rows_public(job, start, monkeypatch, flag):
    recipe = plan(job)
    bindings = parse_bindings(**{"data": [], "test": [], "rewards": [], flag: [f"notes={job.data[0]}"]})
    monkeypatch.setattr(local_data, "_bindings", bindings)
    assert any(map(is_task_message, play_round(start(recipe), 1))) == (flag == "public")
    with pytest.raises(RecipeError, match="only a device's owner"):
        Allowed(frozenset([job.model]), frozenset([f"notes={job.data[0]}:train"])).check(recipe)


def test_a_dishonest_peer_teaches_nothing(job, start):
    weak, liar, _ = start(plan(job, "cohorts.share=12"))
    skill = get_skill("notes")
    held_out, rows = (
        [
            hash_prompt(one.prompt)
            for one in skill.tasks
            if one.answer == "music" and skill.is_held_out(one.prompt) == held
        ]
        for held in (True, False)
    )
    offers = [(rows[0], "music")] * 2 + [(row, "music") for row in (held_out[0], -1, 2**64 - 1, None)]
    offers += [(rows[1], "music" + " " * 500), *((row, "sky") for row in rows[1:8])]
    tasks = [SharedTask("notes", 0, text, 1.0, 1, row) for row, text in offers]
    weak.merge({"1/1/0": seal_task_message(weak.exchange.session.run, liar.key, 1, tasks)}, {})
    counts = {name.partition("/")[2]: n for name, n in weak.metrics.items() if name.startswith("solutions/")}
    assert counts == {
        "accepted": 1,
        "duplicate": 1,
        "unknown": 4,
        "unfit": 1,
        "wrong": 4,
        "unchecked": 1,
        "too_many": 2,
    }
    assert [entry["text"] for entry in weak.home.load().tasks] == ["music"]
    assert "failed the receiver's judge" in describe_regressions({"solutions": counts})[0]


def test_a_solution_may_fill_the_token_limit(job, start):
    weak, peer, _ = start(plan(job))
    skill, text = get_skill("notes"), "music"
    task = next(one for one in skill.tasks if one.answer == text and not skill.is_held_out(one.prompt))
    while len(encode_completions(weak.policy.base.tokenizer, [text])[0]) < weak.recipe.learner.max_new_tokens:
        text += "."
    tasks = [SharedTask("notes", 0, one, 1.0, 1, hash_prompt(task.prompt)) for one in (text + "?", text)]
    weak.merge({"1/1/0": seal_task_message(weak.exchange.session.run, peer.key, 1, tasks)}, {})
    assert [entry["text"] for entry in weak.home.load().tasks] == [text]


def test_a_received_query_is_judged_in_the_sandbox(job, start, tmp_path):
    database = shutil.copy(DATA / "shop.sqlite", tmp_path / "shop.sqlite")
    questions = "".join(f"Count {n}?,SELECT COUNT(*) FROM customers\n" for n in range(30))
    (tmp_path / "asked.csv").write_text(f"question,sql\n{questions}")
    rows = {"public": True, "questions": str(tmp_path / "asked.csv")}
    weak, peer, _ = start(
        plan_training(replace(job, data=[str(database)], rows=rows, overrides=[SHARE]), print)
    )
    skill = get_skill("shop")
    row = hash_prompt(skill.get_task(int(skill.own_rows[0])).prompt)
    # Both tables have the same number of rows.
    queries = ["DELETE FROM customers", "SELECT COUNT(*) FROM products", "select count(1) from customers"]
    tasks = [SharedTask("shop", 0, query, 1.0, 1, row) for query in queries]
    weak.merge({"1/1/0": seal_task_message(weak.exchange.session.run, peer.key, 1, tasks)}, {})
    assert weak.metrics["solutions/wrong"] == 2 and [one["text"] for one in weak.state.tasks] == queries[2:]
    assert database.read_bytes() == (DATA / "shop.sqlite").read_bytes()


@pytest.mark.slow
def test_solutions_cross_without_common_rounds(job, tmp_path):
    result = sf.run(plan(job, "strategy=async_gossip", "rounds=4"), in_process=True, folder=tmp_path / "run")
    assert result.figures["solutions"]["taught"] and not result.figures["refused"]


def test_the_mean_does_not_hide_a_worse_cohort():
    cohorts = {"a": {"before": 0.1, "after": 0.9}, "b": {"before": 0.6, "after": 0.5}}
    assert describe_regressions({"cohorts": cohorts}) == [
        "worse than at the start: b fell from 0.600 to 0.500"
    ]


def test_a_cohort_with_an_unplanned_member_keeps_its_step_size(job, start):
    steps = []
    for changes in ({}, {"other_models": ()}):
        settings = "learner.supervised=2", "learner.learning_rate=1e-5", "exchange.selection=dense"
        agents = start(plan(job, *settings, "exchange.codec=float32", rows={}, **changes), (0, 0, 0))
        play_round(agents, 1)
        before = agents[0].state.adapter
        play_round(agents, 2)
        assert len({agent.adapter_digest() for agent in agents}) == 1
        steps.append(np.linalg.norm(agents[0].state.adapter - before))
    assert steps[0] == pytest.approx(steps[1], rel=0.05)


def test_a_device_takes_and_keeps_a_model_that_is_allowed_and_fits(job, tmp_path, monkeypatch):
    recipe, bindings = plan(job), Bindings(data={"notes": job.data[0]})
    small, large = sorted(recipe.list_cohorts(), key=lambda one: estimate_needed_bytes(one, 64))

    def greet(home, *allowed):
        owner = Allowed(frozenset(one.model.name for one in allowed), bindings=bindings)
        content = RecordDict({CONFIG: pack_greeting("run", recipe)})
        content[CONFIG][NONCE] = new_nonce()
        return (
            Service.in_process(large.cohort, tmp_path / home, owner)
            .answer("hello", content)[CONFIG]
            .get("cohort", 0)
        )

    assert greet("a", small, large) == large.cohort
    assert greet("b", small) == greet("b", small, large) == small.cohort
    with pytest.raises(RecipeError, match="symphony up --model"):
        greet("c")
    budget = estimate_needed_bytes(small, measure_longest_sequence(small))
    monkeypatch.setattr(resources, "_local", Resources(memory=budget))
    monkeypatch.setattr(resources, "_private", True)
    assert greet("d", small, large) == small.cohort


@pytest.mark.parametrize(
    ("override", "error"),
    [
        ("strategy=fedavg", "a server holds one adapter"),
        ("exchange.robust=clip", "for several models"),
        ("strategy=isolated", "solutions travel with the updates"),
        ("agents=1", "at most 1 for 1 agents"),
        ("adapter.ranks=[2,4]", "either the models or the ranks"),
    ],
)
def test_conflicts_are_rejected(job, override, error):
    with pytest.raises(RecipeError, match=error):
        plan(job, override)


@pytest.mark.parametrize("absent", [1, 2])
def test_autonomous_cohorts_keep_their_own_checkpoints(job, tmp_path, absent):
    twin = shutil.copytree(job.model, tmp_path / "twin")
    save_random_model(twin, "llama", initializer_range=0.2, max_position_embeddings=1024)  # the same layout
    settings = f"""
        agents=3 rounds=16 strategy.window=2 exchange.robust=none model.name={job.model} tasks.skills=[notes]
        cohorts.models=[{{name:{twin}}}] learner.supervised=2 learner.max_new_tokens=8
        tasks.rows=[{{name:notes,source:{job.data[0]},prompt:text,answer:intent,max_new_tokens:8}}]
    """
    network = Network(tmp_path, *(one.replace(":", ": ") for one in settings.split()), cohorts={1: 0, 2: 1})
    network.run_to_round(2)
    network.kill(absent)
    network.run_to_round(11)
    network.start(absent)
    network.finish()
    first, second, alone = (network.loops[n] for n in range(3))
    assert first.checkpoint.info == second.checkpoint.info != alone.checkpoint.info
    assert [loop.round for loop in (first, second, alone)] == [16] * 3
    assert not [text for text in alone.summary.warnings if "differ" in text]


@pytest.mark.integration
@pytest.mark.warm
def test_two_tokenizers_train_resume_and_export(job, tmp_path):
    models, folder = [job.model, *job.other_models], tmp_path / "run"
    sf.train(
        job.data,
        overrides=[*SHORT, SHARE],
        models=models,
        public=True,
        agents=3,
        rounds=2,
        in_process=True,
        folder=folder,
    )
    result = sf.resume(folder, ["rounds=8"]).figures
    assert [result["cohorts"][model]["agents"] for model in models] == [[0, 2], [1]]
    assert result["solutions"]["taught"] and not result["refused"]
    for agent, model in enumerate(models):
        assert sf.load(folder, agent=agent)("play 777").answer == "music"
        export = tmp_path / str(agent)
        assert (
            main(["export", "--run", str(folder), "--agent", str(agent), "--merge", "--to", str(export)]) == 0
        )
        configs = [json.loads((tmp_path / one / "config.json").read_bytes()) for one in (export, model)]
        assert configs[0]["vocab_size"] == configs[1]["vocab_size"]
    later = plan(job, model="", other_models=(), rows={}, start=str(folder / "agents/0001/adapter"))
    assert later.model.name == models[1]
