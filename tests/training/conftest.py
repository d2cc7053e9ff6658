"""A small random chat model and model-written rows."""

import csv

import pytest
from random_models import character_tokenizer, random_model

TEMPLATE = "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}\n{% endfor %}a:"


@pytest.fixture(scope="session")
def chat_model(tmp_path_factory):
    folder = tmp_path_factory.mktemp("model")
    random_model("llama", max_position_embeddings=512, initializer_range=0.2).save_pretrained(folder)
    tokenizer = character_tokenizer()
    tokenizer.chat_template = TEMPLATE
    tokenizer.save_pretrained(folder)
    return str(folder)


@pytest.fixture
def write_tickets(tmp_path):
    def write(name="tickets.csv", numbers=range(120)):
        kinds = [("parcel", "late"), ("refund", "money"), ("login", "account")]
        with (tmp_path / name).open("w", newline="") as file:
            rows = [(f"{n} {kinds[n % 3][0]}", kinds[n % 3][1], f"shop{n % 4}") for n in numbers]
            csv.writer(file).writerows([("text", "label", "shop"), *rows])
        return str(tmp_path / name)

    return write


@pytest.fixture
def plan(chat_model):
    from symphony_fl.training.plan import TrainRequest, plan_training

    def make(data, *overrides, partition=None, report=lambda line: None, **rows):
        sources = data if isinstance(data, list) else [str(data)]
        return plan_training(TrainRequest(sources, chat_model, None, partition, rows, overrides), report)

    return make
