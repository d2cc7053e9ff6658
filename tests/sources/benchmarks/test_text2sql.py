"""Text to SQL: generated and Spider questions, databases that expose near misses, and proposal validation."""

from __future__ import annotations

import sqlite3
from collections import Counter

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.learning.executors.sql import SqlLimits
from symphony_fl.learning.skills import SKILLS, ProposalError, ProposingSkill, Task
from symphony_fl.learning.skills.text import answer_block, question_of
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.sources.databases.benchmarks.questions import _TEMPLATES, Question, draw_question
from symphony_fl.sources.databases.benchmarks.spider import SPIDER_SAMPLE
from symphony_fl.sources.databases.benchmarks.tables import SchemaError, parse_schema, schema_text, scripts
from symphony_fl.sources.databases.benchmarks.text2sql import QUERY_CHARS, TEXT2SQL, Text2SQL, difficulty_of

HEADER = "singer(id int, name text, age int); concert(id int, singer_id int, title text, year int)"
every_skill = pytest.mark.parametrize("skill", (TEXT2SQL, SPIDER_SAMPLE), ids=lambda skill: skill.name)


def asked(query: str) -> Task:
    return TEXT2SQL.task(Question(HEADER, "What?", query), 1)


def test_skills_are_registered_and_can_propose() -> None:
    skills: tuple[ProposingSkill, ...] = (TEXT2SQL, SPIDER_SAMPLE)
    assert [SKILLS[skill.name].name for skill in skills] == ["text2sql", "spider_sample"]


@every_skill
def test_gold_answers_score_one(skill: Text2SQL) -> None:
    rng = np.random.default_rng(0)
    for level in [1, 2, 3] * 10:
        task = skill.generate(rng, level)
        assert task.difficulty == level == difficulty_of(task.answer) and len(task.answer) <= QUERY_CHARS
        assert skill.verify(task, f" {task.answer}\n\nTables: dog(id int)") == 1.0
        assert skill.verify(task, f"Here:\n```sql\n{task.answer};\n```\nDone.") == 1.0
        for wrong in ("", "SELECT 7", "DROP TABLE singer", "I do not know", task.answer + " LIMIT 0"):
            assert skill.verify(task, wrong) == 0.0


@pytest.mark.parametrize("level", [1, 2, 3])
def test_the_shots_are_themselves_proposals(level: int) -> None:
    lines = TEXT2SQL.propose_prompt([], level).split("\n")[1:-1]
    assert len(lines) == 2 and all(TEXT2SQL.parse_proposal(line, level).answer for line in lines)


def test_templates_are_good_proposals() -> None:
    """Each generated question passes the checks for proposals: of its level, deterministic, not trivial."""
    rng = np.random.default_rng(2)
    for level in [1, 2, 3] * 25:
        question = draw_question(rng, level)
        line = f"{question.header} | {question.question} | {question.query}"
        assert TEXT2SQL.parse_proposal(line, level).answer == question.query
    assert {len(templates) >= 8 for templates in _TEMPLATES.values()} == {True}


@pytest.mark.parametrize(
    ("gold", "query", "reward"),
    [
        ("SELECT name FROM singer WHERE age > 30", "SELECT s.name FROM singer s WHERE s.age >= 31", 1),
        ("SELECT name FROM singer WHERE age > 30", "SELECT name FROM singer WHERE age >= 30", 0),
        ("SELECT name FROM singer WHERE age > 30", "SELECT name FROM singer WHERE age > 29", 0),
        ("SELECT name FROM singer WHERE name = 'Bo'", "SELECT name FROM singer WHERE name = 'BO'", 0),
        ("SELECT age FROM singer WHERE name LIKE 'B%'", "SELECT age FROM singer WHERE name = 'B'", 0),
        ("SELECT count(*) FROM singer", "SELECT max(id) FROM singer", 0),
        ("SELECT count(*) FROM singer", "SELECT count(*) FROM concert", 0),
        ("SELECT count(*) FROM singer", "SELECT count(DISTINCT name) FROM singer", 0),
        ("SELECT name FROM singer ORDER BY age", "SELECT name FROM singer ORDER BY age DESC", 0),
        ("SELECT name FROM singer ORDER BY age", "SELECT name FROM singer", 0),
        ("SELECT max(age) FROM singer", "SELECT age FROM singer ORDER BY age DESC LIMIT 1", 1),
        (
            "SELECT name FROM singer JOIN concert ON singer.id = singer_id",
            "SELECT name FROM singer WHERE id IN (SELECT singer_id FROM concert)",
            0,
        ),
        (
            "SELECT title FROM concert WHERE year BETWEEN 2000 AND 2009",
            "SELECT title FROM concert WHERE year >= 2000 AND year < 2010",
            1,
        ),
        (
            "SELECT title FROM concert WHERE year BETWEEN 2000 AND 2009",
            "SELECT title FROM concert WHERE year > 2000 AND year <= 2009",
            0,
        ),
    ],
)
def test_judging(gold: str, query: str, reward: float) -> None:
    assert TEXT2SQL.verify(asked(gold), query) == reward


