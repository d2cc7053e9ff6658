"""The database of requests, ratings and spent credentials. Writes are durable before they are acknowledged."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final, Literal, NamedTuple

import sqlalchemy as sql
from sqlalchemy.engine import Connection, Engine

from symphony_fl.requests.request import Chat, Request
from symphony_fl.storage.private import EdgeError
from symphony_fl.stored.gateway.upgrade import upgrade_database
from symphony_fl.stored.requests import upgrade_chat

MOST_LISTED = 100
MOST_KEPT = 10_000  # approximate limit of stored requests per author
_PRUNE_SUFFIX = "00"  # id suffix that triggers pruning, for one request in 256
_GRACE_SECONDS = 60  # after a credential expires, during which a check of it may still be under way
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
"""Answers that are available for rating."""

_opinions = sql.Table(
    "opinion",
    _metadata,
    sql.Column("answer", sql.String(32), primary_key=True),
    sql.Column("request", sql.String(32), nullable=False, index=True),
    sql.Column("reward", sql.Float, nullable=False),
    sql.Column("correction", sql.Text, nullable=False),  # as JSON, since PostgreSQL stores no NUL
)

_spent = sql.Table(
    "spent_token",
    _metadata,
    sql.Column("digest", sql.String(64), primary_key=True),
    sql.Column("expires", sql.Float, nullable=False, index=True),
)

State = Literal["input-required", "working", "completed", "failed", "rejected"]
"""A request's state, named as in Agent2Agent."""
UNCLEAR: Final = "input-required"
WORKING: Final = "working"
COMPLETED: Final = "completed"
FAILED: Final = "failed"
REJECTED: Final = "rejected"


@dataclass(frozen=True)
class Entry:
    """A stored request.

    Attributes
    ----------
    author : the author's did:key.
    created : Unix timestamp in seconds.
    said : the author's replies to clarifying questions.
    outcome : the open question, or the steps and the answer, in the format of `views.py`.
    """

    id: str
    author: str
    state: State
    created: float
    request: Request
    said: tuple[str, ...]
    outcome: Mapping[str, Any]


class Opinion(NamedTuple):
    """A requester's rating of an answer to their own request, with the right answer if they gave it."""

    reward: float
    correction: str = ""


