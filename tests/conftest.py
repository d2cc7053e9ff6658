"""One thread per process, as agents run: two under contention made single tests twenty times slower.

Hypothesis tries few examples, unless `SYMPHONY_TESTS=thorough` (`tests/support/cost/examples.py`).
"""

from __future__ import annotations

import gc
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

os.environ.setdefault("OMP_NUM_THREADS", "1")
# Tests start `flwr` and `symphony` by name, also when the environment is not activated.
os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)])

import pytest
from namespaces import loopback_only
from plugin_isolation import isolate_plugins  # noqa: F401

import examples  # noqa: F401  loads the profile before any test is read

# Files that start first, by their paths below `tests`: those with long integration tests, then those of the fast tier.
LONG = """
    end_to_end/test_in_process end_to_end/test_resume end_to_end/test_experiment end_to_end/test_stock_flower
    security/test_simulation edge/test_autonomous end_to_end/test_ray_late training/test_databases
    clients/test_centralized build/test_centralized strategies/test_async_gossip strategies/test_async_same_bits
    learning/rl/test_trl_grpo clients/exchange/test_equivocation clients/service/test_agent_process
    learning/selfplay/test_selfplay security/test_credit experiment/test_report clients/test_agent_learning
    gateways/test_console examples/test_gossip_loop serving/test_adapters
""".split()

ALWAYS_IN_CI = ("security", "end_to_end")  # folders whose slow tests are integration tests, unless `weekly`

IN_MEMORY = Path("/dev/shm")
ROOM = 4 << 30  # bytes; all tests together write a tenth of that


def pytest_addoption(parser):
    parser.addoption(
        "--fail-on-skip", action="store_true", help="Report skipped tests and modules as failures."
    )


def fail_if_skipped(report, config):
    if report.skipped and not hasattr(report, "wasxfail") and config.getoption("fail_on_skip"):
        report.outcome, report.longrepr = "failed", f"unexpected skip: {report.longrepr[2]}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return fail_if_skipped((yield), collector.config)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with loopback_only() if item.get_closest_marker("loopback") else nullcontext():
        return (yield)


def pytest_configure(config: pytest.Config) -> None:
    """A folder for what is made once per session (`tests/support/cost/empty_store.py`); workers inherit its name.

    Temporary folders lie in memory where it has room: agents wait for the disk with every commit, thousands of times.
    """
    if "PYTEST_XDIST_WORKER" not in os.environ:
        if IN_MEMORY.is_dir():
            found = os.statvfs(IN_MEMORY)
            if found.f_bavail * found.f_frsize >= ROOM and not found.f_flag & os.ST_NOEXEC:
                os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(IN_MEMORY))
        folder = tempfile.TemporaryDirectory(prefix="symphony-tests-")
        os.environ["SYMPHONY_TEST_TEMPLATES"] = folder.name
        config.add_cleanup(folder.cleanup)


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Iterator[None]:
    """Nothing that is loaded here is ever given back, so the collector need not look at it, now or later."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Derive the tiers before `-m` selects by them, and start with the long files, so that no worker idles."""
    for item in items:
        if item.get_closest_marker("weekly"):
            item.add_marker(pytest.mark.slow)
        elif item.get_closest_marker("slow") and item.path.parent.name in ALWAYS_IN_CI:
            item.add_marker(pytest.mark.integration)
        elif item.get_closest_marker("integration"):
            item.add_marker(pytest.mark.slow)
    positions = {Path(__file__).parent / f"{name}.py": index for index, name in enumerate(LONG)}
    items.sort(key=lambda item: positions.get(item.path, len(LONG)))