def test_prompt_chat_and_proposal_form() -> None:
    task = asked("SELECT name FROM singer")
    assert question_of(task.prompt) == f"Tables: {HEADER}\nQuestion: What?\nSQL:"
    (message,) = TEXT2SQL.chat(task)
    assert message["role"] == "user" and message["content"].endswith("Question: What?\nSQL:")
    *_, line, last = TEXT2SQL.propose_prompt([task], 1).split("\n")
    assert (line, last) == (f"Task: {HEADER} | What? | SELECT name FROM singer", "Task:")


def test_an_unscorable_task_does_not_fail_a_round(caplog: pytest.LogCaptureFixture) -> None:
    for broken in (
        asked("SELECT nothing FROM singer"),
        asked("SELECT ("),
        Task("text2sql", "Tables: x", "SELECT 1"),
    ):
        caplog.clear()
        assert TEXT2SQL.verify(broken, broken.answer) == 0.0
        assert "cannot score a task" in caplog.text


@pytest.mark.parametrize(
    ("text", "level", "reason"),
    [
        ("", 1, "unparsable"),
        (f"{HEADER} | What are the names? SELECT name FROM singer", 1, "unparsable"),
        ("singer | What are the names? | SELECT name FROM singer", 1, "unparsable"),
        ("singer(id int) | What are the ids? | SELECT id FROM singer", 1, "unparsable"),
        ("singer(id int, id int) | What are the ids? | SELECT id FROM singer", 1, "unparsable"),
        ("s(id int, x blob) | What are the ids? | SELECT id FROM s", 1, "unparsable"),
        (f"{HEADER} | Who? | SELECT name FROM singer", 1, "unparsable"),
        (f"{HEADER} | {'Who? ' * 60} | SELECT name FROM singer", 1, "too_long"),
        (f"{HEADER} | What are the names? | SELECT name FROM singer WHERE {'1 AND ' * 60} 1", 1, "too_long"),
        (f"{HEADER} | What are the names? | SELECT FROM WHERE", 1, "executor"),
        (f"{HEADER} | What are the names? | SELECT nothing FROM singer", 1, "executor"),
        (f"{HEADER} | What is one? | SELECT 1", 1, "executor"),
        (f"{HEADER} | What are the names? | DROP TABLE singer", 1, "refused"),
        (f"{HEADER} | What are the names? | SELECT name FROM singer WHERE random() > 0", 1, "refused"),
        (f"{HEADER} | What are the names? | SELECT name FROM singer", 2, "out_of_bounds"),
        (f"{HEADER} | How many are there? | SELECT count(*) FROM singer", 1, "out_of_bounds"),
        (f"{HEADER} | Name one singer. | SELECT name FROM singer LIMIT 1", 2, "non_deterministic"),
        (
            f"{HEADER} | Name one singer. | SELECT name FROM singer ORDER BY age > 0 LIMIT 1",
            2,
            "non_deterministic",
        ),
        (
            f"{HEADER} | What are the names? | SELECT name FROM singer WHERE age > 30 AND age < 30",
            1,
            "trivial",
        ),
        (f"{HEADER} | What is the least id? | SELECT min(id) FROM singer", 2, "trivial"),
        (f"{HEADER} | Who is old? | SELECT name FROM singer WHERE age > 1e400", 1, "trivial"),
        (
            f"{HEADER} | How many pairs? | SELECT count(*) FROM singer a, singer b, singer c, singer d, singer e, "
            "singer f, singer g, singer h, singer i",
            3,
            "executor",
        ),
    ],
)
def test_invalid_proposals_are_rejected(text: str, level: int, reason: str) -> None:
    with pytest.raises(ProposalError) as refused:
        TEXT2SQL.parse_proposal(text, level)
    assert refused.value.reason == reason


words = "singer(id int, name text, age int)|;| | |What is it?|SELECT|name|FROM|singer|WHERE|age|>|3|'|(|)|Task:|```"


