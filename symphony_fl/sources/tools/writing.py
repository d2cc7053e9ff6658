"""The prompts with which a model writes requests and values. Their examples are model-written.

A small model words most requests alike, or asks about the action instead. Given first words prevent both.
"""

from __future__ import annotations

import json
import random
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.learning.prompts.task_form import Messages, TaskForm
from symphony_fl.learning.rl.sampling import Rollout, generate
from symphony_fl.learning.step_hook import run_step_hook
from symphony_fl.sources.tools.chains import Origins, Parameter
from symphony_fl.sources.tools.checks import find_fault
from symphony_fl.sources.tools.drafts import MAX_ACTION_CHARACTERS, Draft, Drafter
from symphony_fl.sources.tools.values import list_texts
from symphony_fl.sources.tools.words import NUMBERS, VERB_CONCEPTS, find_concepts, split_name
from symphony_fl.tools.formats import choose_tool_format
from symphony_fl.tools.tool import Signature

TEMPERATURE = 0.9
REQUEST_TOKENS = 20  # besides the values
UNTRAINED_PASSES = 5
VALUE_TOKENS = 32
VALUE_LISTS = 6  # per parameter
MAX_VALUE_WORDS = 4
_INSTRUCTION = (
    "Write what a person would say to an assistant to ask for the action. Use every detail, and add none."
)
_EXAMPLES = (
    ("Send money to a contact", "contact = Maria, euros = 40", "can you wire Maria 40 euros"),
    ("Sort a table in falling order", "target = Invoices, order = falling", "invoices in falling order"),
    ("Get the number of free seats", "place = Main Hall", "how many seats are left in the main hall"),
    ("Create a poll", "days = 3, name = lunch", "please open a 3 day poll called lunch"),
    ("Delay a meeting", "hours = 2, title = budget", "delay my budget meeting by 2 hours"),
    ("Set the zoom of a page", "page = Cover, percent = 80", "cover zoom to 80%"),
)
_LEADS = ("please", "can you", "i want", "i would like", "i need")
_QUESTIONS = ("what", "what's", "how", "tell me")
_VALUE_EXAMPLES = (
    "# Send money to a contact.\n"
    'contact_examples = ["Maria", "Tom Becker", "dad", "Li Wei", "plumber", "Aisha", "landlord", "Sam"]\n\n'
    "# Create a folder. The folder's name.\n"
    'name_examples = ["holiday", "receipts", "school work", "drafts", "garden", "old photos", "taxes", "letters"]\n\n'
)


def build_chat(draft: Draft) -> Messages:
    """Return the few-shot chat that asks for a draft's request."""
    details = ", ".join(f"{' '.join(split_name(name))} = {value}" for name, value, _ in draft.details)
    messages = [{"role": "system", "content": _INSTRUCTION}]
    for action, shown, request in (*_EXAMPLES, (draft.action, details or "none", "")):
        messages.append({"role": "user", "content": f"Action: {action}.\nDetails: {shown}"})
        messages.append({"role": "assistant", "content": request})
    return messages[:-1]


