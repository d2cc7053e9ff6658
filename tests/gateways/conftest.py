"""Gateways with real agents behind them.

Requests are kept in SQLite, or in the database that SYMPHONY_TEST_DATABASE names, by SQLAlchemy's URL. Its tables are
dropped before each test.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import sqlalchemy as sql
from answering_run import answering_run
from browsing import CHROMIUM, PATIENCE, serve

from symphony_fl.gateways.access import issue_personal_token
from symphony_fl.gateways.app import parts_of
from symphony_fl.gateways.context import Parts


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A finished run of two agents; both reverse, one sorts."""
    folder = tmp_path_factory.mktemp("runs") / "one"
    answering_run(
        folder, [{"reverse": 0.9}, {"reverse": 0.5, "sort": 0.9}], ["ledger=true", "offers=answers"]
    )
    return folder


@pytest.fixture
def database(tmp_path: Path) -> str:
    """The URL of an empty one."""
    url = os.environ.get("SYMPHONY_TEST_DATABASE")
    if url is None:
        return f"sqlite:///{tmp_path / 'requests.db'}"
    engine, tables = sql.create_engine(url), sql.MetaData()
    tables.reflect(engine)
    tables.drop_all(engine)
    engine.dispose()
    return url


@pytest.fixture
def parts(run: Path, database: str) -> Parts:
    """A gateway without requests."""
    return parts_of(run, database)


@pytest.fixture
def served(parts: Parts) -> Iterator[str]:
    """Its address, on a real port."""
    with serve(parts) as url:
        yield url


@pytest.fixture(scope="module")
def browser():
    playwright = pytest.importorskip("playwright.sync_api")
    playwright.expect.set_options(timeout=PATIENCE)
    with playwright.sync_playwright() as started:
        opened = started.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield opened
        opened.close()


@pytest.fixture
def open_page(browser, served, parts):
    """Return a function that signs a person in, in a browser context of their own."""
    contexts = []

    def sign_in(name, *roles):
        contexts.append(browser.new_context(base_url=served))
        contexts[-1].set_default_timeout(PATIENCE)
        page = contexts[-1].new_page()
        page.goto("/login")
        page.fill("#token", issue_personal_token(parts.private_key, name, ["requester", *roles], 3600))
        page.click("main button")
        page.wait_for_url(lambda url: not url.endswith("/login"))
        return page

    yield sign_in
    for context in contexts:
        context.close()
