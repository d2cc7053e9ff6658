"""Flower's private names that the guarded SuperLink uses. Import this after `check_shapes("superlink")`."""

from flwr.supercore.http_logging import get_uvicorn_log_config
from flwr.supercore.logger import console_handler
from flwr.superlink.cli.flower_superlink import SuperLinkLifespan
from flwr.superlink.cli.flower_superlink import _parse_superlink_lifespan_config as parse_config
from flwr.superlink.main import create_app

__all__ = ["SuperLinkLifespan", "console_handler", "create_app", "get_uvicorn_log_config", "parse_config"]
