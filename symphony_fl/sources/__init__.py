"""The bundled kinds of source: rows, documents, databases, environments and tools. Only the registry imports them."""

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