def count_request_tokens(drafts: Sequence[Draft]) -> int:
    """Return a token limit that leaves room for the values of any draft."""
    return REQUEST_TOKENS + max(
        sum(2 + len(str(one.value)) // 3 for one in draft.details) for draft in drafts
    )


def write_requests(
    policy: Policy, drafts: Sequence[Draft], group: int, temperature: float, rng: random.Random
) -> tuple[list[str], Rollout]:
    """Sample `group` requests for each draft. One that reaches the token limit is empty."""
    base = policy.base
    escape = choose_tool_format(base.transformers_tokenizer(), False).escape
    prompts = []
    starts = []
    for draft in drafts:
        start = escape(_choose_start(draft, rng))
        prompt = TaskForm(chat=True).render_messages(base, build_chat(draft))
        prompts += [replace(prompt, text=close_reasoning(prompt.text) + start, stop=("\n",))] * group
        starts += [start] * group
    limit = count_request_tokens(drafts)
    rollout = _sample(policy, prompts, limit, temperature, rng.getrandbits(31))
    requests = []
    for start, ids in zip(starts, rollout.list_completion_ids(), strict=True):
        # Some tokenizers drop the space before a text's first token, so both parts are decoded together.
        start_ids = base.tokenizer([start], add_special_tokens=False)["input_ids"][0]
        text = base.tokenizer.batch_decode([[*start_ids, *ids]], skip_special_tokens=True)[0]
        requests.append(text.partition("\n")[0].strip() if len(ids) < limit else "")
    return requests, rollout


def write_untrained(
    policy: Policy, drafter: Drafter, drafts: Sequence[Draft], rng: random.Random
) -> list[str]:
    """Return a request for each draft in the base model's words, or where those keep failing in a program's."""
    texts: dict[int, str] = {}
    for _ in range(UNTRAINED_PASSES):
        if not (pending := [index for index in range(len(drafts)) if index not in texts]):
            break
        with policy.without_adapter():
            written = write_requests(policy, [drafts[one] for one in pending], 1, TEMPERATURE, rng)[0]
        for index, text in zip(pending, written, strict=True):
            if not find_fault(text, drafts[index], drafter.signatures):
                texts[index] = text
    return [texts.get(index) or draft.format_plainly() for index, draft in enumerate(drafts)]


def write_values(
    policy: Policy, signatures: Mapping[str, Signature], known: Origins
) -> dict[Parameter, list[str]]:
    """Return the base model's values for each free text without known ones."""
    prompts = {}
    for tool, signature in signatures.items():
        for name, schema in list_texts(tool, signature["parameters"]):
            if not known.get((tool, name)):
                notes = (signature["description"], str(schema.get("description", "")))
                comment = " ".join(word for note in notes for word in note[:MAX_ACTION_CHARACTERS].split())
                prompts[tool, name] = Prompt(
                    f'{_VALUE_EXAMPLES}# {comment}\n{name}_examples = ["', ("]", "\n")
                )
    if not prompts:
        return {}
    rows = [parameter for parameter in prompts for _ in range(VALUE_LISTS)]
    with policy.without_adapter():
        texts = _sample(policy, [prompts[one] for one in rows], VALUE_TOKENS, TEMPERATURE, 0).texts
    # A value in the tools' own words could be taken for a part of the action.
    reserved = VERB_CONCEPTS | find_concepts(json.dumps(signatures, default=str), *NUMBERS)
    values: dict[str, list[str]] = defaultdict(list)  # by name, so that a value does not give its tool away
    for (_, name), text in zip(rows, texts, strict=True):
        for value in re.findall(r'"([^\W\d][\w .@/:-]+\w)"', f'"{text}'):
            concepts = find_concepts(value)
            is_reserved = any(word.startswith(tuple(concepts)) for word in reserved)
            if concepts and not is_reserved and len(value.split()) <= MAX_VALUE_WORDS:
                values[name].append(value)
    return {(tool, name): values[name] for tool, name in prompts}


def _choose_start(draft: Draft, rng: random.Random) -> str:
    """Return a request's first words: none, a phrase, the action's verb, or a required value.

    An optional value is not the object of the action, so a request that starts with it is mostly garbled.
    """
    verb = draft.action.partition(" ")[0].lower()
    starts = ["", rng.choice(_LEADS), verb, verb]
    required = [one for one in draft.details if one.name in draft.required]
    if values := [one.value for one in required if not isinstance(one.value, bool)]:
        starts.append(str(rng.choice(values)).lower())
    if texts := [one.value for one in required if isinstance(one.value, str) and not one.choices]:
        starts.append(texts[0].lower())
    if draft.only_reads:
        starts += rng.sample(_QUESTIONS, 2)
    return rng.choice(starts)


def _sample(policy: Policy, prompts: Sequence[Prompt], limit: int, temperature: float, seed: int) -> Rollout:
    run_step_hook()
    return generate(
        policy.forward(train=False),
        policy.base.tokenizer,
        prompts,
        max_new_tokens=limit,
        temperature=temperature,
        seed=seed,
        end_ids=policy.base.end_ids,
    )
