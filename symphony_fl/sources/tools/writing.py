"""The writer, a model that plays the user one short turn at a time, and thinks of values.

A turn must pass `checks.py`. It must also be clearly likelier for its own cue than for a slightly different one: with
a similar tool, another choice, or two values exchanged. That rejects "increase the quota" for a tool that sets it.
Nor may it suit the cue's negation much better.
"""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import batched, combinations, islice
from typing import NamedTuple

import numpy as np
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.sampling import Rollout, generate
from symphony_fl.learning.selfplay.chat_writer import ChatWriter
from symphony_fl.learning.skills.base import After, Stop
from symphony_fl.learning.step_hook import run_step_hook
from symphony_fl.sources.tools.chains import Parameter
from symphony_fl.sources.tools.checks import find_fault
from symphony_fl.sources.tools.cues import (
    SEPARATOR,
    USER,
    Cue,
    Fact,
    Wording,
    format_value_prompt,
    spell_value,
)
from symphony_fl.sources.tools.moments import find_sample
from symphony_fl.sources.tools.starter.examples import read_plain_examples
from symphony_fl.sources.tools.values import list_free_texts, list_properties
from symphony_fl.sources.tools.words import list_similar, split_name
from symphony_fl.tools.evidence import NUMBER, list_words
from symphony_fl.tools.grounding import MOMENT
from symphony_fl.tools.tool import Signature

TEMPERATURE = 0.8
TOP_P = 0.85  # rarer tokens often derail a turn
VALUE_TEMPERATURE = 0.9
TURN_TOKENS = 32  # besides the values
VALUE_TOKENS = 28
TOOLS_PER_LIST = 3  # of values for a parameter that they share
EXAMPLES = 8  # in the prompt of a model that was not trained as a writer
SCORED_ROWS = 24  # few enough to be read as one tree
RIVALS = 2  # tools or choices against which a turn is compared
MAX_CHOICES = 4  # of a value that a turn must not imply
LEAD = 1.5  # of a turn's log-probability over that for a similar tool or another choice
ORDER_LEAD = 0.3  # and over that for two values exchanged, on which it depends less
NEGATION_LEAD = -2.5  # and over that for the negated cue, which explains a plain request about as well
_INSTRUCTION = "Continue each text in the same way. Use every given value, and add none."


class Attempt(NamedTuple):
    """A wording of a cue, with the reason for its rejection, if any."""

    cue: Cue
    wording: Wording
    fault: str


