"""Agents quote their documents only with the owner's permission, and name the source."""

import json

import pytest
from answering_run import answering_run
from random_models import character_tokenizer, save_random_model

from symphony_fl.cli.main import main
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving import responder
from symphony_fl.sources.documents.document_sets import Passage
from symphony_fl.sources.documents.retrieval import PassageIndex

TEXTS = {
    "ferry.txt": "The ferry to Port Alder leaves at 7 every morning.",
    "mill.txt": "Mara Quill bought the old mill in 1998.",
    "bees.txt": "The hives on Crow Hill gave 40 kilos of honey.",
}


def test_the_index_stems_words_and_takes_operators_as_text():
    index = PassageIndex([Passage(text, name) for name, text in TEXTS.items()])
    assert index.find_passage("When do ferries leave?").document == "ferry.txt"
    assert index.find_passage('"honey" NOT hives* (').document == "bees.txt"
    assert index.find_passage("Who painted the Mona Lisa?") is index.find_passage("?") is None


@pytest.fixture
def ask(tmp_path, monkeypatch):
    (tmp_path / "notes").mkdir()
    for name, text in TEXTS.items():
        (tmp_path / "notes" / name).write_text(text)
    save_random_model(tmp_path / "model", "llama", max_position_embeddings=512)
    character_tokenizer().save_pretrained(tmp_path / "model")
    rows = [{"name": "notes", "source": str(tmp_path / "notes"), "documents": True, "metric": "f1"}]
    settings = [f"model.name={tmp_path / 'model'}", "tasks.skills=[notes]", f"tasks.rows={json.dumps(rows)}"]
    answering_run(tmp_path / "run", [{"notes": 0.5}], settings)
    prompts, complete = [], responder.complete_jobs

    def record_prompts(policy, jobs):
        prompts.extend(job.prompt.text for job in jobs)
        return complete(policy, jobs)

    def ask(*arguments):
        prompts.clear()
        result = tmp_path / "result.json"
        main(["ask", *map(str, arguments), "--run", str(tmp_path / "run"), "--json", str(result)])
        return "".join(prompts), [step["source"] for step in json.loads(result.read_text())["steps"]]

    monkeypatch.setattr(responder, "complete_jobs", record_prompts)
    yield ask
    SKILLS.pop("notes", None)


def test_a_passage_is_retrieved_only_with_permission(ask, tmp_path):
    question = "Who bought the mill?"
    prompt, sources = ask(question, "--quote-documents")
    assert prompt.endswith(f"Text: {TEXTS['mill.txt']}\nQuestion: {question}") and sources == ["mill.txt"]
    prompt, sources = ask(question)
    assert question in prompt and "Mara" not in prompt and sources == [""]
    assert ask("Who painted Mona Lisa?", "--quote-documents") == ("", [])
    prompt, sources = ask(question, "--quote-documents", "--document", tmp_path / "notes/bees.txt")
    assert prompt.endswith(f"Text: {TEXTS['bees.txt']}\nQuestion: {question}") and sources == [""]
