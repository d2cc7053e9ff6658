"""Prompt tokenisation and context length filters: a task is skipped unless prompt and answer fit.

Beyond its context length, a model with learned position embeddings fails, and one with rotary embeddings silently
produces meaningless logits.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.skills import Task

_CHUNK = 2**14  # characters


def prompt_tokens(tokenizer: Tokenizer, texts: Sequence[tuple[str, bool]]) -> list[list[int]]:
    """Return the token ids of each (text, whole) pair, where `whole` marks the output of a chat template.

    Special tokens are parsed in whole texts. In the others they are plain text, and the tokenizer adds its own.
    """
    rows: dict[tuple[str, bool], list[int]] = {}
    for whole in {whole for _, whole in texts}:
        group = [text for text in texts if text[1] is whole]
        strings = [text for text, _ in group]
        ids = tokenizer(strings, add_special_tokens=not whole, split_special_tokens=not whole)["input_ids"]
        rows |= dict(zip(group, ids, strict=True))
    return [rows[text] for text in texts]


def readable(
    prompts: Sequence[Prompt], tokenizer: Tokenizer, context: int | None, max_new_tokens: int
) -> list[int]:
    """Return the indices of the prompts that fit the context with ``max_new_tokens``; all if it is unlimited."""
    if context is None:
        return list(range(len(prompts)))
    indices = [index for index, prompt in enumerate(prompts) if not _is_huge(prompt, tokenizer, context)]
    rows = prompt_tokens(tokenizer, [(prompts[index].text, prompts[index].whole) for index in indices])
    return [index for index, row in zip(indices, rows, strict=True) if len(row) + max_new_tokens <= context]


def _is_huge(prompt: Prompt, tokenizer: Tokenizer, context: int) -> bool:
    """Return whether a prompt's leading chunks fill the context twice. Tokenizing takes 200 bytes per character."""
    ends = range(_CHUNK, len(prompt.text), _CHUNK)
    chunks = ((prompt.text[end - _CHUNK : end], prompt.whole) for end in ends)
    totals = accumulate(len(prompt_tokens(tokenizer, [chunk])[0]) for chunk in chunks)
    return any(total > 2 * context for total in totals)


def readable_tasks(tasks: Sequence[Task], base: Base, form: TaskForm, max_new_tokens: int) -> list[Task]:
    """Return the tasks whose rendered prompt and answer fit the model's context."""
    prompts = [form.prompt(base, task) for task in tasks]
    return [tasks[index] for index in readable(prompts, base.tokenizer, base.context, max_new_tokens)]


def repeated(tasks: Sequence[Task], count: int) -> list[Task]:
    """Cycle through the tasks to return exactly ``count``, for learners with a fixed batch size."""
    return [tasks[index % len(tasks)] for index in range(count)]