class RequestStore:
    """A database of requests.

    Parameters
    ----------
    url : a SQLAlchemy URL, such as sqlite:///requests.db or postgresql+psycopg://...

    Raises
    ------
    EdgeError
        The URL is invalid, its driver is not installed, or the database cannot be opened or is too new.
    """

    def __init__(self, url: str) -> None:
        try:
            self._engine: Engine = sql.create_engine(url)
            if self._engine.dialect.name == "sqlite":
                sql.event.listen(self._engine, "connect", _configure_sqlite)
            upgrade_database(self._engine)
        except ModuleNotFoundError as error:
            raise EdgeError(f"--database: its driver is not installed; pip install {error.name}") from None
        except sql.exc.SQLAlchemyError as error:  # report only the first line; the URL may hold a password
            raise EdgeError(f"--database: {str(error).splitlines()[0]}") from None

    def close(self) -> None:
        self._engine.dispose()

    def add(self, entry: Entry) -> None:
        """Insert a request durably, and occasionally prune its author's oldest requests."""
        with self._engine.begin() as connection:
            connection.execute(_requests.insert().values(_to_row(entry)))
            if entry.id.endswith(_PRUNE_SUFFIX):
                _prune_requests(connection, entry.author)

    def update(self, entry: Entry) -> None:
        """Overwrite a stored request."""
        row = _to_row(entry)
        with self._engine.begin() as connection:
            connection.execute(_requests.update().where(_requests.c.id == entry.id).values(row))

    def reply(self, unclear: Entry, told: Entry) -> bool:
        """Overwrite the request `unclear`, which awaits a reply, by its clarified version in the second argument.

        Return False and change nothing if another reply came first.
        """
        asked = (_requests.c.id == unclear.id) & (_requests.c.said == _to_row(unclear)["said"])
        with self._engine.begin() as connection:
            changed = connection.execute(
                _requests.update().where(asked & (_requests.c.state == UNCLEAR)).values(_to_row(told))
            )
        return changed.rowcount == 1

    def get(self, request_id: str) -> Entry | None:
        """Return a request by id, or None."""
        if not _ID.fullmatch(request_id):  # PostgreSQL would fail on a NUL
            return None
        with self._engine.connect() as connection:
            row = connection.execute(_requests.select().where(_requests.c.id == request_id)).first()
        return None if row is None else _to_entry(row)

    def of(self, author: str, most: int = MOST_LISTED, before: float | None = None) -> list[Entry]:
        """Return an author's requests, newest first, and optionally only those created `before` a Unix time."""
        query = _requests.select().where(_requests.c.author == author)
        if before is not None:
            query = query.where(_requests.c.created < before)
        return self._fetch_entries(query.order_by(_requests.c.created.desc()).limit(most))

    def in_state(self, state: State) -> list[Entry]:
        """Return the requests in a state, oldest first."""
        return self._fetch_entries(
            _requests.select().where(_requests.c.state == state).order_by(_requests.c.created)
        )

    def newest(self, most: int) -> list[Entry]:
        """Return the newest `most` requests of all authors, newest first."""
        return self._fetch_entries(_requests.select().order_by(_requests.c.created.desc()).limit(most))

    def show(self, entry: Entry, answers: Collection[str]) -> None:
        """Offer exactly these answer ids of a request for rating, from the time that it is completed."""
        with self._engine.begin() as connection:
            connection.execute(_shown.delete().where(_shown.c.request == entry.id))
            if answers:
                connection.execute(
                    _shown.insert(), [{"id": answer, "request": entry.id} for answer in answers]
                )

    def to_compare(self, skipped: int) -> list[Entry]:
        """Return up to `MOST_LISTED` requests with several rateable answers, newest first, from offset `skipped`."""
        several = sql.select(_shown.c.request).group_by(_shown.c.request).having(sql.func.count() > 1)
        query = _requests.select().where(_requests.c.id.in_(several) & (_requests.c.state == COMPLETED))
        return self._fetch_entries(
            query.order_by(_requests.c.created.desc()).offset(skipped).limit(MOST_LISTED)
        )

    def to_score(self, judge: str) -> Entry | None:
        """Return the newest request with a rateable answer that this rater has not scored."""
        judged = sql.select(_judgements.c.subject).where(_judgements.c.judge == judge)
        waiting = _requests.c.id.in_(sql.select(_shown.c.request).where(_shown.c.id.not_in(judged)))
        query = _requests.select().where(waiting & (_requests.c.state == COMPLETED))
        entries = self._fetch_entries(query.order_by(_requests.c.created.desc()).limit(1))
        return entries[0] if entries else None

    def with_answer(self, answer: str) -> Entry | None:
        """Return the completed request that has this answer id on offer for rating, or None."""
        if not _ID.fullmatch(answer):
            return None
        query = _requests.select().join(_shown, _shown.c.request == _requests.c.id)
        entries = self._fetch_entries(query.where((_shown.c.id == answer) & (_requests.c.state == COMPLETED)))
        return entries[0] if entries else None

    def judge(self, subject: str, judge: str, when: float) -> None:
        """Record that the rater `judge` rated the answer or pair with the id `subject`, at the Unix time `when`."""
        with self._engine.begin() as connection:
            connection.execute(_judgements.insert().values(subject=subject, judge=judge, time=when))

    def judged_by(self, judge: str, subjects: Collection[str]) -> set[str]:
        """Return those of the answer or pair ids `subjects` that the rater `judge` has already rated."""
        query = sql.select(_judgements.c.subject).where(
            _judgements.c.judge == judge, _judgements.c.subject.in_(subjects)
        )
        with self._engine.connect() as connection:
            return set(connection.execute(query).scalars())

    def save_opinion(self, entry: Entry, answer: str, opinion: Opinion) -> None:
        """Store the author's opinion of a request's answer, in place of any earlier one."""
        row = {"answer": answer, "request": entry.id, "reward": opinion.reward}
        with self._engine.begin() as connection:
            connection.execute(_opinions.delete().where(_opinions.c.answer == answer))
            connection.execute(
                _opinions.insert().values(row | {"correction": json.dumps(opinion.correction)})
            )

    def read_opinions(self, entries: Collection[Entry]) -> dict[str, Opinion]:
        """Return the authors' opinions of these requests' answers, by the answer's id."""
        query = _opinions.select().where(_opinions.c.request.in_([entry.id for entry in entries]))
        with self._engine.connect() as connection:
            return {
                row.answer: Opinion(row.reward, json.loads(row.correction))
                for row in connection.execute(query)
            }

    def list_corrections(self, author: str, most: int) -> list[tuple[Entry, str, str]]:
        """Return (request, answer's id, correction) of the corrected answers to an author's newest requests."""
        query = (
            sql.select(_requests, _opinions.c.answer, _opinions.c.correction)
            .join(_opinions, _opinions.c.request == _requests.c.id)
            .where(_requests.c.author == author, _opinions.c.correction != json.dumps(""))
        )
        with self._engine.connect() as connection:
            rows = connection.execute(query.order_by(_requests.c.created.desc()).limit(most))
            return [(_to_entry(row), row.answer, json.loads(row.correction)) for row in rows]

    def spend(self, digest: str, expires: float) -> bool:
        """Store a credential's digest until the Unix time `expires`. Return False if it is already stored."""
        try:
            with self._engine.begin() as connection:
                connection.execute(_spent.insert().values(digest=digest, expires=expires))
                connection.execute(_spent.delete().where(_spent.c.expires < time.time() - _GRACE_SECONDS))
        except sql.exc.IntegrityError:
            return False
        return True

    def is_spent(self, digest: str) -> bool:
        """Return whether a credential's digest is stored."""
        with self._engine.connect() as connection:
            return connection.execute(_spent.select().where(_spent.c.digest == digest)).first() is not None

    def count_spent(self) -> int:
        """Return the number of spent credentials that have not expired."""
        query = sql.select(sql.func.count()).where(_spent.c.expires >= time.time())
        with self._engine.connect() as connection:
            return connection.execute(query).scalar_one()

    def counts(self) -> dict[str, int]:
        """Count the requests by state."""
        with self._engine.connect() as connection:
            rows = connection.execute(
                sql.select(_requests.c.state, sql.func.count()).group_by(_requests.c.state)
            )
            return {state: count for state, count in rows}

    def _fetch_entries(self, query: sql.Select[Any]) -> list[Entry]:
        with self._engine.connect() as connection:
            return [_to_entry(row) for row in connection.execute(query)]


