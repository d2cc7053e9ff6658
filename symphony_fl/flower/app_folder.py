"""A Flower app's folder as a peer. The founder runs the ServerApp, whose strategy's `start` becomes `Peer.start`."""

from __future__ import annotations

import re
import sys
import tomllib
from collections.abc import Callable, Mapping
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, NoReturn

from flwr.app import ArrayRecord, ConfigRecord, Context, RecordDict
from flwr.serverapp.strategy import Result, Strategy

from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.peer_loop import set_task_identity
from symphony_fl.flower.serverless import Peer
from symphony_fl.flower.strategy import EvaluateFn, GossipStrategy

_PAIR = re.compile(r"""\s*([\w.-]+)=('[^']*'|"(?:[^"\\]|\\.)*"|\S+)\s*""")


class AppFolder:
    """The components and the default run config of an app's `pyproject.toml`. Raises GossipError."""

    def __init__(self, folder: Path) -> None:
        self._file = folder.expanduser().resolve() / "pyproject.toml"
        try:
            app = tomllib.loads(self._file.read_text(encoding="utf-8-sig"))["tool"]["flwr"]["app"]
            self._components = dict(app["components"])
            self.run_config = _flatten(app.get("config", {}))
        except OSError as error:
            raise GossipError(f"{self._file}: {error.strerror}; name the folder of a Flower app") from None
        except (tomllib.TOMLDecodeError, UnicodeError) as error:
            raise GossipError(f"{self._file}: is not valid TOML: {error}") from None
        except KeyError, TypeError, ValueError, AttributeError:
            raise GossipError(f"{self._file}: has no table [tool.flwr.app.components]") from None

    def load(self, component: str) -> Any:
        """Import and return the "clientapp" or "serverapp", adding the folder to `sys.path`. Raises GossipError."""
        if str(self._file.parent) not in sys.path:
            sys.path.insert(0, str(self._file.parent))
        try:
            return resolve_name(self._components[component])
        except (KeyError, ImportError, AttributeError, ValueError, TypeError) as error:
            raise GossipError(
                f"{self._file}: cannot load the {component} ({type(error).__name__}: {error}); "
                "check its name, and install the app's dependencies"
            ) from None

    def check_overrides(self, overrides: Mapping[str, Any]) -> None:
        """Reject keys that the app's run config lacks, as `flwr run` does."""
        if unknown := sorted(overrides.keys() - self.run_config.keys()):
            raise GossipError(
                f"--run-config: {self._file} has no key {unknown[0]!r}; it has {sorted(self.run_config)}"
            )


class _NoGrid:
    def __getattr__(self, name: str) -> NoReturn:
        raise GossipError(
            f"the ServerApp uses grid.{name}, which needs a server; call Peer.start from Python instead"
        )


def parse_config(option: str, text: str) -> dict[str, Any]:
    """Parse `key=value` pairs with TOML values, as Flower's command line does. Raises GossipError."""
    try:
        if _PAIR.sub("", text).strip():
            raise tomllib.TOMLDecodeError
        return _flatten(tomllib.loads("\n".join(f"{key} = {value}" for key, value in _PAIR.findall(text))))
    except tomllib.TOMLDecodeError, TypeError:
        raise GossipError(
            f"""{option} {text!r}: must be pairs such as "rounds=3 name='text'" """.strip()
        ) from None


def run_server_app(
    server_app: Callable[[Any, Context], None], peer: Peer, *, keeps_timeout: bool = False, **options: Any
) -> Result:
    """Run a ServerApp with `Strategy.start` patched to call `peer.start` with `options`, and return its result.

    A `timeout` that the ServerApp passes becomes the peer's, unless `keeps_timeout`. Raises GossipError if the
    ServerApp uses its grid, or does not start exactly one strategy.
    """
    results: list[Result] = []

    def start(
        strategy: Any,
        grid: object,
        initial_arrays: ArrayRecord,
        num_rounds: int = 3,
        timeout: float | None = None,
        train_config: ConfigRecord | None = None,
        evaluate_config: ConfigRecord | None = None,
        evaluate_fn: EvaluateFn | None = None,
    ) -> Result:
        """Train through `peer.start` instead of `Strategy.start`, ignoring `grid`.

        Raises GossipError on a second call.
        """
        if results:
            raise GossipError("the ServerApp starts a second strategy, but an invitation is for one run")
        if timeout and not keeps_timeout:
            peer.timeout = timeout
        configs: dict[str, Any] = {
            "train_config": train_config,
            "evaluate_config": evaluate_config,
            "evaluate_fn": evaluate_fn,
        }
        results.append(peer.start(initial_arrays, num_rounds, strategy=strategy, **(configs | options)))
        return results[0]

    originals = {kind: kind.start for kind in (Strategy, GossipStrategy)}
    set_task_identity()
    try:
        for kind in originals:
            kind.start = start  # type: ignore[method-assign,assignment]
        server_app(_NoGrid(), Context(1, 1, {}, RecordDict(), dict(peer.run_config)))
    finally:
        for kind, original in originals.items():
            kind.start = original  # type: ignore[method-assign]
    if not results:
        raise GossipError(
            "the ServerApp starts no strategy of the Message API; call Peer.start from Python instead"
        )
    return results[0]


def _flatten(table: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested tables to dotted keys."""
    flat: dict[str, Any] = {}
    for key, value in table.items():
        flat |= _flatten(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: value}
    return flat
