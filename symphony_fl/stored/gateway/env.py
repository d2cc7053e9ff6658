"""Alembic's entry point. It runs in the transaction that `upgrade_database` has opened."""

from alembic import context

from symphony_fl.stored.gateway.upgrade import VERSION_TABLE

if hasattr(context, "config"):  # absent on a plain import
    context.configure(connection=context.config.attributes["connection"], version_table=VERSION_TABLE)
    context.run_migrations()
