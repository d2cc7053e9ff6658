"""Tool formats of the chat templates that TRL installs."""

import re

import pytest
from chat_models import TEMPLATES
from family_models import Family, build_tokenizer

from symphony_fl.tools.formats import Turn, choose_tool_format

PROPERTIES = {
    "city": {"type": "string", "description": "A city."},
    "days": {"type": "integer", "description": "Days."},
}
TOOL = {
    "name": "forecast",
    "description": "Weather.",
    "parameters": {"type": "object", "properties": PROPERTIES},
}
CALL = {"name": "forecast", "arguments": {"city": "São Paulo", "days": 3}}
NATIVE = ["qwen2_5", "qwen3", "qwen3_5_nothink", "llama3_1", "gemma4_v10", "glm4moe", "lfm2_2_5"]


def load_format(template):
    source = (TEMPLATES / f"{template}.jinja").read_text(encoding="utf-8")
    tags = dict.fromkeys(re.findall(r"<\|\w+\|?>|<\w+\|>|<\w+_of_turn>|\[/?INST\]|</?tool_call>", source))
    ends = [tag for tag in ("<|im_end|>", "<|eot_id|>") if tag in tags] or ["</s>"]
    tokenizer = build_tokenizer(Family("llama", template, " ".join(dict.fromkeys([*ends, *tags])), {}, "<s>"))
    return choose_tool_format(tokenizer, False)


@pytest.mark.parametrize("template", [*NATIVE, "smollm2", "gemma3", "phi3", "llama3", "mistral"])
def test_a_call_and_a_reply_read_back_and_results_lead_to_the_next_turn(template):
    form = load_format(template)
    assert form.is_native == (template in NATIVE)
    before = form.encode_results([("forecast", "first"), ("forecast", "second")])
    assert re.search("first.*second", form.tokenizer.decode(before), re.DOTALL)
    call, reply = form.write_turn(Turn("", [CALL])), form.write_turn(Turn("It rains."))
    assert call[-1] in form.end_ids
    assert form.read_turn(call, before, [TOOL]) == Turn("", [CALL])
    assert form.read_turn(reply, before, [TOOL]) == Turn("It rains.")


def test_a_broken_native_call_is_not_a_reply():
    form = load_format("qwen3")
    ids = form.write_turn(Turn("", [CALL]))
    assert form.read_turn(ids[:-20] + ids[-1:], [], [TOOL]).problem
