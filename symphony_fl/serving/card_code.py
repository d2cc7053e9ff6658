"""The code of a model card. It reproduces a run's answers with transformers and PEFT alone."""

from __future__ import annotations

from pprint import pformat
from typing import Any

import numpy as np
from jinja2 import Environment, TemplateError

from symphony_fl.config.options import Recipe
from symphony_fl.data.tool_calls import split_tools
from symphony_fl.data.turns import THINK_START
from symphony_fl.learning.model.model_metadata import is_stored_in_4bit
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.prompts.markers import find_special_markers, list_reasoning_tags
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import After, ChatSkill, ComputingSkill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.serving.replies import TextSkill
from symphony_fl.tools.formats import ToolFormat

_PLACEHOLDER = "\ue000"  # a private-use character that stands for the input

_CODE = r'''import torch
{% if not merged %}
from peft import PeftModel
{% endif %}
from transformers import AutoModelForCausalLM, AutoTokenizer, {{ "BitsAndBytesConfig, " if quantized }}GenerationConfig

folder = "."
base = {{ base }}
{% if quantized %}
nf4 = BitsAndBytesConfig(
    load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_use_double_quant=True, bnb_4bit_compute_dtype="{{ dtype }}"
)
{% endif %}
tokenizer = AutoTokenizer.from_pretrained(base{{ revision }})
model = AutoModelForCausalLM.from_pretrained(
    base{{ revision }}, dtype="{{ dtype }}"{{ ", quantization_config=nf4" if quantized }}
)
{% if is_4bit %}
for layer in model.modules():  # a 4-bit checkpoint ignores the dtype above
    if hasattr(layer, "compute_dtype"):
        layer.compute_dtype = layer.weight.quant_state.dtype = torch.{{ dtype }}
    else:
        for weight in layer.parameters(recurse=False):
            weight.data = weight.data.to(torch.{{ dtype }})
{% endif %}
{% if quantized or is_4bit %}
for layer in model.modules():  # on some CPUs, bitsandbytes would otherwise compute in bfloat16
    if hasattr(layer, "support_avx512bf16_for_cpu"):
        layer.support_avx512bf16_for_cpu = False
{% endif %}

# Greedy decoding, without the base model's sampling settings and penalties.
ends = model.generation_config.eos_token_id
ends = [end for end in [tokenizer.eos_token_id, *(ends if isinstance(ends, list) else [ends])] if end is not None]
model.generation_config = GenerationConfig(max_new_tokens={{ limit }}, eos_token_id=ends, pad_token_id=ends[0])
{% if not merged %}
model = PeftModel.from_pretrained(model, folder)
{% endif %}

SKILLS = {{ skills }}


def answer(text, skill={{ tasks.skills[0] | repr }}{{ ", tools=" ~ tools if has_tools }}):
    """Return the model's answer to a text{{ " or a list of messages" if chat }}."""
    form = SKILLS[skill]
{% if chat %}
    if isinstance(text, str):
        text = [{"role": "user", "content": form["before"] + text + form["after"]}]
    messages = [dict(message) for message in text]
    if form["system"] and messages[0]["role"] != "system":
        messages.insert(0, {"role": "system", "content": form["system"]})
    elif form["system"] not in ("", messages[0]["content"]):
        messages[0]["content"] = form["system"] + "\n\n" + messages[0]["content"]
{% if not system_role %}
    if messages[0]["role"] == "system":  # the chat template has no system role
        system = messages.pop(0)
        messages[0]["content"] = system["content"] + "\n\n" + messages[0]["content"]
{% endif %}
    for token in (token.content for token in tokenizer.added_tokens_decoder.values() if token.special):
        for message in messages:  # only the template may write special tokens
            message["content"] = message["content"].replace(token, f"{token[0]} {token[1:]}")
    prompt = tokenizer.apply_chat_template(
        {{ inputs }}, tokenize=False, add_generation_prompt=True, enable_thinking={{ tasks.thinking }}
    )
{% if skips_reasoning %}
    if form.get("skips_reasoning") and prompt.rstrip().endswith("<think>"):  # trained to answer at once
        prompt = prompt.rstrip() + "\n\n</think>\n\n"
{% endif %}
{% else %}
    prompt = form["before"] + text + form["after"]
{% endif %}
    inputs = tokenizer(prompt, add_special_tokens={{ not chat }}, split_special_tokens={{ not chat }})
    ids = torch.tensor([inputs["input_ids"]], device=model.device)
    output = model.generate(input_ids=ids, attention_mask=torch.ones_like(ids))
{% if has_tools %}
    reply = tokenizer.decode([index for index in output[0, ids.shape[1] :].tolist() if index not in ends])
{% elif markers %}
    special = {index for index, token in tokenizer.added_tokens_decoder.items() if token.special} - {{ markers }}
    reply = tokenizer.decode([index for index in output[0, ids.shape[1] :].tolist() if index not in special])
{% for own, common in reasoning_tags.items() %}
    reply = reply.replace({{ own | repr }}, {{ common | repr }})
{% endfor %}
{% else %}
    reply = tokenizer.decode(output[0, ids.shape[1] :], skip_special_tokens=True)
{% endif %}
    cuts = [reply.find(stop) for stop in form["stop"]]
{% if has_marks %}
    for mark, stop in form.get("stop_after", []):
        cuts.append(reply.find(stop, len(reply) - len(reply.partition(mark)[2].lstrip())))
{% endif %}
    return reply[: min((cut for cut in cuts if cut >= 0), default=None)]
'''