def test_any_proposal_is_a_task_or_rejected() -> None:
    outcomes: Counter[tuple[str, str]] = Counter()

    @examples(200)
    @given(
        st.text(max_size=60) | st.lists(st.sampled_from([*words.split("|"), "|"]), max_size=16).map(" ".join)
    )
    @example(f"{HEADER} | What are the names? | SELECT name FROM singer")
    @example("ferry_line | What are the names? | SELECT Name FROM ferry")
    def read(text: str) -> None:
        for skill in (TEXT2SQL, SPIDER_SAMPLE):
            try:
                task = skill.parse_proposal(text, 1)
            except ProposalError:
                outcomes[skill.name, "refused"] += 1
                continue
            outcomes[skill.name, "read"] += 1
            assert skill.verify(task, task.answer) == 1.0

    read()
    assert len(outcomes) == 4, outcomes


@examples(50)
@given(st.text(max_size=60))
def test_any_completion_is_judged(text: str) -> None:
    assert TEXT2SQL.verify(asked("SELECT name FROM singer"), text) in (0.0, 1.0)
    answer_block(text)


pieces = st.lists(st.sampled_from(["a(", "x int", ", ", ")", "; ", "b(y text, z real)"])).map("".join)


def test_any_schema_is_read_or_rejected() -> None:
    outcomes: Counter[str] = Counter()

    @given(st.text(max_size=60) | pieces)
    @example("a(w text, x int); b(y text, z real)")
    @example("a(x int)")
    def read(text: str) -> None:
        try:
            tables = parse_schema(text)
        except SchemaError:
            outcomes["refused"] += 1
            return
        outcomes["read"] += 1
        assert parse_schema(schema_text(tables)) == tables
        for script in scripts(tables, "SELECT 'it''s', 3"):
            connection = sqlite3.connect(":memory:")
            connection.executescript(script)
            connection.close()

    read()
    assert outcomes["read"] and outcomes["refused"]


def test_databases_are_deterministic_and_distinct() -> None:
    tables = parse_schema(HEADER)
    made = scripts(tables, "SELECT name FROM singer WHERE age > 77 AND name = 'O''Hara'")
    assert made == scripts(tables, "SELECT name FROM singer WHERE age > 77 AND name = 'O''Hara'")
    assert len(set(made)) == 3 and all("'O''Hara'" in script for script in made)
    assert all(", 77," in script or ", 77)" in script for script in made)


def test_enough_can_be_held_out() -> None:
    assert len(held_out(["text2sql"], 60, 5)) == 60


@pytest.mark.parametrize(
    "form",
    [
        "`{}`",
        "SQL: {}",
        " SQL:{}",
        "sql: {}",
        "SQL:\n{}",
        "```sql\n{}\n```",
        "```\nSQL: {};\n```",
        "```SQL {}```",
        "SQL: `{}`",
        "The query is `{}`.",
        "Answer: {}",
        "<think>\nSELECT 1?\n\n`SELECT 2`\n</think>\n\n{}",
        "Maybe\n</think>\n```sql\n{}\n```",
    ],
)
def test_forms_of_an_answer(form: str) -> None:
    assert TEXT2SQL.verify(asked("SELECT name FROM singer"), form.format("SELECT name FROM singer")) == 1.0
    assert TEXT2SQL.verify(asked("SELECT name FROM singer"), form.format("SELECT age FROM singer")) == 0.0


def test_backticks_of_names_stay() -> None:
    for query in (
        "SELECT `name` FROM `singer`",
        "`SELECT `name` FROM `singer``",
        "SQL: `SELECT name FROM `singer``;",
    ):
        assert TEXT2SQL.verify(asked("SELECT name FROM singer"), query) == 1.0


def test_unfinished_reasoning_is_not_an_answer() -> None:
    assert TEXT2SQL.verify(asked("SELECT name FROM singer"), "<think>\nSELECT name FROM singer") == 0.0


def test_a_gold_query_timeout_does_not_fail_a_round(monkeypatch: pytest.MonkeyPatch) -> None:
    slow = "SELECT count(*) FROM " + ", ".join(f"singer s{n}" for n in range(9))
    monkeypatch.setattr(
        "symphony_fl.sources.databases.benchmarks.text2sql.GOLD_LIMITS", SqlLimits(seconds=0.2)
    )
    assert TEXT2SQL.verify(asked(slow), "SELECT 1") == 0.0
