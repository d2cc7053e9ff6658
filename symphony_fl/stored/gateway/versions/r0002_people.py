"""Add the requesters' own ratings, and the credentials that must not work again."""

import sqlalchemy as sql
from alembic import op

revision = "0002"
down_revision = "0001"


def upgrade() -> None:
    """Create the tables."""
    op.create_table(
        "opinion",
        sql.Column("answer", sql.String(32), primary_key=True),
        sql.Column("request", sql.String(32), nullable=False, index=True),
        sql.Column("reward", sql.Float, nullable=False),
        sql.Column("correction", sql.Text, nullable=False),
    )
    op.create_table(
        "spent_token",
        sql.Column("digest", sql.String(64), primary_key=True),
        sql.Column("expires", sql.Float, nullable=False, index=True),
    )
