"""Training on model-written documents: splits, the command line and devices."""

import json

import numpy as np
import pytest
from empty_store import empty_store

from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.training.plan import TrainRequest, plan_training

QUICK = "rounds=1 learner.steps=1 learner.supervised=2 tasks.held_out=2 tracking.plots=false".split()


def write_documents(folder, numbers=range(20), paragraphs=2):
    for number in numbers:
        file = folder / f"team{number % 4}" / f"zorvath{number}.md"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(
            "\n\n".join(f"the zorvath{number} was sold in {1900 + n}." for n in range(paragraphs))
        )
    return str(folder)


def write_questions(folder):
    (folder / "questions.csv").write_text(
        "context,question,answer\nthe zorvath3 was sold in 1900.,when?,1900\n"
    )
    return str(folder / "questions.csv")


def collect_shares(recipe, column):
    """Return a column's values in each agent's training rows, and last in the evaluation rows."""
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(recipe.agents)]
    parts = [*(map(skill.get_task, skill.own_rows) for skill in skills), held_out_tasks(recipe)]
    return [{task.example.columns[column] for task in part} for part in parts]


@pytest.mark.parametrize("partition", ["iid", "column:folder", "dirichlet:5:folder"])
def test_agents_and_evaluation_get_disjoint_documents(plan, tmp_path, partition):
    shares = collect_shares(plan(write_documents(tmp_path), partition=partition), "document")
    assert all(shares) and len(shares[-1]) == 2
    assert sum(map(len, shares)) == len(set().union(*shares)) == 20


def test_one_document_is_split_by_passage(plan, tmp_path):
    recipe, lines = plan(write_documents(tmp_path, [0], paragraphs=22)), []
    shares = collect_shares(recipe, "context")
    assert list(map(len, shares)) == [5, 5, 5, 5, 2] and len(set().union(*shares)) == 22
    preflight(recipe, lines.append, local=True)
    assert "cloze questions about the last tenth" in str(lines) and "consecutive passages" in str(lines)


def test_copies_of_another_agents_held_out_documents_are_not_trained_on(plan, tmp_path):
    folders = [write_documents(tmp_path / "a"), write_documents(tmp_path / "b", range(5))]
    first, second, evaluated = collect_shares(plan(folders), "context")
    assert evaluated and not evaluated & (first | second)


def test_passages_of_the_test_data_are_never_trained_on(plan, tmp_path):
    recipe = plan(write_documents(tmp_path), partition="none", test=write_questions(tmp_path))
    trained, *_, evaluated = collect_shares(recipe, "context")
    assert len(trained) == 39 and not trained & evaluated
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    assert skill.is_held_out(skill.test_tasks()[0].prompt.replace("when?", "what?"))
    task = skill.generate(np.random.default_rng(0))
    assert not skill.is_held_out(task.prompt)
    assert (
        skill.request("{context}\nQuestion: {question}".format(**task.example.columns)).prompt == task.prompt
    )


def test_a_change_in_a_subfolder_is_read(plan, tmp_path):
    for count in (2, 3):
        recipe = plan(write_documents(tmp_path, paragraphs=count))
        assert sum(map(len, collect_shares(recipe, "context"))) == 20 * count


def test_a_dataset_folder_stays_a_dataset(plan, write_tickets, tmp_path):
    write_tickets("train.csv")
    folder, lines = write_documents(tmp_path), []
    assert plan(folder, report=lines.append).tasks.rows[0].labels
    assert "add --documents" in lines[0]
    assert sum(map(len, collect_shares(plan(folder, documents=True), "document"))) == 20


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("docs --test tickets.csv", "have the columns context, question and answer"),
        ("docs --template {text}", "must have {context}"),
        ("docs --answer label", "documents have no answers"),
        ("docs --split dev", "name a subfolder"),
        ("docs --agents 40", "too few for 40 agents"),
        ("docs tickets.csv", "add --documents"),
        ("docs/missing.pdf", "no such file"),
        ("tickets.csv --documents", "no sentence to ask about"),
        ("tickets.csv tasks.rows.passage_words=9", "needs documents"),
    ],
)
def test_bad_arguments_name_the_fix(
    chat_model, write_tickets, tmp_path, monkeypatch, capsys, arguments, message
):
    write_tickets()
    write_documents(tmp_path / "docs")
    monkeypatch.chdir(tmp_path)
    assert main(["train", *arguments.split(), "--model", chat_model, "--dry-run", "--run-dir", "run"]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.integration
@pytest.mark.warm
def test_train_eval_and_export(chat_model, tmp_path, capsys):
    run, folder = str(tmp_path / "run"), write_documents(tmp_path / "docs")
    options = ["--model", chat_model, "--agents", "2", "--in-process", "--run-dir", run]
    assert (
        main(["train", folder, *options, *QUICK, "selfplay=none", f"tracking.uri={empty_store(tmp_path)}"])
        == 0
    )
    capsys.readouterr()
    assert main(["eval", "--run", run]) == 0
    assert "cloze" in "".join(capsys.readouterr())
    (tmp_path / "docs").rename(tmp_path / "moved")
    command = ["eval", write_questions(tmp_path), "--run", run]
    assert main([*command, "--json", str(tmp_path / "eval.json")]) == 0
    assert "Question: when?" in str(json.loads((tmp_path / "eval.json").read_text()))
    assert main([*command, "--prompt", "question"]) == 2
    assert main(["export", "--run", run, "--to", str(tmp_path / "out")]) == 0
    assert "zorvath" not in (tmp_path / "out/README.md").read_text()


@pytest.mark.integration
def test_no_text_or_file_name_leaves_a_device(chat_model, tmp_path, play_on_devices):
    overrides = [
        *QUICK,
        "selfplay.bootstrap=0",
        "selfplay.passages=1",
        f"tracking.uri={empty_store(tmp_path)}",
    ]
    request = TrainRequest(
        [write_documents(tmp_path / "docs")], chat_model, 2, overrides=overrides, on_devices=True
    )
    recipe = plan_training(request, print)
    bindings = []
    for number in range(2):
        folder = tmp_path / f"zorvath{number}"
        write_documents(folder, range(number, 20, 2))
        (folder / "zorvath.pdf").touch()
        bindings.append(parse_bindings([f"docs={folder}"], [], []))
    assert b"zorvath" not in play_on_devices(recipe, bindings)
    assert "Skipped zorvath.pdf" in (tmp_path / "a/agent.log").read_text()
