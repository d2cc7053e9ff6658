"""Answers and proposals end where their skill says, with the real sampler and real tokenizers.

The model is scripted: it writes the given text and continues with the next question, as pretrained models do.
"""

from __future__ import annotations

import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from pretrained import smollm2_or_skip
from scripted import Scripted, merging_tokenizer
from transformers import PreTrainedTokenizerBase

from examples import examples
from symphony_fl.learning.model.base_model import load_tokenizer
from symphony_fl.learning.prompts.prompt import Prompt, proposal_prompt, task_prompt
from symphony_fl.learning.prompts.stop_strings import before_stop, ending, is_stopped
from symphony_fl.learning.rl.sampling import Rollout, generate
from symphony_fl.learning.skills import SKILLS, Task
from symphony_fl.learning.skills.base import After, ProposingSkill, Stop
from symphony_fl.learning.skills.programs.code import CODE
from symphony_fl.sources.databases.benchmarks.text2sql import TEXT2SQL
from symphony_fl.sources.rows.benchmarks.gsm import FORM
from symphony_fl.toy.tiny import tiny_tokenizer

MERGING = merging_tokenizer()
STRINGS = st.text("Q:A \n.7é語", min_size=1, max_size=4)
PASSAGE = "Tilo lives in Marburg. Anka lives in Rodel. Rodel lies in Tofland."


@pytest.fixture(scope="module", params=[pytest.param("smollm2", marks=pytest.mark.slow), "merging"])
def tokenizer(request: pytest.FixtureRequest) -> PreTrainedTokenizerBase:
    if request.param == "merging":
        return MERGING
    return load_tokenizer(str(smollm2_or_skip()))


def _written(tokenizer: PreTrainedTokenizerBase, prompt: Prompt, text: str, tokens: int = 400) -> Rollout:
    model = Scripted(tokenizer, {prompt.text: text})
    return generate(model, tokenizer, [prompt], max_new_tokens=tokens, temperature=0.0, seed=None)


def _reward(tokenizer: PreTrainedTokenizerBase, task: Task, answer: str, following: str) -> float:
    """Of an answer after which the model writes the next question; it must not get far with that."""
    rollout = _written(tokenizer, task_prompt(task), answer + following + " and so on, and on, and on")
    assert " and so" not in rollout.texts[0] + tokenizer.decode(rollout.completion_ids[0])
    return SKILLS[task.skill].verify(task, rollout.texts[0])


def test_worked_solutions_stop_after_the_result(tokenizer: PreTrainedTokenizerBase) -> None:
    task = Task("gsm8k", FORM.prompt("Q: How many?"), "12")
    steps = " Each box holds 3 packs of 4 pencils.\nThat is 3 * 4 = 12 pencils.\n#### 12"
    assert _reward(tokenizer, task, steps, "\n\nQ: Next") == 1.0
    assert _reward(tokenizer, task, steps.replace("\n", "\n\n"), "\nQ: Next") == 1.0
    assert _reward(tokenizer, task, steps[:-1], "\n\nQ: Next\nA: #### 12") == 0.0


@pytest.mark.parametrize(
    "answer",
    [
        " SELECT name\nFROM singer\nWHERE age > 30",
        "```sql\nSELECT name\nFROM singer\n\nWHERE age > 30\n```",
        " Here it is:\n\n```\nSELECT name FROM singer WHERE age > 30\n```\nDone.",
    ],
)
def test_queries_may_have_several_lines(tokenizer: PreTrainedTokenizerBase, answer: str) -> None:
    asked = "Tables: singer(id int, name text, age int)\nQuestion: Who is older than 30?\nSQL:"
    task = Task("text2sql", TEXT2SQL.examples + asked, "SELECT name FROM singer WHERE age > 30")
    assert _reward(tokenizer, task, answer, "\n\nTables: dog") == 1.0


def test_programs_may_have_several_lines(tokenizer: PreTrainedTokenizerBase) -> None:
    induction = CODE[2]
    task = Task(
        induction.name,
        induction.examples + "f(5) = 13\nf(1) = 5\nf(2) = 7\nProgram:",
        "def f(x): return 2 * x + 3\n# f(5) == 13\n# f(0) == 3",
    )
    for answer in (
        " def f(x):\n    y = 2 * x\n    return y + 3",
        "```python\ndef f(x):\n    y = 2 * x\n\n    return y + 3\n```",
    ):
        assert _reward(tokenizer, task, answer, "\n\nf(7) = 1") == 1.0


def test_a_name_ends_with_its_line(tokenizer: PreTrainedTokenizerBase) -> None:
    """Also where one token holds the full stop and both line ends."""
    task = Task("nq", "Q: Where?\nA:", "Marburg")
    rollout = _written(tokenizer, task_prompt(task), " In Marburg.\n\nQ: Where?\nA: In Marburg.\n\n")
    assert rollout.texts == [" In Marburg."]
    kept = tokenizer.decode(rollout.completion_ids[0])
    assert kept.rstrip("\n") == " In Marburg." and kept != " In Marburg."