def build_card_code(recipe: Recipe, base: str, revision: str = "", *, merged: bool = False) -> str:
    """Return Python source that loads an export and defines ``answer(text, skill)``, without any rows or data paths.

    `base` is the base model's hub name, or "base" for the export's own copy. With `merged`, no adapter is loaded.
    """
    chat = recipe.tasks.prompt == "chat"
    skills = {name: describe_skill(recipe, name) for name in recipe.tasks.skills}
    tokenizer = load_text_model(recipe.model.name, recipe.model.revision).tokenizer
    tools: list[dict[str, Any]] = []
    for form in skills.values() if recipe.tasks.tool_format == "native" else ():
        form["system"], tools = split_tools(form["system"])
    is_4bit = is_stored_in_4bit(recipe.model.name, recipe.model.revision)
    environment = Environment(trim_blocks=True)
    environment.filters["repr"] = repr
    return environment.from_string(_CODE).render(
        base="folder" if merged else 'f"{folder}/base"' if base == "base" else repr(base),
        merged=merged,
        revision=f", revision={revision!r}" if revision and not merged else "",
        dtype=recipe.model.dtype,
        quantized=recipe.model.quantization != "none" and not merged and not is_4bit,
        is_4bit=is_4bit and not merged,
        limit=recipe.learner.max_new_tokens,
        tasks=recipe.tasks,
        skills=pformat(skills, width=110, sort_dicts=False).replace("\n", "\n" + " " * len("SKILLS = ")),
        has_marks=any("stop_after" in form for form in skills.values()),
        chat=chat,
        inputs="messages, tools" if recipe.tasks.tool_format == "native" else "messages",
        has_tools=recipe.tasks.tool_format == "native",
        tools=repr([{"type": "function", "function": tool} for tool in tools] or None),
        skips_reasoning=any("skips_reasoning" in form for form in skills.values()),
        markers=set(find_special_markers(tokenizer)),
        reasoning_tags=list_reasoning_tags(tokenizer),
        system_role=chat and _has_system_role(recipe),
    )


def describe_skill(recipe: Recipe, name: str) -> dict[str, Any]:
    """Return a skill's prompt format for exports: the text `before` and `after` the input, and its `stop` strings.

    `system`, `skips_reasoning`, `example` and `stop_after` are added where they apply. A skill without free input
    takes complete prompts.
    """
    skill = get_skill(name)
    if isinstance(skill, PromptAnswer) and skill.reads_source:  # its prompts are private
        task: Task | None = Task(name, _PLACEHOLDER, "")
    elif isinstance(skill, PromptAnswer) and skill.runs_tools:  # its own `request` loads the tools
        task = PromptAnswer.request(skill, _PLACEHOLDER)
    else:
        task = requested_task(skill, _PLACEHOLDER) if isinstance(skill, TextSkill) else None
    task = task or skill.generate(np.random.default_rng(0))
    form: dict[str, Any] = {}
    text = task.prompt
    stops = skill.stop
    if recipe.tasks.prompt == "chat":
        assert isinstance(skill, ChatSkill)
        messages = skill.chat(task)
        systems = [recipe.tasks.system, *(one["content"] for one in messages if one["role"] == "system")]
        form["system"] = "\n\n".join(dict.fromkeys(filter(None, systems)))
        if recipe.tasks.tool_format == "short":
            form["system"] = _shorten_tools(recipe, form["system"])
        text = messages[-1]["content"]
        stops = skill.chat_stop if isinstance(skill, PromptAnswer) else ()
        template = load_text_model(recipe.model.name, recipe.model.revision).tokenizer.chat_template
        if isinstance(skill, PromptAnswer) and skill.skips_reasoning and THINK_START in str(template):
            form["skips_reasoning"] = True
    before, has_input, after = text.partition(_PLACEHOLDER)
    form |= {"before": before if has_input else "", "after": after}
    if isinstance(skill, ComputingSkill) and skill.computes_answer:  # generated, so not private
        form["example"] = text
    form["stop"] = [stop for stop in stops if isinstance(stop, str)]
    if marks := [(stop.mark, stop.end) for stop in stops if isinstance(stop, After)]:
        form["stop_after"] = marks
    return form


def _shorten_tools(recipe: Recipe, system: str) -> str:
    """Return a system text with the tools that all rows share in the short format."""
    text, tools = split_tools(system)
    if not tools:
        return system
    tokenizer = load_text_model(recipe.model.name, recipe.model.revision).tokenizer
    first = {"role": "system" if text else "user", "content": text}
    messages, _ = ToolFormat(tokenizer, recipe.tasks.thinking).offer_tools([first], tools)
    return str(messages[0]["content"])


def _has_system_role(recipe: Recipe) -> bool:
    """Return whether the model's chat template accepts a system message and renders its text."""
    tokenizer = load_text_model(recipe.model.name, recipe.model.revision).tokenizer
    messages = [{"role": "system", "content": _PLACEHOLDER}, {"role": "user", "content": "?"}]
    try:
        return _PLACEHOLDER in str(tokenizer.apply_chat_template(messages, tokenize=False))
    except TemplateError:
        return False
