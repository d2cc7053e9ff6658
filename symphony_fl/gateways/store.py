"""Requests and what came of them, on disk before anybody is told that they were taken."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final, Literal

import sqlalchemy as sql
from sqlalchemy.engine import Engine

from symphony_fl.gateways.migrations.upgrade import upgrade_database
from symphony_fl.requests.request import Chat, Request
from symphony_fl.storage.private import EdgeError

MOST_LISTED = 100
MOST_KEPT = 10_000  # requests of one author, about
_SOMETIMES = "00"  # ends the ids of requests after which old ones are dropped: one of 256
_ID = re.compile("[0-9a-f]{32}")

_metadata = sql.MetaData()
_requests = sql.Table(
    "request",
    _metadata,
    sql.Column("id", sql.String(32), primary_key=True),
    sql.Column("author", sql.String(128), nullable=False, index=True),
    sql.Column("state", sql.String(16), nullable=False, index=True),
    sql.Column("created", sql.Float, nullable=False),
    sql.Column("request", sql.Text, nullable=False),
    sql.Column("said", sql.Text, nullable=False),
    sql.Column("outcome", sql.Text, nullable=False),
)

_judgements = sql.Table(
    "judgement",
    _metadata,
    sql.Column("subject", sql.String(80), primary_key=True),
    sql.Column("judge", sql.String(128), primary_key=True),
    sql.Column("time", sql.Float, nullable=False),
)

_shown = sql.Table(
    "shown_answer",
    _metadata,
    sql.Column("id", sql.String(32), primary_key=True),
    sql.Column("request", sql.String(32), nullable=False, index=True),
)
"""Answers that judges may see."""

State = Literal["input-required", "working", "completed", "failed", "rejected"]
"""Of a request, by Agent2Agent's names."""
UNCLEAR: Final = "input-required"
WORKING: Final = "working"
COMPLETED: Final = "completed"
FAILED: Final = "failed"
REJECTED: Final = "rejected"


@dataclass(frozen=True)
class Entry:
    """A request as it is kept.

    Attributes
    ----------
    author : did:key.
    created : seconds since 1970.
    said : the author's answers to clarifying questions.
    outcome : the question that is open, or the steps and the answer, as `views.py` shows them.
    """

    id: str
    author: str
    state: State
    created: float
    request: Request
    said: tuple[str, ...]
    outcome: Mapping[str, Any]


