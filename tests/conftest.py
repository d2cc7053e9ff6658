"""One thread per process, as agents run: two under contention made single tests twenty times slower.

Hypothesis tries few examples, unless `SYMPHONY_TESTS=thorough` (`tests/support/cost/examples.py`).
"""

from __future__ import annotations

import gc
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path

os.environ.setdefault("OMP_NUM_THREADS", "1")
# Tests start `flwr` and `symphony` by name, also when the environment is not activated.
os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)])
os.environ["PYTHONPATH"] = os.pathsep.join(
    filter(None, [os.environ.get("PYTHONPATH"), str(Path(__file__).parent / "support" / "startup")])
)

import pytest
from durations import DurationRecorder, sort_longest_first
from namespaces import loopback_only
from plugin_isolation import isolate_plugins  # noqa: F401
from warm_start import warm_starts

import examples  # noqa: F401  loads the profile before any test is read

MARKERS = (
    "warm: forks this project's programs from a template instead of starting them anew",
    "thorough: derived; in a file that tries more examples with SYMPHONY_TESTS=thorough",
)
USES_EXAMPLES = re.compile(r"^\s*(from|import) (hypothesis|examples)\b", re.MULTILINE)
ALWAYS_IN_CI = ("security", "end_to_end")  # folders whose slow tests are integration tests, unless `weekly`

IN_MEMORY = Path("/dev/shm")
ROOM = 4 << 30  # bytes; all tests together write a tenth of that


def pytest_addoption(parser):
    parser.addoption(
        "--fail-on-skip", action="store_true", help="Report skipped tests and modules as failures."
    )
    parser.addoption(
        "--require-integration",
        action="store_true",
        help="Report skipped integration tests, and skipped modules, as failures.",
    )
    parser.addoption(
        "--record-durations", type=Path, metavar="FILE", help="Write each file's seconds as JSON."
    )


def fail_if_skipped(report, config, may_be_integration):
    is_required = may_be_integration and config.getoption("require_integration")
    must_run = is_required or config.getoption("fail_on_skip")
    if report.skipped and not hasattr(report, "wasxfail") and must_run:
        report.outcome = "failed"
        report.longrepr = f"unexpected skip: {report.longrepr[2]}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return fail_if_skipped((yield), item.config, item.get_closest_marker("integration") is not None)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return fail_if_skipped((yield), collector.config, may_be_integration=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with ExitStack() as stack:
        if item.get_closest_marker("loopback"):
            stack.enter_context(loopback_only())
        if item.get_closest_marker("warm"):
            stack.enter_context(warm_starts())
        return (yield)


@pytest.fixture(autouse=True, scope="module")
def freeze_survivors() -> None:
    """Exempt what earlier files left behind, mostly libraries and caches, from later garbage collections."""
    gc.collect()
    gc.freeze()


def pytest_configure(config: pytest.Config) -> None:
    """A folder for what is made once per session (`tests/support/cost/empty_store.py`); workers inherit its name.

    Temporary folders lie in memory where it has room: agents wait for the disk with every commit, thousands of times.
    """
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if config.getoption("record_durations") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(DurationRecorder(config.getoption("record_durations")))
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


@cache
def uses_examples(file: Path) -> bool:
    return USES_EXAMPLES.search(file.read_text(encoding="utf-8")) is not None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Derive the tiers before `-m` selects by them. Parallel runs start with the long files."""
    for item in items:
        if item.get_closest_marker("weekly"):
            item.add_marker(pytest.mark.slow)
        elif item.get_closest_marker("slow") and item.path.parent.name in ALWAYS_IN_CI:
            item.add_marker(pytest.mark.integration)
        elif item.get_closest_marker("integration"):
            item.add_marker(pytest.mark.slow)
        if uses_examples(item.path):
            item.add_marker(pytest.mark.thorough)
    yield
    if hasattr(config, "workerinput"):
        sort_longest_first(items)
