"""Extraction of answers from completions, and of questions from prompts."""

from __future__ import annotations

import re

BLANK = "\n\n"
_FENCE = "```"
_OPENED = re.compile(r"<(?:think|thinking|thought|reasoning)>")
_CLOSED = re.compile(r"</(?:think|thinking|thought|reasoning)>")
_HASH_MARK = re.compile(r"(?<!#)#{4,}+\s*+([^\n]+)(?=(\s*\S)?)")
_HEADING = re.compile(r"[*_ ]*(?:\d+[.):][*_ ]+)?[^\W\d_]{3}")
_BRACE = re.compile(r"\\.|[{}]")
_MARKDOWN_EMPHASIS = re.compile(  # not the operators of 2*3*4 and 2**10, or the underscores of snake_case
    r"(?<![A-Za-z0-9*_`)}])(\*{1,3}|_{1,3}|`)(?=[^\s*])(?!\1)(.{1,500}?)(?<=\S)\1(?![A-Za-z0-9*(])(?!\1)"
)
_LATEX_EMPHASIS = re.compile(
    r"\\(?:text(?:bf|it|tt|sf)|math(?:bf|it|tt|sf)|boldsymbol|bm|emph|underline)\s*"
    r"\{((?:[^{}]|\{(?:[^{}]|\{[^{}]*+\})*+\})*+)\}"
)
_EMPHASIS_LEVELS = 3


def without_thoughts(completion: str) -> str:
    """Return the text after the last ``</think>`` or similar tag, or all if there is none; "" if a block is unclosed.

    The opening tag may be part of the prompt.
    """
    answer = _CLOSED.split(completion)[-1].lstrip()
    return "" if _OPENED.search(answer) else answer


def reopen_thoughts(prompt: str, completion: str) -> str:
    """Prefix `completion` with the reasoning tag that ends `prompt`, if the completion never closes it."""
    tag = prompt[prompt.rfind("<") :].rstrip()
    return tag + completion if _OPENED.fullmatch(tag) and not _CLOSED.search(completion) else completion


def strip_emphasis(text: str) -> str:
    r"""Remove Markdown and LaTeX emphasis, as in ``**5**`` and ``\textbf{5}``, and keep the emphasised text."""
    for _ in range(_EMPHASIS_LEVELS):
        text = _LATEX_EMPHASIS.sub(r"\1", _MARKDOWN_EMPHASIS.sub(r"\2", text))
    return text


def unwrap_answer(text: str) -> str:
    """Return the content of the last ``<answer>`` element, or `text` if it has none."""
    _, tag, rest = text.rpartition("<answer>")
    return (tag and rest.partition("</answer>")[0].strip()) or text


def find_marked_answer(text: str) -> str | None:
    r"""Return the result that `text` marks as final, or None.

    The marks are the first ``####`` that is not a Markdown heading, the last ``\boxed{}`` and a one-line
    ``<answer>`` element, in that order.
    """
    answer = unwrap_answer(text)
    for mark in _HASH_MARK.finditer(answer):
        line, more_text = mark.groups()
        if not (more_text and _HEADING.match(line)):
            return _find_boxed(line) or line.strip()
    return _find_boxed(answer) or (answer if answer != text and "\n" not in answer else None)


def _find_boxed(text: str) -> str | None:
    """Return the content of the last LaTeX `boxed` command, with nested braces; None if it is absent or unclosed."""
    _, box, rest = text.rpartition("\\boxed{")
    depth = 1
    for brace in _BRACE.finditer(rest if box else ""):
        depth += {"{": 1, "}": -1}.get(brace[0], 0)
        if depth == 0:
            return rest[: brace.start()].strip()
    return None


def question_of(prompt: str) -> str:
    """Return the last block of a few-shot prompt whose blocks are separated by blank lines."""
    return prompt.rpartition(BLANK)[2]


def answer_block(completion: str) -> str:
    """Return a completion's first fenced block, or else its text up to the first blank line, stripped."""
    before, fence, fenced = without_thoughts(completion).partition(_FENCE)
    if not fence:
        return before.strip().partition(BLANK)[0].strip()
    first, newline, rest = fenced.partition("\n")
    body = rest if (newline and first.strip().isalnum()) or not first.strip() else fenced
    return body.partition(_FENCE)[0].strip()


def answer_line(completion: str) -> str:
    """Return the first line of ``answer_block``."""
    return answer_block(completion).partition("\n")[0].strip()
