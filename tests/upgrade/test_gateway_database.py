"""Alembic migrations of the gateway database."""

import sqlite3
from contextlib import closing

import pytest
from alembic.autogenerate import compare_metadata
from alembic.runtime.migration import HeadMaintainer, MigrationContext

from symphony_fl.gateways.store import RequestStore, _metadata
from symphony_fl.storage.private import EdgeError
from symphony_fl.stored.gateway.upgrade import VERSION_TABLE


def query(file, statement):
    with closing(sqlite3.connect(file)) as database, database:
        return database.execute(statement).fetchall()


@pytest.mark.parametrize("release", ["0.2", "b85a6fcd", "0.3", "0.4", "0.5"])
def test_a_released_database_keeps_its_rows(unpack, release):
    file = unpack(release, "requests.db")
    with closing(RequestStore(f"sqlite:///{file}")) as store:
        assert store.with_answer("b" * 32).outcome == {"answer": "abc"}
        assert store.judged_by("judge", ["b" * 32]) == {"b" * 32}
    assert len(query(file, f"SELECT * FROM {VERSION_TABLE}")) == 1


def test_the_revisions_build_the_tables_of_the_store(tmp_path):
    with (
        closing(RequestStore(f"sqlite:///{tmp_path}/new.db")) as store,
        store._engine.connect() as connection,
    ):
        context = MigrationContext.configure(connection, opts={"version_table": VERSION_TABLE})
        assert compare_metadata(context, _metadata) == []


def test_an_interrupted_migration_is_rolled_back(tmp_path, monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr(HeadMaintainer, "update_to_step", interrupt)
    with pytest.raises(KeyboardInterrupt):
        RequestStore(f"sqlite:///{tmp_path}/new.db")
    assert query(tmp_path / "new.db", "SELECT name FROM sqlite_master") == []


def test_a_newer_database_is_rejected_untouched(tmp_path):
    file = tmp_path / "new.db"
    RequestStore(f"sqlite:///{file}").close()
    query(file, f"UPDATE {VERSION_TABLE} SET version_num = '9999'")
    before = file.read_bytes()
    with pytest.raises(EdgeError, match=r"'9999'.*upgrade symphony-fl"):
        RequestStore(f"sqlite:///{file}")
    assert file.read_bytes() == before
