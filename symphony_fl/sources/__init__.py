"""The bundled kinds of source: rows/, documents/, databases/ and environments/. Only the registry imports them."""

from symphony_fl.registry import register


def register_sources() -> None:
    """Register the kinds, the most general one first."""
    from symphony_fl.sources.databases.source import DATABASES
    from symphony_fl.sources.documents.source import DOCUMENTS
    from symphony_fl.sources.environments.source import ENVIRONMENTS
    from symphony_fl.sources.rows.source import ROWS

    for source in (ROWS, DOCUMENTS, DATABASES, ENVIRONMENTS):
        register("sources", source)
