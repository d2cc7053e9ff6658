"""The jobs of the scorecard, their data and their controls."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from zlib import crc32

from scripts.measure import ROOT
from scripts.scorecard.alternatives import answer_untrained, classify_linearly, tag_linearly, write_plain_sql
from scripts.scorecard.by_turn import MEMBERS, STARTER, STARTS, prepare_catalogue, prepare_dialogues
from scripts.scorecard.gsm8k import FORMAT_ONLY, prepare_gsm8k
from scripts.scorecard.records import POOLED, SINGLE, Record, write_rows
from scripts.scorecard.tool_jobs import (
    APPS_PROMPT,
    CONTROLS,
    HOME_PROMPT,
    prepare_apps,
    prepare_home,
)

MODEL, LARGER = (f"HuggingFaceTB/SmolLM2-{size}-Instruct" for size in ("135M", "1.7B"))
GRANITE = "ibm-granite/granite-4.0-350m"
SPIDER_DATABASES = ("concert_singer", "dog_kennels", "pets_1", "tvshow")
DATASETS = {  # by folder
    "snips": "the 2017-06-custom-intent-engines folder of sonos/nlu-benchmark (Coucke et al., 2018)",
    "banking77": "train.csv and test.csv of PolyAI-LDN/task-specific-datasets (Casanueva et al., 2020)",
    "slurp": "devel.jsonl, for training, and test.jsonl of pswietojanski/slurp (Bastianelli et al., 2020)",
    "xquad-en": "xquad.en.json of google-deepmind/xquad (Artetxe et al., 2020)",
    "gsm8k": "train.jsonl and test.jsonl of openai/grade-school-math (Cobbe et al., 2021)",
    "wikisql": "wikisql.json.bz2 of jkkummerfeld/text2sql-data (Zhong et al., 2017; Finegan-Dollak et al., 2018), "
    "and all_csv/ of wenhuchen/Table-Fact-Checking (Chen et al., 2020)",
    "home": "requests.jsonl and more.jsonl: the sentences of tests/en in OHF-Voice/intents 2026.6.1 (CC BY 4.0) that "
    "fit a tool of examples/home, with the columns request, tool and arguments; it also needs banking77 and nq-open",
    "dialogues": "report/tools.json and report/rows.jsonl: twelve services of the development split of "
    "google-research-datasets/dstc8-schema-guided-dialogue (Rastogi et al., 2020) as tools, and turns in the format of "
    "scripts/measure/dialogues.py",
    "nq-open": "NQ-open.dev.jsonl of google-research-datasets/natural-questions (Lee et al., 2019)",
    "spider": "dev.json and database/ of Spider 1.0 (Yu et al., 2018)",
    "defog": "the databases academic, atis, geography, restaurants and scholar of defog-ai/defog-data as SQLite files, "
    "and test.jsonl with `question`, `sql` and `database` for their 104 questions in defog-ai/sql-eval that need "
    "neither instructions nor the clock",
}


class Alternative(NamedTuple):
    """A method that a user could choose instead, and the function that scores it on a job's files."""

    title: str
    score: Callable[[dict[str, Any]], Record]


RIDGE_HEAD = Alternative("ridge head on MiniLM", classify_linearly)
LINEAR_TAGGER = Alternative("linear tagger", tag_linearly)
UNTRAINED = Alternative("untrained Granite-350M", partial(answer_untrained, GRANITE))
PLAIN_GRANITE = Alternative("untrained Granite-350M, one plain query", partial(write_plain_sql, GRANITE))
LOWER_CASE_GRANITE = PLAIN_GRANITE._replace(score=partial(write_plain_sql, GRANITE, is_lower_case=True))
INSTRUCTED_GRANITE = Alternative(
    "untrained Granite-350M, told to search first",
    partial(answer_untrained, GRANITE, overrides=(f"tasks.system={APPS_PROMPT}",)),
)


@dataclass(frozen=True)
class Job:
    """A task, the function that writes its files and returns the arguments of `sf.train`, and its controls."""

    title: str
    dataset: str
    prepare: Callable[[Path, Path], dict[str, Any]]
    arms: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    options: tuple[str, ...] = ()  # that define the job
    alternative: Alternative | None = RIDGE_HEAD  # without one, the start is the alternative
    is_by_tool: bool = False  # scores are means over tools
    is_by_turn: bool = False  # the test follows the run; see `by_turn.py`

    @property
    def is_default(self) -> bool:
        """Whether the job changes no option but its privacy budget and its system message."""
        return all(option.startswith(("privacy.epsilon=", "tasks.system=")) for option in self.options)


