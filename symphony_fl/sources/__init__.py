"""The bundled kinds of source: rows, documents, databases, environments and tools. Only the registry imports them.

benchmarks.py   published benchmarks for `symphony data` and `symphony run --data`
"""

from symphony_fl.registry import register


def register_sources() -> None:
    """Register the kinds, the most general one first."""
    from symphony_fl.sources.databases.source import DATABASES
    from symphony_fl.sources.documents.source import DOCUMENTS
    from symphony_fl.sources.rows.source import ROWS
    from symphony_fl.sources.tools.environments.source import ENVIRONMENTS
    from symphony_fl.sources.tools.source import TOOLS

    for source in (ROWS, DOCUMENTS, DATABASES, ENVIRONMENTS, TOOLS):
        register("sources", source)


def register_benchmarks() -> None:
    """Register the skills of the published benchmarks, and their generated counterparts."""
    from symphony_fl.sources.databases.benchmarks.spider import SPIDER_SAMPLE
    from symphony_fl.sources.databases.benchmarks.text2sql import TEXT2SQL
    from symphony_fl.sources.rows.benchmarks.gsm import GSM
    from symphony_fl.sources.rows.benchmarks.multihop import MULTIHOP
    from symphony_fl.sources.rows.benchmarks.openqa import OPENQA

    for skill in (*GSM, *MULTIHOP, *OPENQA, TEXT2SQL, SPIDER_SAMPLE):
        register("skills", skill)
