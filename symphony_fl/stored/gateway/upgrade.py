"""Upgrade of the gateway database to the latest revision."""

from __future__ import annotations

from pathlib import Path

from alembic import command
from alembic.config import Config
from alembic.runtime.migration import MigrationContext
from alembic.script import ScriptDirectory
from sqlalchemy.engine import Engine

from symphony_fl.storage.private import EdgeError

VERSION_TABLE = "symphony_version"  # MLflow may share the database, and uses Alembic's default name


def upgrade_database(engine: Engine) -> None:
    """Apply the pending revisions in one transaction. Raises EdgeError if a newer release wrote the database."""
    config = Config()
    config.set_main_option("script_location", str(Path(__file__).parent).replace("%", "%%"))
    revisions = [script.revision for script in ScriptDirectory.from_config(config).walk_revisions()]
    with engine.begin() as connection:
        if engine.dialect.name == "sqlite":  # its driver would commit each schema change separately
            connection.exec_driver_sql("BEGIN IMMEDIATE")
        current = MigrationContext.configure(
            connection, opts={"version_table": VERSION_TABLE}
        ).get_current_revision()
        if current is not None and current not in revisions:
            raise EdgeError(
                f"--database: has revision {current!r}, but this release reads up to {revisions[0]!r}; "
                "upgrade symphony-fl"
            )
        if current != revisions[0]:
            config.attributes["connection"] = connection
            command.upgrade(config, "head")
