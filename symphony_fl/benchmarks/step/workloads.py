"""Settings and prompts of the step benchmark. The texts are model-written.

Rewards are random numbers, so every sample has a non-zero advantage and no contender can skip one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase

RANK = 8
ALPHA = 16.0
LEARNING_RATE = 1e-5
LONG_PROMPT_TOKENS = 186
WARMUP_PROMPT = "Once upon"
WARMUP_TOKENS = 3

_STORY = (
    "A bakery sells {0} loaves on Monday and twice as many on Tuesday. On Wednesday an oven breaks, and sales fall "
    "by a third. Each loaf costs 2 dollars to make and sells for 5. The repair takes two days and costs {1} dollars. "
    "The owner pays three assistants 80 dollars a day each and gives unsold bread to a shelter. On Friday a school "
    "orders {1} rolls at half the price of a loaf, to be delivered before noon. The van uses 9 litres of fuel for "
    "the trip, and a litre costs 2 dollars. On Saturday the market opens, where a stall costs 35 dollars and "
    "customers buy as much as on Monday and Tuesday together. Flour will be a tenth dearer next month. Work out the "
    "profit for the week, explain every step, and say whether the owner should buy a second oven or raise prices. "
)
_INSTRUCTION = (
    "Classify the request as one of: weather, music, restaurant, playlist, book, movie, search. "
    "Answer with the label only.\n\nRequest: "
)
_REQUESTS = (
    "Will it rain in {} tomorrow afternoon?",
    "Play the live album that was recorded in {}",
    "I need a table for four in {} at eight tonight",
    "Add this song to my {} road trip mix",
    "Give the travel guide to {} three out of five stars",
    "Which films are showing in {} this weekend?",
    "Find the documentary about the history of {}",
    "How cold does it get in {} on Sunday night?",
)
_CITIES = ("Lisbon", "Chicago", "Nairobi", "Osaka", "Dublin", "Lima", "Toronto", "Sydney", "Oslo")


@dataclass(frozen=True)
class Workload:
    """One GRPO step.

    Attributes
    ----------
    name : `long` completions have exactly `completion_tokens`; `short` ones also stop at the end of sequence.
    memory : memory budget of the built-in learner in bytes; None derives it from free memory.
    trl_settings : `GRPOConfig` arguments of the TRL contender.
    """

    name: str
    prompts: int
    completion_tokens: int
    samples: int = 8
    model: str = "smollm2"
    threads: int = 1
    memory: int | None = None
    seed: int = 0
    trl_settings: dict[str, Any] = field(default_factory=dict)
    device: str = "cpu"
    dtype: str = "float32"

    @property
    def fixed_length(self) -> bool:
        """Whether every completion has the full length."""
        return self.name == "long"

    def build_prompts(self, tokenizer: PreTrainedTokenizerBase) -> list[str]:
        """Return the prompt texts, including any special tokens."""
        build = _build_long_prompt if self.fixed_length else _build_short_prompt
        return [build(tokenizer, index) for index in range(self.prompts)]


WORKLOADS = {
    "long": Workload(
        "long", prompts=1, completion_tokens=160, trl_settings={"per_device_train_batch_size": 1}
    ),
    "short": Workload(
        "short", prompts=8, completion_tokens=8, trl_settings={"per_device_train_batch_size": 4}
    ),
}


@dataclass(frozen=True)
class StepCost:
    """Time and work of one step. Token counts are sums over all samples."""

    cpu_seconds: float
    sampling_cpu_seconds: float
    wall_seconds: float
    prompt_tokens: int
    completion_tokens: int
    adapter_parameters: int
    grad_norm: float


def _build_long_prompt(tokenizer: PreTrainedTokenizerBase, index: int) -> str:
    """Return a word problem that starts with its number, so that prompts share no cacheable prefix."""
    text = f"{index + 1}. " + 2 * _STORY.format(30 + 3 * index, 120 + 10 * index)
    return str(tokenizer.decode(tokenizer.encode(text, add_special_tokens=False)[:LONG_PROMPT_TOKENS]))


def _build_short_prompt(tokenizer: PreTrainedTokenizerBase, index: int) -> str:
    """Return the `index`-th intent classification prompt, in the tokenizer's chat template if it has one."""
    text = _INSTRUCTION + _REQUESTS[index % len(_REQUESTS)].format(_CITIES[index % len(_CITIES)])
    if tokenizer.chat_template is None:
        return f"{text}\nLabel:"
    messages = [{"role": "user", "content": text}]
    return str(tokenizer.apply_chat_template(messages, tokenize=False, add_generation_prompt=True))
