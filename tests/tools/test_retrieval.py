"""The selection of a few tools from a catalogue."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from pretrained import encoder_or_skip

from symphony_fl.learning.model.modules.hub import NotDownloaded
from symphony_fl.tools import retrieval
from symphony_fl.tools.messages import Message
from symphony_fl.tools.retrieval import select_tools
from symphony_fl.tools.tool import Signature


def tool(name: str, description: str, **properties: Any) -> Signature:
    return {"name": name, "description": description, "parameters": {"properties": properties}}


def user(text: str) -> Message:
    return Message("user", text)


def assistant(text: str) -> Message:
    return Message("assistant", text)


def call(name: str, result: str = "ok") -> Message:
    return Message("assistant", "", [{"name": name, "arguments": {}}], [result])


TOOLS = [
    tool("restart_server", "Restart a virtual machine", host={}),
    tool("searchOrders", "Find a customer's orders", customer={}),
    tool("translate", "Translate a text into another language", text={}, language={}),
    tool("book_dentist", "Make a dental appointment", day={}),
    tool("refundOrder", "Pay back the price", order_id={}),
    tool("convert_currency", "Convert money between currencies", amount={}),
    tool("water_plants", "Start the irrigation of a greenhouse", minutes={}),
    tool("resize_image", "Change the dimensions of a picture", width={}),
    tool("send_email", "Send an email", recipient={}),
    tool("create_invoice", "Bill a client", amount={}),
]


def select(messages: Sequence[Message], count: int, tools: Sequence[Signature] = TOOLS) -> list[str]:
    return [signature["name"] for signature in select_tools(tools, messages, count)]


def clear_caches() -> None:
    for value in vars(retrieval).values():
        if hasattr(value, "cache_clear"):
            value.cache_clear()


@pytest.fixture
def encoded(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """The texts that reach a stand-in for the encoder. All have the same embedding, so 4-grams decide."""
    texts: list[str] = []

    class ConstantEncoder:
        def embed(self, batch: Sequence[str]) -> np.ndarray:
            texts.extend(batch)
            return np.ones((len(batch), 1), dtype=np.float32)

    clear_caches()
    monkeypatch.setattr(retrieval, "load_encoder", ConstantEncoder)
    yield texts
    clear_caches()


def test_a_small_catalogue_is_returned_without_encoding(encoded: list[str]) -> None:
    assert select_tools(TOOLS, [user("translate")], len(TOOLS)) == TOOLS
    assert select_tools([], [], 3) == []
    assert encoded == []


def test_the_count_must_be_positive() -> None:
    with pytest.raises(ValueError, match="count = 0: must be at least 1"):
        select([user("translate")], 0)


def test_a_missing_encoder_names_the_fix(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from huggingface_hub import constants

    clear_caches()
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    with pytest.raises(NotDownloaded, match=r"MiniLM.*cannot be downloaded.*offer fewer tools"):
        select([user("translate")], 3)


def test_representations_are_cached_by_content(encoded: list[str]) -> None:
    messages = [user("resize an image")]
    assert select(messages, 1) == ["resize_image"]
    encoded.clear()
    tools = copy.deepcopy(TOOLS[::-1])
    assert select(messages, 1, tools) == ["resize_image"]
    assert encoded == []
    tools[0]["description"] = "Charge a client"
    select(messages, 1, tools)
    assert encoded == ["create invoice: Charge a client (amount) "]


def test_the_number_and_length_of_encoded_texts_are_bounded(encoded: list[str]) -> None:
    filler = "zzz " * 5000
    tools = [*TOOLS, tool("long", filler, **{f"p{index}": {"enum": [filler]} for index in range(100)})]
    messages = [Message("system", filler)]
    for index in range(50):
        messages += [user(f"{index} {filler}"), assistant(f"{index} {filler}?")]
    assert "resize_image" in select([*messages, user(f"{filler} resize the image")], 3, tools)
    assert len(encoded) <= len(tools) + 6
    assert max(map(len, encoded)) <= retrieval.MAX_CHARACTERS


@pytest.mark.usefixtures("encoded")
class TestWithoutMeaning:
    def test_the_catalogue_keeps_its_order(self) -> None:
        messages = [user("send an email, then restart the server")]
        assert select(messages, 2) == ["restart_server", "send_email"]
        assert select(messages, 2, TOOLS[::-1]) == ["send_email", "restart_server"]

    def test_improbable_tools_are_dropped(self) -> None:
        assert select([user("water plants: start the greenhouse irrigation")], 5) == ["water_plants"]

    @pytest.mark.parametrize("messages", [[], [user("")], [Message("system", "Be brief")], [call("unknown")]])
    def test_ties_go_to_the_first_tools(self, messages: list[Message]) -> None:
        assert select_tools(TOOLS, messages, 3) == TOOLS[:3]

    @pytest.mark.parametrize(
        "schema",
        [
            {"enum": ["saffron"]},
            {"items": {"enum": ["saffron"]}},
            {"anyOf": [{"type": "null"}, {"items": {"enum": [1, "saffron"]}}]},
            {"description": "Such as saffron"},
        ],
    )
    def test_parameters_describe_a_tool(self, schema: dict[str, Any]) -> None:
        assert select([user("saffron")], 1, [*TOOLS, tool("add", "", kind=schema)]) == ["add"]

    def test_incomplete_and_malformed_signatures_are_accepted(self) -> None:
        tools: list[Signature] = [
            {"name": "1"},
            {"name": "a", "description": None, "parameters": {"properties": []}},
            tool("b", "", x=True, y={"enum": 3, "anyOf": 3}, z={"items": []}),
            {"name": "getHTTPStatus"},
        ]
        assert select([user("http")], 1, tools) == ["getHTTPStatus"]

    def test_called_tools_stay_until_the_request_ends(self) -> None:
        messages = [user("resize the image"), call("translate"), call("send_email")]
        assert select(messages, 3) == ["translate", "resize_image", "send_email"]
        assert select(messages, 1) == ["send_email"]
        assert "send_email" in select([*messages, assistant("Which one?"), user("The first")], 2)
        assert "send_email" not in select([*messages, assistant("Done."), user("restart the server")], 2)

    def test_an_offer_of_more_help_leaves_space_for_a_new_request(self) -> None:
        messages = [user("go"), call("translate"), call("send_email"), assistant("Anything else?")]
        assert select([*messages, user("restart the server")], 2) == ["restart_server", "send_email"]

    def test_a_result_leads_to_the_tool_that_takes_its_id(self) -> None:
        messages = [user("Undo it"), call("translate", '[{"order_id": 7}]')]
        assert select(messages, 2) == ["translate", "refundOrder"]


@pytest.mark.integration
class TestWithTheEncoder:
    @pytest.fixture(autouse=True)
    def _download(self) -> None:
        encoder_or_skip()

    def test_a_wish_needs_no_shared_word(self) -> None:
        assert select([user("My tooth hurts")], 1) == ["book_dentist"]

    def test_the_wish_outlasts_many_answers(self) -> None:
        messages = [user("I need to see a dentist")]
        for answer in ("Ada", "Tuesday", "At nine", "Yes", "555 0100"):
            messages += [assistant("And what else can you tell me?"), user(answer)]
        assert select(messages, 1) == ["book_dentist"]

    @pytest.mark.parametrize(
        "reply", [[call("book_dentist"), assistant("Booked.")], [assistant("Which day?")]]
    )
    def test_the_topic_can_change(self, reply: list[Message]) -> None:
        messages = [user("I need to see a dentist"), *reply, user("How many yen are 20 dollars?")]
        assert "convert_currency" in select(messages, 2)

    def test_an_action_follows_its_search(self) -> None:
        messages = [user("Ada wants her money back for the lamp"), call("searchOrders", '[{"order_id": 7}]')]
        assert select(messages, 2) == ["searchOrders", "refundOrder"]

    def test_lone_surrogates_are_accepted(self) -> None:
        assert select([user("tooth \ud800")], 1, [*TOOLS, tool("odd", "\udfff")]) == ["book_dentist"]