def _prune_requests(connection: Connection, author: str) -> None:
    """Delete an author's requests beyond the newest `MOST_KEPT`, with their answers and the marks of their ratings.

    Requests that are being answered stay, and so does the feedback that the agents have stored.
    """
    by_author = _requests.c.author == author
    newest = sql.select(_requests.c.id).where(by_author).order_by(_requests.c.created.desc())
    is_old = by_author & (_requests.c.state != WORKING) & _requests.c.id.not_in(newest.limit(MOST_KEPT))
    is_old_answer = _shown.c.request.in_(sql.select(_requests.c.id).where(is_old))
    answer_id = sql.func.substr(_judgements.c.subject, 1, 32)  # a pair's id starts with its first answer's
    connection.execute(
        _judgements.delete().where(answer_id.in_(sql.select(_shown.c.id).where(is_old_answer)))
    )
    connection.execute(_shown.delete().where(is_old_answer))
    connection.execute(
        _opinions.delete().where(_opinions.c.request.in_(sql.select(_requests.c.id).where(is_old)))
    )
    connection.execute(_requests.delete().where(is_old))


def _configure_sqlite(connection: Any, record: object) -> None:
    """Configure SQLite so that reads do not wait for writes and commits are durable."""
    connection.execute("PRAGMA journal_mode=WAL")
    connection.execute("PRAGMA synchronous=FULL")


def _to_row(entry: Entry) -> dict[str, object]:
    """Convert a request to column values, with its nested fields as JSON."""
    return {
        "id": entry.id,
        "author": entry.author,
        "state": entry.state,
        "created": entry.created,
        "request": json.dumps(asdict(entry.request)),
        "said": json.dumps(entry.said),
        "outcome": json.dumps(entry.outcome),
    }


def _to_entry(row: Any) -> Entry:
    """Parse a row of the request table."""
    request = json.loads(row.request)
    request["constraints"] = tuple(request["constraints"])
    request["chat"] = request.get("chat") and Chat.from_dict(upgrade_chat(request["chat"]))
    replies = tuple(json.loads(row.said))
    return Entry(
        row.id, row.author, row.state, row.created, Request(**request), replies, json.loads(row.outcome)
    )
