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


@pytest.fixture
def play_on_devices(chat_model, tmp_path):
    """Run a recipe on a device per bindings, and return all bytes that reached the server."""

    def run(recipe, bindings, *options):
        from device import fork_agent
        from flwr.app import Message
        from in_this_process import play

        from clients.protocol.content import to_bytes
        from clients.transport.agent_client import call_agent
        from symphony_fl.edge.bindings import write_bindings

        devices, processes, sent = [tmp_path / "a", tmp_path / "b"], [], [recipe.to_json().encode()]

        def relay(agent, message):
            kind = message.metadata.message_type.rpartition(".")[2]
            content = call_agent(devices[agent] / "agent.sock", kind, message.content)
            sent.append(to_bytes(content))
            return Message(content, reply_to=message)

        try:
            for number, (device, own) in enumerate(zip(devices, bindings, strict=True)):
                device.mkdir(mode=0o700, exist_ok=True)
                write_bindings(device, own)
                processes.append(fork_agent(device, number, "--model", chat_model, *options))
            assert play(recipe, tmp_path / "run", relay)["status"] == "completed"
        finally:
            for process in processes:
                process.kill()
                process.wait()
        return b"".join(
            [*sent, *(file.read_bytes() for file in (tmp_path / "run").rglob("*") if file.is_file())]
        )

    return run


@pytest.fixture
def exact_counts(monkeypatch):
    """Plan private runs without the noise on their counts, which no seed fixes."""
    monkeypatch.setattr("symphony_fl.learning.privacy.counts.draw_noise", lambda epsilon: 0)