@dataclass(frozen=True)
class Writer:
    """Writes with `chat`, or else with `adapter` in `policy`. Without either, the base model writes.

    `trained` is that adapter after GRPO, if any.
    """

    policy: Policy
    adapter: np.ndarray | None
    chat: ChatWriter | None = None
    trained: np.ndarray | None = None

    def write_values(self, tools: Iterable[Signature], rng: random.Random) -> dict[Parameter, list[str]]:
        """Return values for the tools' free texts. Those of one name share them, so that none gives its tool away."""
        prompts = {
            (tool["name"], name): format_value_prompt(tool, name, str(schema.get("description", "")))
            for tool in tools
            for name, schema in list_free_texts(tool["name"], tool["parameters"])
            if not find_sample(schema)
        }
        users = defaultdict(list)
        for parameter in rng.sample(list(prompts), len(prompts)):
            users[parameter[1]].append(parameter)
        rows = [one for own in users.values() for one in own[::TOOLS_PER_LIST]]
        texts = self._complete([(prompts[one], "\n") for one in rows], VALUE_TOKENS, VALUE_TEMPERATURE, rng)
        values: dict[str, dict[str, None]] = defaultdict(dict)
        for (_, name), (text, has_ended) in zip(rows, texts, strict=True):
            for item in text.split(SEPARATOR.strip())[: None if has_ended else -1]:
                value = item.strip().strip('"')
                if value.isprintable() and list_words(value) not in ([], split_name(name)):
                    values[name][value] = None
        return {(tool, name): _drop_strays(values[name]) for tool, name in prompts}

    def write_turns(
        self,
        cues: Sequence[Cue],
        tools: Mapping[str, Signature],
        list_texts: Callable[[str], Sequence[str]],
        rng: random.Random,
    ) -> list[Attempt]:
        """Return an attempt at each cue. `list_texts` returns the known values of each of the `tools`."""
        prompts = [(cue.format_prompt(), _choose_stop(cue)) for cue in cues]
        attempts = []
        written = self._complete(prompts, count_turn_tokens(cues), TEMPERATURE, rng)
        for cue, (text, has_ended) in zip(cues, written, strict=True):
            attempts.append(check_wording(cue, text if has_ended else "", list_texts(cue.tool["name"])))
        return attempts if self.chat else self.reject_unclear(attempts, tools)

    def sample(
        self, prompts: Sequence[tuple[str, Stop]], limit: int, temperature: float, seed: int
    ) -> Rollout:
        """Return the local model's completion of each prompt, up to its stop."""
        run_step_hook()
        base = self.policy.base
        with self.policy.holding(self.get_vector()):
            return generate(
                self.policy.forward(train=False),
                base.tokenizer,
                [Prompt(self._add_examples(text), (stop,)) for text, stop in prompts],
                max_new_tokens=limit,
                temperature=temperature,
                top_p=TOP_P,
                seed=seed,
                end_ids=base.end_ids,
            )

    def reject_unclear(self, attempts: Sequence[Attempt], tools: Mapping[str, Signature]) -> list[Attempt]:
        """Return the attempts, with a fault for each that suits another cue nearly as well."""
        find_similar = cache(partial(list_similar, tools=tools))
        rivals = [[] if one.fault else list(_list_rivals(one, tools, find_similar)) for one in attempts]
        pairs = [
            (cue, one.wording)
            for one, others in zip(attempts, rivals, strict=True)
            if others
            for cue in (one.cue, *(cue for cue, _ in others))
        ]
        scores = iter(self._score(pairs))
        checked = []
        for attempt, others in zip(attempts, rivals, strict=True):
            own = next(scores) if others else 0.0
            is_clear = all([own - next(scores) >= lead for _, lead in others])
            checked.append(attempt if is_clear else attempt._replace(fault="ambiguous"))
        return checked

    def _score(self, pairs: Sequence[tuple[Cue, Wording]]) -> list[float]:
        """Return the log-probability of each wording for its cue."""
        base = self.policy.base
        texts = [(self._add_examples(cue.format_prompt()), one.format_completion()) for cue, one in pairs]
        distinct = sorted(set(texts))  # neighbours share the start of their prompts
        scores: list[float] = []
        with torch.no_grad(), self.policy.holding(self.get_vector()):
            forward = self.policy.forward(train=False)
            for some in batched(distinct, SCORED_ROWS, strict=False):
                rows = [(Prompt(prompt, ("\n",)), completion) for prompt, completion in some]
                for part in encoded(base.tokenizer, rows, base.device).split(forward, "score"):
                    scores += part.logprobs(forward, packs_short=True).sum(dim=1).tolist()
        return list(map(dict(zip(distinct, scores, strict=True)).__getitem__, texts))

    def _complete(
        self, prompts: Sequence[tuple[str, Stop]], limit: int, temperature: float, rng: random.Random
    ) -> list[tuple[str, bool]]:
        """Return each prompt's completion, and whether it has ended within `limit` tokens."""
        if not prompts:
            return []
        if self.chat:
            chats = [_build_chat(text) for text, _ in prompts]
            return [(text, True) for text in self.chat.reply(chats, 2 * limit, rng.getrandbits(31))]
        rollout = self.sample(prompts, limit, temperature, rng.getrandbits(31))
        return [
            (text, len(ids) < limit)
            for text, ids in zip(rollout.texts, rollout.list_completion_ids(), strict=True)
        ]

    def get_vector(self) -> np.ndarray:
        """Return the adapter with which the local model writes."""
        if self.trained is not None:
            return self.trained
        return np.zeros_like(self.policy.get()) if self.adapter is None else self.adapter

    def _add_examples(self, prompt: str) -> str:
        examples = _choose_examples() if self.adapter is None else ()
        return "".join(f"{start}{completion}\n\n" for start, completion in examples) + prompt