PROPOSALS = {
    "gsm8k": " Tom has 15 apples and buys 4 bags of 13. How many apples has he now?\nE: 15 + 4 * 13",
    "gsm_symbolic": " Tom has 15 apples and buys 4 bags of 13. How many apples has he now?\nE: 15 + 4 * 13",
    "hotpotqa": f" {PASSAGE}\nQ: Where does Tilo live?\nA: Marburg",
    "nq": f" {PASSAGE}\nQ: Where does Tilo live?\nA: Marburg",
    "openqa": f" {PASSAGE}\nQ: Where does Tilo live?\nA: Marburg",
    "multihop": f" {PASSAGE}\nQ: What is the home town of Tilo?",
    "text2sql": " cat(id int, age int) | Which cats are older than 3? | SELECT id FROM cat WHERE age > 3",
    "code_induction": (" def f(x):\n    return x + 1  # f(1), f(2), f(3), f(4), f(5), f(6)"),
    "addition": " 12 + 5",
}


@pytest.mark.parametrize("name", PROPOSALS)
def test_proposals_of_every_form_can_be_written(tokenizer: PreTrainedTokenizerBase, name: str) -> None:
    skill = SKILLS[name]
    assert isinstance(skill, ProposingSkill)
    level = skill.difficulties[0]
    prompt = proposal_prompt(skill, [], level)
    lead = prompt.text.rpartition("\n")[2]  # of the next proposal
    written = f"{PROPOSALS[name]}\n\n{lead}{PROPOSALS[name]}\n\n{lead} and so on"
    rollout = _written(tokenizer, prompt, written)
    task = skill.parse_proposal(rollout.texts[0], level)
    assert task.origin == "proposed" and task.answer
    assert len(tokenizer.tokenize(PROPOSALS[name])) <= skill.proposal_tokens or tokenizer is MERGING


def test_stop_strings_apply_per_row() -> None:
    text = " It is 7.\n#### 7\n\nQ: Where?\nA: In Marburg."
    prompts = [Prompt("Q: How many?\nA:", stop) for stop in ((), ("\n",), ("\nQ:",), ("\n\n", "7."))]
    model = Scripted(MERGING, {prompts[0].text: text})
    rollout = generate(model, MERGING, prompts, max_new_tokens=99, temperature=0.0, seed=None)
    assert rollout.texts == [text, " It is 7.", " It is 7.\n#### 7\n", " It is "]
    whole, line, question, number = rollout.completion_mask.sum(dim=1).tolist()
    assert number <= line < question < whole == rollout.completion_ids.shape[1]


def test_every_end_token_ends_a_completion() -> None:
    prompt, text = "Q: Where?\nA:", " In Marburg."
    model = Scripted(MERGING, {prompt: text})
    (dot,) = MERGING(".", add_special_tokens=False)["input_ids"]
    for ends, written in (
        ((), text),
        ((dot,), " In Marburg."),
        ((MERGING(" Marburg")["input_ids"][0],), " In Marburg"),
    ):
        rollout = generate(
            model, MERGING, [prompt], max_new_tokens=99, temperature=0.0, seed=None, end_ids=ends
        )
        assert rollout.texts == [written]


@examples(60)
@given(
    text=st.text("Q:A \n.7é語", max_size=25),
    stop=st.lists(STRINGS | st.builds(After, STRINGS, STRINGS), max_size=3).map(tuple),
)
def test_no_token_is_sampled_after_a_stop_string(text: str, stop: tuple[Stop, ...]) -> None:
    """Wherever tokens begin and end, also inside a character of several bytes."""
    rollout = _written(MERGING, Prompt("Q:", stop), text)
    assert rollout.texts == [before_stop(text, stop)]
    ids = rollout.completion_ids[0].tolist()
    written = MERGING(text, add_special_tokens=False)["input_ids"] + [MERGING.eos_token_id]
    first = next(
        (n for n in range(1, len(written)) if is_stopped(MERGING.decode(written[:n]), stop)),
        len(written),
    )
    assert ids == written[:first]


@pytest.mark.parametrize(
    ("text", "before"),
    [
        ("a\nb", "a\nb"),
        ("a\n#### 7\nb\nc", "a\n#### 7"),
        ("a\n####\n 7\nb", "a\n####\n 7"),
        ("a\n####\n ", "a\n####\n "),
        ("#### 7", "#### 7"),
    ],
)
def test_a_stop_string_may_count_after_a_mark_only(text: str, before: str) -> None:
    stop = (After("####", "\n"),)
    assert before_stop(text, stop) == before and is_stopped(text, stop) is (before != text)


def test_unencodable_stop_strings_are_ignored() -> None:
    """The toy model has no newline token, so its completions and targets end with the end-of-sequence token."""
    tiny = tiny_tokenizer()
    assert ending(tiny, ("\n",)) == "" and ending(MERGING, ()) == ""
    assert ending(MERGING, ("\n", "Q:")) == "\n"
    assert ending(tiny, ("\n", "=")) == "="


def test_mask_includes_the_last_token_of_the_stop_string() -> None:
    rollout = _written(MERGING, Prompt("Q:", ("\nQ:",)), " 7\nQ: Where?")
    assert torch.equal(rollout.completion_mask, torch.ones_like(rollout.completion_ids))
    assert MERGING.decode(rollout.completion_ids[0]).startswith(" 7\nQ:")
