"""A gateway on one of three real agent processes, which are connected over QUIC."""

import json
import socket
import threading
import time
from contextlib import closing, contextmanager

import httpx
import openai
import pytest
import uvicorn
from device import fork_agent, health
from devices_on_grid import Devices
from empty_store import empty_store
from pretrained import smollm2_or_skip

from symphony_fl.cli.main import main
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.bindings import write_bindings
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.server import configured
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.skills import SKILLS

pytestmark = [pytest.mark.integration, pytest.mark.loopback]
SETTINGS = """
    agents=3 rounds=1 topology=full exchange.transport=iroh ledger=true requests=true model.name=smollm2
    tasks.skills=[talk] tasks.split=all tasks.prompt=chat learner.steps=1 learner.prompts=1 learner.samples=2
    learner.max_new_tokens=4 feedback=lessons feedback.demonstrations=sft feedback.steps=1 feedback.batch=2
    feedback.replay=0
""".split()
STORY = [("system", "You are a storyteller."), ("user", "My name is Mira."), ("assistant", "Hello, Mira!")]


class InterruptedDevices(Devices):
    """Calls `before_training` once, between the first evaluation and round 1."""

    before_training = None

    def start(self, number):
        options = ("--direct", "127.0.0.1:0", "--model", "smollm2")
        self.processes[number] = fork_agent(self.device(number), number, *options)

    def answer(self, agent, message):
        if message.metadata.message_type.endswith("train") and self.before_training:
            action, self.before_training = self.before_training, None
            try:
                action()
            except BaseException as error:
                self.error = error
        return super().answer(agent, message)


@contextmanager
def serve_gateway(device):
    listening = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    server = uvicorn.Server(configured(create_app(parts_of(device, on_device=True), url)))
    thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]}, daemon=True)
    thread.start()
    try:
        yield url
    finally:
        server.should_exit = True
        thread.join()


def converse(url, token):
    """Hold one streamed conversation with both clients, and return the ID of a request that agent 2 answered."""
    from langchain_openai import ChatOpenAI

    turns = [*STORY, ("user", "Tell me a long story.")]
    messages = [{"role": role, "content": text} for role, text in turns]
    with openai.OpenAI(base_url=f"{url}/v1", api_key=token, max_retries=0) as client:
        chunks = list(
            client.chat.completions.create(model="agent-2", messages=messages, max_tokens=24, stream=True)
        )
        texts = [chunk.choices[0].delta.content for chunk in chunks if chunk.choices[0].delta.content]
        assert len(texts) > 1
        tools = [{"type": "function", "function": {"name": "get_time"}}]
        response = client.chat.completions.create(
            model="agent-2", messages=messages[-1:], tools=tools, tool_choice="required", max_tokens=4
        )
        assert [call.function.name for call in response.choices[0].message.tool_calls] == ["get_time"]
    chat = ChatOpenAI(base_url=f"{url}/v1", api_key=token, model="talk", max_tokens=24, stream_usage=True)
    first, *rest = chat.stream(turns)
    reply = sum(rest, first)
    assert reply.content == "".join(texts) and reply.usage_metadata["output_tokens"] > 1
    following = chat.invoke([*turns, reply, ("user", "Continue.")])
    assert following.usage_metadata["input_tokens"] > reply.usage_metadata["total_tokens"]
    return chunks[0].id.removeprefix("chatcmpl-")


def test_clients_converse_with_devices_and_a_correction_trains_the_one_that_answered(tmp_path, capsys):
    pytest.importorskip("iroh")
    smollm2_or_skip()
    files = []
    for name, text in (("train", "Say yes."), ("test", "Say yes, please.")):
        (tmp_path / f"{name}.jsonl").write_text(json.dumps({"prompt": text, "answer": "yes"}))
        files.append({"talk": str(tmp_path / f"{name}.jsonl")})
    for number in range(3):
        (tmp_path / f"dev{number}").mkdir(mode=0o700)
        write_bindings(tmp_path / f"dev{number}", Bindings(*files, {}))
    recipe = load_recipe("smoke", [*SETTINGS, "tasks.rows=[{name: talk, max_new_tokens: 4}]"])
    devices = InterruptedDevices(tmp_path, 3)

    def use_gateway():
        deadline = time.monotonic() + 300
        while health(devices.device(0))["society"].get("registry", 0) < 3:
            assert time.monotonic() < deadline
            time.sleep(0.2)
        capsys.readouterr()
        assert main(["token", "--device", str(devices.device(0))]) == 0
        token = capsys.readouterr().out.strip()
        headers = {"Authorization": f"Bearer {token}"}
        with (
            serve_gateway(devices.device(0)) as url,
            httpx.Client(base_url=url, headers=headers, timeout=300) as http,
        ):
            path = f"/v1/requests/{converse(url, token)}"
            (step,) = http.get(path).json()["steps"]
            assert [bid["agent"] for bid in step["bids"]] == [health(devices.device(2))["did"]]
            rating = {"answer": step["elected"], "reward": 0.0, "correction": "You are Mira."}
            assert http.post(f"{path}/feedback", json=rating).status_code == 204
            http.post("/login", data={"token": token})
            assert [http.get(page).status_code for page in ("/", "/network", "/impact")] == [200] * 3
            form = {"answer": step["elected"], "correction": "You are Myra."}
            changed = http.post(f"{path.removeprefix('/v1')}/worth", data=form)
            assert changed.status_code == 409 and "You are Mira." in http.get("/").text

    devices.before_training, devices.error = use_gateway, None
    try:
        history = devices.play(recipe, empty_store(tmp_path), "run")
    finally:
        devices.close()
        SKILLS.pop("talk", None)
    if devices.error:
        raise devices.error
    with closing(FeedbackStore(devices.device(2) / FILE)) as store:
        assert {record.content.kind for record in store} == {"reward", "demonstration"}
        assert all("My name is Mira." in record.content.prompt for record in store)
    used = {event.agent: event.metrics["feedback/records"] > 0 for event in history.events("train")}
    assert used == {0: False, 1: False, 2: True}
