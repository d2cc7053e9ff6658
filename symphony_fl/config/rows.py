"""Options of a skill that is defined by a user's dataset."""

from __future__ import annotations

from typing import Literal

from symphony_fl.config.option import Options, option, stored_value

PROPOSER_INPUTS = {"unlabelled": ("votes",), "writer": ("queries", "requests")}
"""Options of rows, with the choices of `selfplay` that use them."""
WRITER_KEY_VARIABLE = "SYMPHONY_WRITER_API_KEY"
MAX_LABELS = 200
MAX_LISTED_LABELS = 20  # in a prompt; a longer list costs more compute than the inputs
MAX_DESCRIPTION = 200  # characters
MAX_EXAMPLES = 128
MAX_EXAMPLE_LENGTH = 1000  # characters


class RowsOptions(Options):
    """A skill defined by your own rows. List its name in `tasks.skills`."""

    name: str = option("", "name of the skill")
    kind: str = option(
        "",
        "`environments`, `tools`, or a plug-in's kind; empty: rows, `documents`, or a database (metric=sql)",
    )
    description: str = option(
        "",
        "what the skill does, such as 'answer questions about bank cards'; public, and used to route requests",
    )
    examples: list[str] = option(
        [], "example requests, used to route requests among several skills; public, unlike the rows"
    )
    source: str = option(
        "",
        "training data: a file or folder, relative to the recipe, a hub dataset owner/name or a PostgreSQL URL; "
        "empty: `files`, or each device's `symphony up --data NAME=PATH`",
    )
    files: list[str] = option([], "one training file per agent, instead of `source`")
    split: str = option("train", "split of a folder or hub dataset")
    config: str = option("", "configuration of a hub dataset, or sheet of a workbook")
    test: str = option(
        "",
        "test data, evaluated whole and never trained on; empty: a tenth of the rows, in a private run none",
    )
    test_split: str = option("test", "split of `test`, if it is a folder or hub dataset")
    metric: Literal[
        "exact",
        "match",
        "numeric",
        "f1",
        "contains",
        "math",
        "python",
        "json",
        "tool_calls",
        "set",
        "reward",
        "sql",
    ] = option(
        "exact",
        "comparison of a completion with the answer; match ignores case, emphasis and articles; reward uses "
        "`rewards` and needs no answers; sql: the training data is a database, and queries are run on it",
    )
    prompt: str = option("", "column with the prompt; empty: inferred")
    answer: str = option("", "column with the answer; empty: inferred")
    template: str = option("", "prompt template with column names in braces, such as 'Text: {text}'")
    layout: Literal["plain", "auto"] = option(
        "auto",
        "plain reads only prompt and answer; auto also reads system, history, tools, "
        "options and reasoning, every reply of a conversation, and spelling variants of `labels`",
    )
    labels: list[str] = option([], "all possible answers of a classification task")
    label_map: list[str] = option([], "answers in the files that are read as other labels, as FROM=TO")
    levels: Literal["auto", "none"] = option(
        "auto",
        "groups of rows for the curriculum and the shared reward; auto: by `labels`, by kind of answer "
        "(documents), or else by prompt length",
    )
    max_new_tokens: int = option(16, "longest correct answer, in tokens", low=1, high=32768)
    stop: list[str] = option(
        [],
        "strings that end a completion; empty: a line break after a plain prompt, if the metric reads one line",
    )
    multiline: bool = option(False, "answers have several lines, so a line break does not end a completion")
    partition: Literal["none", "iid", "dirichlet", "column"] = option(
        "none", "division of `source` among simulated agents; none: every agent has all rows"
    )
    partition_by: str = option("", "column of a dirichlet or column partition; empty: the answer")
    concentration: float = option(0.5, "alpha of a dirichlet partition; lower is more skewed", above=0)
    rewards: list[str] = option(
        [],
        "TRL or verl reward functions as file.py:function or module:function, or sequence classifiers as "
        "model:NAME[:LABEL]; they replace the metric as the training reward",
    )
    reward_weights: list[float] = option([], "weight of each reward function; empty: 1 each")
    reward_range: list[float] = option(
        [0.0, 1.0], "total rewards that count as accuracy 0 and 1 (metric=reward); training uses raw rewards"
    )
    documents: bool = option(
        False,
        "the training data is unlabelled text, Markdown, HTML or PDF, or a table whose text column `prompt` names; "
        "`test` holds questions about passages",
    )
    passage_words: int = option(
        60,
        "words up to which a document's sentences are joined into a passage; 1: one sentence each",
        low=1,
        high=300,
    )
    unlabelled: str = option("", "further rows without answers, for selfplay=votes")
    questions: str = option(
        "",
        "your own examples to train on: questions about a database, with their SQL or results, or requests and "
        "logs for tools",
    )
    shapes: list[str] = option(
        [],
        "shapes of generated queries (metric=sql): lookup, filters, comparison, count, aggregate, order, group, join; "
        "empty: all",
    )
    writer: str = option(
        "",
        "writer of a database's questions or of requests for tools: self, a chat model, or an OpenAI-compatible "
        "endpoint as URL#MODEL, which receives their names and values; empty: templates",
    )
    # The format of a database's prompts, which an adapter keeps; see `sources/databases/linking.py`.
    linking: Literal["words", "auto", "full"] = stored_value("full")
    grammar: Literal["templates", "business"] = option(
        "business",
        "generated questions about a database; business has nested queries, periods and ratios, leaves the joins to a "
        "program, and needs `candidates`; templates gives simple queries that run as written",
    )
    public: bool = option(
        False, "the rows are public, so cohorts may exchange solutions of them (cohorts.share)"
    )
    cells: Literal["real", "invented"] = option(
        "real",
        "values of a database, or of tools without rows, in training; invented: made-up ones under the real schema",
    )
    candidates: int = option(
        8,
        "queries per answer that are searched, completed from the schema and run, to vote by their results; "
        "0: one query, as written",
        low=0,
        high=32,
    )
    exclude: list[str] = option(
        [],
        "tables and columns of a database that are never read, as TABLE or TABLE.COLUMN, with * for any text",
    )
    reveal: list[str] = option([], "columns of a database that only look secret, in the form of `exclude`")
    foreign_keys: list[str] = option(
        [],
        "further foreign keys of a database, as orders.user_id=customers.id; & joins a composite key's pairs",
    )
    env: str = option(
        "",
        "environment as file.py:NAME or module:NAME: a class by TRL's contract, a factory, or a dict of them",
    )
    tools: list[str] = option(
        [],
        "files or modules whose public functions are tools, file.py:NAME for some, or JSON of MCP servers or schemas",
    )
    episodes: Literal["plain", "auto"] = option(
        "auto",
        "auto uses an environment's `done` and `close`, a file's framework tools, logs, "
        "`follow_ups`, and all rows that share a prompt; plain does not",
    )
    kinds: list[str] = option(
        [],
        "an environment's kinds of task, from the columns environment, kind and level, joined by /; public",
    )
    generated_tasks: int = option(
        0, "tasks that an environment without rows generates", low=0, high=1_000_000
    )
    max_turns: int = option(6, "turns of the model in an episode, including its reply", low=1, high=1000)
    turn_tokens: int = option(96, "longest turn, in tokens", low=1, high=32768)
    observation_tokens: int = option(200, "tokens to which a tool's result is cut", low=1, high=32768)
    tool_seconds: float = option(
        30.0, "time limit of a tool's call, which ends its episode", above=0, high=86400
    )
    warm_start: int = option(
        0, "supervised steps before round 1, on the episodes of `warm_start_tools`", low=0
    )
    warm_start_tools: Literal["own", "invented", "starter"] = option(
        "own",
        "starter teaches the general habits of tool use; own and invented only the format of calls, with the run's "
        "tools, which all agents then need, or with made-up ones",
    )
    checks: bool = option(
        False,
        "outside training, a program checks calls and asks for values that nobody stated; prompts have today's "
        "date, and only some tools of a large catalogue (kind: tools)",
    )

    @property
    def has_tools(self) -> bool:
        """Whether tasks are played as episodes with an environment or tools."""
        return bool(self.env or self.tools)

    @property
    def needs_data(self) -> bool:
        """Whether the tasks come from a file or a database, and not from an environment or from tools alone."""
        return not self.generated_tasks and self.kind != "tools"

    @property
    def is_database(self) -> bool:
        """Whether the training data is a database."""
        return self.metric == "sql"

    @property
    def column_template(self) -> str:
        """The template if its fields are columns; those of documents and databases are generated."""
        return "" if self.documents or self.metric == "sql" else self.template

    @property
    def uses_real_cells(self) -> bool:
        """Whether training reads the values of a database, or those that tools return."""
        return (self.metric == "sql" or self.kind == "tools") and self.cells == "real"


def is_model_writer(writer: str) -> bool:
    """Return whether a `tasks.rows.writer` names a second local model: it is not empty, "self" or an endpoint URL."""
    return writer not in ("", "self") and "://" not in writer