class RequestStore:
    """The table of requests.

    Parameters
    ----------
    url : SQLAlchemy's, such as sqlite:///requests.db or postgresql+psycopg://...

    Raises
    ------
    EdgeError
        It is no such URL, its driver is not installed, or the database cannot be opened or is too new.
    """

    def __init__(self, url: str) -> None:
        try:
            self._engine: Engine = sql.create_engine(url)
            if self._engine.dialect.name == "sqlite":
                sql.event.listen(self._engine, "connect", _prepare)
            upgrade_database(self._engine)
        except ModuleNotFoundError as error:
            raise EdgeError(f"--database: its driver is not installed; pip install {error.name}") from None
        except sql.exc.SQLAlchemyError as error:  # its first line; the URL may hold a password
            raise EdgeError(f"--database: {str(error).splitlines()[0]}") from None

    def close(self) -> None:
        self._engine.dispose()

    def add(self, entry: Entry) -> None:
        """A new request; on disk when this returns. Of its author's, the newest `MOST_KEPT` stay."""
        with self._engine.begin() as connection:
            connection.execute(_requests.insert().values(_row(entry)))
            if entry.id.endswith(_SOMETIMES):
                own = _requests.c.author == entry.author
                newest = sql.select(_requests.c.id).where(own).order_by(_requests.c.created.desc())
                ended = own & (_requests.c.state != WORKING)
                connection.execute(
                    _requests.delete().where(ended & _requests.c.id.not_in(newest.limit(MOST_KEPT)))
                )

    def update(self, entry: Entry) -> None:
        """Replace it."""
        row = _row(entry)
        with self._engine.begin() as connection:
            connection.execute(_requests.update().where(_requests.c.id == entry.id).values(row))

    def reply(self, unclear: Entry, told: Entry) -> bool:
        """Replace it by itself with one answer more; False where another answer came first."""
        asked = (_requests.c.id == unclear.id) & (_requests.c.said == _row(unclear)["said"])
        with self._engine.begin() as connection:
            changed = connection.execute(
                _requests.update().where(asked & (_requests.c.state == UNCLEAR)).values(_row(told))
            )
        return changed.rowcount == 1

    def get(self, request_id: str) -> Entry | None:
        """The request with that id."""
        if not _ID.fullmatch(request_id):  # a NUL would be an error of PostgreSQL's
            return None
        with self._engine.connect() as connection:
            row = connection.execute(_requests.select().where(_requests.c.id == request_id)).first()
        return None if row is None else _entry(row)

    def of(self, author: str, most: int = MOST_LISTED) -> list[Entry]:
        """An author's requests, the newest first."""
        found = _requests.select().where(_requests.c.author == author)
        return self._all(found.order_by(_requests.c.created.desc()).limit(most))

    def in_state(self, state: State) -> list[Entry]:
        """Requests in a state, the oldest first."""
        return self._all(_requests.select().where(_requests.c.state == state).order_by(_requests.c.created))

    def newest(self, state: State, most: int) -> list[Entry]:
        """The newest ones in a state, the oldest of them first."""
        found = _requests.select().where(_requests.c.state == state)
        return self._all(found.order_by(_requests.c.created.desc()).limit(most))[::-1]

    def show(self, entry: Entry, answers: Collection[str]) -> None:
        """Let judges see these answers to a request once it is completed."""
        with self._engine.begin() as connection:
            connection.execute(_shown.delete().where(_shown.c.request == entry.id))
            if answers:
                connection.execute(
                    _shown.insert(), [{"id": answer, "request": entry.id} for answer in answers]
                )

    def to_compare(self, skipped: int) -> list[Entry]:
        """Requests of which judges may see several answers, the newest first; `MOST_LISTED`, after those skipped."""
        several = sql.select(_shown.c.request).group_by(_shown.c.request).having(sql.func.count() > 1)
        found = _requests.select().where(_requests.c.id.in_(several) & (_requests.c.state == COMPLETED))
        return self._all(found.order_by(_requests.c.created.desc()).offset(skipped).limit(MOST_LISTED))

    def to_score(self, judge: str) -> Entry | None:
        """The newest request with an answer that judges may see and this person has not judged."""
        judged = sql.select(_judgements.c.subject).where(_judgements.c.judge == judge)
        waiting = _requests.c.id.in_(sql.select(_shown.c.request).where(_shown.c.id.not_in(judged)))
        found = _requests.select().where(waiting & (_requests.c.state == COMPLETED))
        entries = self._all(found.order_by(_requests.c.created.desc()).limit(1))
        return entries[0] if entries else None

    def with_answer(self, answer: str) -> Entry | None:
        """The request to which this is an answer, if judges may see it."""
        if not _ID.fullmatch(answer):
            return None
        found = _requests.select().join(_shown, _shown.c.request == _requests.c.id)
        entries = self._all(found.where((_shown.c.id == answer) & (_requests.c.state == COMPLETED)))
        return entries[0] if entries else None

    def judge(self, subject: str, judge: str, when: float) -> None:
        """Put on record that someone judged something."""
        with self._engine.begin() as connection:
            connection.execute(_judgements.insert().values(subject=subject, judge=judge, time=when))

    def judged_by(self, judge: str, subjects: Collection[str]) -> set[str]:
        """Those of the subjects that this person judged."""
        found = sql.select(_judgements.c.subject).where(
            _judgements.c.judge == judge, _judgements.c.subject.in_(subjects)
        )
        with self._engine.connect() as connection:
            return set(connection.execute(found).scalars())

    def counts(self) -> dict[str, int]:
        """Requests by state."""
        with self._engine.connect() as connection:
            rows = connection.execute(
                sql.select(_requests.c.state, sql.func.count()).group_by(_requests.c.state)
            )
            return {state: count for state, count in rows}

    def _all(self, query: sql.Select[Any]) -> list[Entry]:
        with self._engine.connect() as connection:
            return [_entry(row) for row in connection.execute(query)]


def _prepare(connection: Any, record: object) -> None:
    """A reader does not wait for a writer; a commit is on disk when it returns."""
    connection.execute("PRAGMA journal_mode=WAL")
    connection.execute("PRAGMA synchronous=FULL")


def _row(entry: Entry) -> dict[str, object]:
    return {
        "id": entry.id,
        "author": entry.author,
        "state": entry.state,
        "created": entry.created,
        "request": json.dumps(asdict(entry.request)),
        "said": json.dumps(entry.said),
        "outcome": json.dumps(entry.outcome),
    }


def _entry(row: Any) -> Entry:
    request = json.loads(row.request)
    request["constraints"] = tuple(request["constraints"])
    request["chat"] = request.get("chat") and Chat.from_dict(request["chat"])
    said = tuple(json.loads(row.said))
    return Entry(
        row.id, row.author, row.state, row.created, Request(**request), said, json.loads(row.outcome)
    )