def prepare_assistant(data: Path, work: Path) -> dict[str, Any]:
    """Convert SNIPS to requests for four apps."""
    script = ROOT / "scripts/convert_assistant.py"
    subprocess.run([sys.executable, script, data], cwd=work, check=True)
    files = [work / f"assistant_{agent}.jsonl" for agent in range(4)]
    return {"data": files, "test": work / "assistant_test.jsonl", "env": f"{script}:APPS"}


def prepare_snips(data: Path, work: Path) -> dict[str, Any]:
    """Convert SNIPS to texts and intents."""
    subprocess.run([sys.executable, ROOT / "scripts/convert_snips.py", data], cwd=work, check=True)
    return {"data": work / "snips.csv", "test": work / "snips_test.csv"}


def prepare_cohorts(data: Path, work: Path) -> dict[str, Any]:
    """Give SNIPS as public rows to two small agents and a larger one."""
    return prepare_snips(data, work) | {"model": "", "models": [MODEL, LARGER], "public": True, "agents": 3}


def prepare_banking(data: Path, work: Path) -> dict[str, Any]:
    """Name the files of banking77."""
    return {"data": data / "train.csv", "test": data / "test.csv"}


def prepare_converted(job: str, data: Path, work: Path, reward: str = "") -> dict[str, Any]:
    """Write the rows of a job of `convert_jobs.py`, which also holds the `reward` function."""
    script = ROOT / "scripts/convert_jobs.py"
    subprocess.run([sys.executable, script, job, data], cwd=work, check=True)
    rewards = [f"{script}:{reward}"] if reward else []
    return {"data": work / f"{job}.jsonl", "test": work / f"{job}_test.jsonl", "reward": rewards}


def prepare_reading(data: Path, work: Path) -> dict[str, Any]:
    """Convert XQuAD to questions, with a reward for stating their facts."""
    return prepare_converted("reading", data, work, reward="state_fact")


def prepare_wikisql(data: Path, work: Path) -> dict[str, Any]:
    """Write four databases of unrelated tables, and questions about other tables."""
    subprocess.run([sys.executable, ROOT / "scripts/convert_wikisql.py", data], cwd=work, check=True)
    return {"data": [work / f"wiki_{agent}.sqlite" for agent in range(4)], "test": work / "test.jsonl"}


def prepare_spider(data: Path, work: Path) -> dict[str, Any]:
    """Select the four databases and their questions, from Spider as published or from `test.jsonl` and `databases/`."""
    if (test := data / "test.jsonl").is_file():
        files = {name: data / "databases" / f"{name}.sqlite" for name in SPIDER_DATABASES}
        rows = _read_questions(test)
    else:
        files = {name: data / "database" / name / f"{name}.sqlite" for name in SPIDER_DATABASES}
        rows = [
            {"question": row["question"], "sql": row["query"], "database": str(files[row["db_id"]])}
            for row in json.loads((data / "dev.json").read_bytes())
            if row["db_id"] in files
        ]
    return {"data": list(files.values()), "test": _write_questions(rows, work / "spider.jsonl")}


def prepare_defog(data: Path, work: Path) -> dict[str, Any]:
    """Give each of defog's databases to one agent."""
    rows = _read_questions(data / "test.jsonl")
    files = sorted({Path(row["database"]) for row in rows})
    return {"data": files, "test": _write_questions(rows, work / "defog.jsonl")}


def prepare_granite(
    prepare: Callable[[Path, Path], dict[str, Any]], data: Path, work: Path
) -> dict[str, Any]:
    """Prepare a job for Granite-350M."""
    return prepare(data, work) | {"model": GRANITE}


def _read_questions(file: Path) -> list[dict[str, str]]:
    rows = map(json.loads, file.read_text(encoding="utf-8").splitlines())
    return [row | {"database": str(file.parent / row["database"])} for row in rows]


def _write_questions(rows: list[dict[str, str]], file: Path) -> Path:
    """Write questions in an order in which the first ones are a sample."""
    return write_rows(sorted(rows, key=lambda row: crc32(row["question"].strip().encode())), file)


