"""Create the tables of release 0.2. That release stored no revision, so they may already exist."""

import sqlalchemy as sql
from alembic import op

revision = "0001"
down_revision = None


def upgrade() -> None:
    """Create the missing tables."""
    metadata = sql.MetaData()
    sql.Table(
        "request",
        metadata,
        sql.Column("id", sql.String(32), primary_key=True),
        sql.Column("author", sql.String(128), nullable=False, index=True),
        sql.Column("state", sql.String(16), nullable=False, index=True),
        sql.Column("created", sql.Float, nullable=False),
        sql.Column("request", sql.Text, nullable=False),
        sql.Column("said", sql.Text, nullable=False),
        sql.Column("outcome", sql.Text, nullable=False),
    )
    sql.Table(
        "judgement",
        metadata,
        sql.Column("subject", sql.String(80), primary_key=True),
        sql.Column("judge", sql.String(128), primary_key=True),
        sql.Column("time", sql.Float, nullable=False),
    )
    sql.Table(
        "shown_answer",
        metadata,
        sql.Column("id", sql.String(32), primary_key=True),
        sql.Column("request", sql.String(32), nullable=False, index=True),
    )
    metadata.create_all(op.get_bind())