def count_turn_tokens(cues: Sequence[Cue]) -> int:
    """Return a token limit that leaves room for the values of any cue."""
    return TURN_TOKENS + max((sum(len(one.words) // 3 for one in cue.facts) for cue in cues), default=0)


def check_wording(cue: Cue, completion: str, others: Sequence[str]) -> Attempt:
    """Return the attempt that a completion of a cue's prompt makes. `others` are possible texts of its tool."""
    question, _, text = completion.rpartition(USER.strip())
    wording = Wording(text.strip(), question.strip() if cue.is_answer else "")
    return Attempt(cue, wording, find_fault(wording, cue, others))


def _drop_strays(values: Collection[str]) -> list[str]:
    """Return the values of the commonest kind: dates and times, numbers, or other texts."""
    kinds = defaultdict(list)
    for one in values:
        kinds[bool(MOMENT.fullmatch(one)), bool(NUMBER.fullmatch(one))].append(one)
    return max((kinds[key] for key in sorted(kinds)), key=len, default=[])


def _choose_stop(cue: Cue) -> Stop:
    return After(USER.strip(), "\n") if cue.is_answer else "\n"


def _list_rivals(
    attempt: Attempt, tools: Mapping[str, Signature], find_similar: Callable[[str], list[str]]
) -> Iterator[tuple[Cue, float]]:
    """Yield the cues that no program can tell from an attempt's own by its wording, each with the required lead."""
    cue = attempt.cue
    free = [fact for fact in cue.facts if not fact.choices]

    def reword(words: Mapping[Fact, str]) -> Cue:
        return replace(cue, facts=[one._replace(words=words.get(one, one.words)) for one in cue.facts])

    if not cue.is_answer:
        yield cue.negate(), NEGATION_LEAD
    others = (tools[name] for name in ([] if cue.is_answer else find_similar(cue.tool["name"])))
    fitting = (tool for tool in others if all(one.name in tool["parameters"]["properties"] for one in free))
    for tool in islice(fitting, RIVALS):
        rival = replace(
            cue, tool=tool, facts=[one for one in cue.facts if one.name in tool["parameters"]["properties"]]
        )
        known = {*cue.missing, *(fact.name for fact in rival.facts)}
        required = [name for name in tool["parameters"].get("required", ()) if name not in known]
        # Without its choice, such as a direction, the other tool would explain no wording well.
        variants = next(filter(None, (_add_choices(rival, name) for name in required)), [rival])
        yield from ((one, LEAD) for one in variants)
    for fact in cue.facts:
        if fact.choices and not set(list_words(attempt.wording.text)).issuperset(split_name(fact.words)):
            words = [spell_value(one) for one in fact.choices if one != fact.value]
            yield from ((reword({fact: one}), LEAD) for one in words[:RIVALS])
    for name in [] if cue.is_answer else cue.missing:
        yield from ((one, LEAD) for one in _add_choices(cue, name))
    for one, other in combinations(free, 2):
        if (
            one.name != other.name
            and one.value != other.value
            and _classify(one.value) == _classify(other.value)
        ):
            yield reword({one: other.words, other: one.words}), ORDER_LEAD
            break


def _add_choices(cue: Cue, name: str) -> list[Cue]:
    """Return the cue with each of a parameter's first choices as a further fact."""
    choices = list_properties(cue.tool["parameters"]).get(name, {}).get("enum", ())[:MAX_CHOICES]
    order = list(cue.tool["parameters"]["properties"])
    rest = [one for one in cue.missing if one != name]
    place = sum(fact.name in order[: order.index(name)] for fact in cue.facts) if choices else 0
    return [
        replace(
            cue,
            facts=[*cue.facts[:place], Fact(name, one, spell_value(one)), *cue.facts[place:]],
            missing=rest,
        )
        for one in choices
    ]


def _classify(value: object) -> object:
    """Return what two values must share to be taken for each other."""
    return type(value), len(str(value)) if MOMENT.fullmatch(str(value)) else 0


def _choose_examples() -> list[tuple[str, str]]:
    examples = read_plain_examples()
    return examples[:: -len(examples) // EXAMPLES]


def _build_chat(prompt: str) -> list[dict[str, str]]:
    messages = [{"role": "system", "content": _INSTRUCTION}]
    for start, completion in _choose_examples():
        messages.append({"role": "user", "content": start})
        messages.append({"role": "assistant", "content": " ".join(completion.split())})
    return [*messages, {"role": "user", "content": prompt}]