ALONE = (
    "agents=2",
    "cohorts.models=[]",
    "cohorts.share=0",
    "tasks.rows.public=false",
    "rounds=22",
    "tasks.patience=0",
)
JOINING = {  # the pooled learner takes the steps of all four agents
    SINGLE: ("agents=1", "tasks.validation=0"),
    POOLED: ("agents=1", "tasks.validation=0", "learner.steps=12"),
}
DENSE_SIGNS, DENSE = "dense signs", ("adapter.kind=lora",)
CORES = ("adapter.kind=cores",)
SKEWED = ("tasks.rows.partition=dirichlet", "tasks.rows.concentration=0.1")
JOBS = {
    "snips": Job("Seven labels", "snips", prepare_snips, {"cores": CORES}),
    "snips-granite": Job("Seven labels, Granite-350M", "snips", partial(prepare_granite, prepare_snips)),
    "banking77": Job(
        "77 labels",
        "banking77",
        prepare_banking,
        JOINING
        | {
            DENSE_SIGNS: DENSE,
            "skewed labels": SKEWED,
            "dense signs, skewed labels": (*DENSE, *SKEWED),
            "dense signs, 16 rounds": (*DENSE, "rounds=16"),
            "1.2% of LoRA's signs, 16 rounds": (
                *DENSE,
                "rounds=16",
                "learner.optimizer=whitened",
                "exchange.selection=topk",
                "exchange.selection.density=0.012",
            ),
            "dense signs, 16 rounds of AdamW": (
                "rounds=16",
                "learner.optimizer=adamw",
                "adapter.layers=10",
                "learner.learning_rate=0.012",
                "exchange.selection=dense",
                "exchange.rule.decay=0.0",
            ),
        },
    ),
    "slurp": Job(
        "Sentences to JSON",
        "slurp",
        partial(prepare_converted, "slurp"),
        JOINING
        | {
            SINGLE: (*JOINING[SINGLE], "learner.learning_rate=0.0007"),  # see docs/methods.md
            DENSE_SIGNS: DENSE,
        },
        alternative=LINEAR_TAGGER,
    ),
    "reading": Job("Facts, by a reward", "xquad-en", prepare_reading, alternative=UNTRAINED),
    "reading-granite": Job(
        "Facts, by a reward, Granite-350M",
        "xquad-en",
        partial(prepare_granite, prepare_reading),
        alternative=None,
    ),
    "gsm8k-granite": Job(
        "Word problems, by a reward, Granite-350M",
        "gsm8k",
        partial(prepare_granite, prepare_gsm8k),
        {"only the format is rewarded": FORMAT_ONLY},
        alternative=None,
    ),
    "wikisql": Job(
        "Questions about one table",
        "wikisql",
        prepare_wikisql,
        {DENSE_SIGNS: DENSE},
        alternative=LOWER_CASE_GRANITE,
    ),
    "spider": Job(
        "Questions about several tables",
        "spider",
        prepare_spider,
        {
            "isolated": ("strategy=isolated", "tasks.validation=0"),
            POOLED: JOINING[POOLED],
            DENSE_SIGNS: DENSE,
        },
        alternative=PLAIN_GRANITE,
    ),
    "spider-granite": Job(
        "Several tables, Granite-350M",
        "spider",
        partial(prepare_granite, prepare_spider),
        alternative=PLAIN_GRANITE,
    ),
    "defog-granite": Job(
        "Analytical questions, five agents of Granite-350M",
        "defog",
        partial(prepare_granite, prepare_defog),
        alternative=PLAIN_GRANITE,
    ),
    "assistant": Job(
        "Requests that need two tools",
        "snips",
        prepare_assistant,
        {"isolated": ("strategy=isolated",), "local reward": ("reward=local",)},
        alternative=INSTRUCTED_GRANITE,
    ),
    "home": Job(
        "Twelve tools, no tasks",
        "home",
        partial(prepare_granite, prepare_home),
        CONTROLS,
        (f"tasks.system={HOME_PROMPT}",),
        alternative=None,
        is_by_tool=True,
    ),
    "apps": Job(
        "Chains of two tools, no tasks",
        "snips",
        partial(prepare_granite, prepare_apps),
        options=(f"tasks.system={APPS_PROMPT}",),
        alternative=None,
        is_by_tool=True,
    ),
    "dialogues": Job(
        "Twelve tools",
        "dialogues",
        partial(prepare_granite, prepare_dialogues),
        STARTS | MEMBERS,
        alternative=None,
        is_by_turn=True,
    ),
    "catalogue": Job(
        "The same among 150 tools",
        "dialogues",
        partial(prepare_granite, prepare_catalogue),
        {STARTER: STARTS[STARTER]},
        alternative=None,
        is_by_turn=True,
    ),
    "private": Job("Seven labels at ε = 8", "snips", prepare_snips, options=("privacy.epsilon=8",)),
    "private-3": Job(
        "Seven labels at ε = 3",
        "snips",
        prepare_snips,
        {"cores": CORES},
        ("privacy.epsilon=3",),
        alternative=None,
    ),
    "private-grpo": Job(
        "Seven labels by GRPO at ε = 8",
        "snips",
        prepare_snips,
        options=("privacy.epsilon=8", "learner.supervised=0"),
    ),
    "cohorts": Job(
        "Seven labels by GRPO, two agents with a 1.7B peer",
        "snips",
        prepare_cohorts,
        {
            "no solutions": ("cohorts.share=0",),
            "no peer, equal time": ALONE,
            "no peer, equal time, rate 0.001": (*ALONE, "learner.learning_rate=0.001"),
        },
        ("learner.supervised=0", "rounds=10", "cohorts.share=16"),
    ),
}
