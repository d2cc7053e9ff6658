"""The architecture, kept true by a test: who imports whom, what the server's import loads, where packages are."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import networkx
import pytest

ROOT = Path(__file__).resolve().parent.parent
OURS = ("symphony_fl", "strategies", "clients")


@cache
def _import_statements(path: Path) -> list[ast.Import | ast.ImportFrom]:
    """Those of a file, inside functions too."""
    nodes = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
    return [node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)]


def _imports(path: Path) -> Iterator[str]:
    for node in _import_statements(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        else:
            assert node.level == 0, f"{path}: relative import"
            yield node.module or ""


def _files(folder: str) -> list[Path]:
    files = sorted((ROOT / folder).rglob("*.py"))
    assert files, folder
    return files


def _forbid(folder: str, *packages: str) -> None:
    for path in _files(folder):
        for name in _imports(path):
            for package in packages:
                assert name != package and not name.startswith(package + "."), f"{path}: imports {name}"


ANYBODY = {"environment", "errors", "refusals", "registry", "storage", "stored"}
"""Rooms that every room may import; besides `stored`, they import nothing of ours but each other."""

MAY_IMPORT = {
    "symphony_fl": {
        "environment": set(),
        "errors": set(),
        "refusals": set(),
        "refusal_order": set(),
        "storage": set(),
        "stored": {"config", "identity", "learning"},
        "api": {"build", "config", "launch", "metrics", "reports"},
        "registry": set(),
        "config": set(),
        "data": set(),
        "flower": {"config", "exchange", "identity", "mesh", "tracking"},
        "mesh": {"exchange", "identity", "refusal_order"},
        "training": {"api", "build", "config", "data", "launch", "learning", "tools"},
        "sources": {"build", "config", "data", "learning", "tools", "training"},
        "tools": {"data", "learning"},
        "identity": set(),
        "exchange": {"identity"},
        "learning": {"data", "exchange", "identity", "tools"},
        "metrics": {"learning"},
        "simulation": {"config", "metrics"},
        "build": {"config", "data", "exchange", "learning", "simulation"},
        "society": {"identity"},
        "requests": {"data", "identity", "learning", "society"},
        "serving": {
            "build",
            "config",
            "data",
            "edge",
            "identity",
            "learning",
            "metrics",
            "requests",
            "society",
            "tools",
        },
        "gateways": {"data", "identity", "learning", "requests", "serving", "society"},
        "tracking": {"config", "data"},
        "examples": set(),
        "reports": {"config", "metrics", "tracking"},
        "launch": {"build", "config", "data", "exchange", "learning", "metrics", "tracking"},
        "edge": {"config", "exchange", "identity", "launch", "learning", "mesh", "society"},
        "experiment": {"build", "config", "launch", "learning", "metrics", "reports", "simulation"},
        "toy": {"config", "learning", "requests", "society"},
        "benchmarks": {
            "toy",
            "api",
            "gateways",
            "requests",
            "build",
            "config",
            "exchange",
            "experiment",
            "identity",
            "launch",
            "learning",
            "metrics",
            "reports",
            "serving",
            "society",
        },
        "cli": {
            "examples",
            "benchmarks",
            "build",
            "config",
            "data",
            "edge",
            "experiment",
            "gateways",
            "identity",
            "launch",
            "learning",
            "mesh",
            "metrics",
            "reports",
            "requests",
            "serving",
            "simulation",
            "society",
            "sources",
            "tools",
            "toy",
            "tracking",
            "training",
        },
    },
    "clients": {
        "protocol": {"flower_patches"},
        "home": {"protocol"},
        "exchange": {"home", "protocol"},
        "agents": {"exchange", "home", "protocol"},
        "transport": {"agents", "home", "protocol"},
        "autonomy": {"agents", "exchange", "home", "protocol", "transport"},
        "service": {"agents", "autonomy", "home", "protocol", "transport"},
        "flower_patches": set(),
        "client_app": {"flower_patches", "protocol", "service", "transport"},
        "worker_pool": {"client_app", "flower_patches", "protocol", "service"},
        "device": {"client_app", "flower_patches"},
    },
}
"""Which rooms of a package a room may import. No room imports `cli`."""

PERIPHERY = (
    "gateways",
    "learning.feedback",
    "requests",
    "society",
    # Modules elsewhere that exist only for these packages
    "build.feedback",
    "build.feedback_checks",
    "cli.ask",
    "cli.demo",
    "cli.feedback",
    "cli.gateway",
    "cli.impact",
    "cli.ledger",
    "cli.teach",
    "edge.society",
    "learning.judges.dual_evaluation",
    "learning.prompts.guidance",
    "serving.assistant",
    "serving.device_network",
    "serving.lessons",
    "serving.local_network",
    "serving.requester",
    "serving.teaching",
    "serving.tools.answers",
    "serving.tools.call_form",
    "serving.tools.corrections",
    "serving.tools.owner_tools",
    "serving.tools.prompts",
    "serving.tools.turns",
    "clients.agents.agent_ledger",
    "clients.agents.answering",
    "clients.transport.feedback_link",
    "clients.transport.request_service",
    "clients.transport.resource_checks",
    "clients.transport.society_node",
)
"""Routing, requests, gateways and feedback. Names omit `symphony_fl.`."""

CORE_TO_PERIPHERY = {
    "symphony_fl": {"requests.readers"},
    "build.checks": {"build.feedback_checks"},
    "build.preflight": {"build.feedback_checks"},
    "cli.adapters": {"cli.gateway"},
    "cli.main": {"cli.ask", "cli.demo", "cli.feedback", "cli.gateway", "cli.ledger", "cli.teach"},
    "cli.predict": {"cli.gateway"},
    "cli.results": {"cli.gateway"},
    "cli.routing": {"cli.gateway"},
    "serving.completions": {"requests.aggregation", "requests.payload", "requests.request"},
    "serving.finished_run": {"requests.request"},
    "serving.panel": {"serving.local_network"},
    "serving.predict_file": {"requests.aggregation"},
    "serving.predictor": {"requests.aggregation"},
    "serving.responder": {
        "learning.feedback.records",
        "learning.prompts.guidance",
        "requests.payload",
        "requests.request",
        "serving.tools.answers",
        "society.calibration",
    },
    "clients.agents.agent": {"build.feedback", "clients.agents.agent_ledger"},
    "clients.agents.evaluation": {"society.calibration"},
    "clients.agents.layers": {"clients.agents.agent_ledger"},
    "clients.service.agent_process": {"clients.transport.request_service", "edge.society"},
    "clients.service.scheduler": {"clients.transport.request_service", "society.actions"},
    "clients.service.service": {"society.actions"},
    "clients.transport.peer_to_peer": {
        "clients.transport.request_service",
        "clients.transport.resource_checks",
        "society.actions",
    },
}
"""The core's imports of the periphery. This list may only shrink: move shared code into the core instead."""


def _room(module: str) -> tuple[str, str]:
    package, _, rest = module.partition(".")
    return package, rest.partition(".")[0]


def _modules(folder: str) -> dict[str, Path]:
    named = {".".join(path.relative_to(ROOT).with_suffix("").parts): path for path in _files(folder)}
    return {name.removesuffix(".__init__"): path for name, path in named.items()}


def _module_imports(modules: dict[str, Path]) -> dict[str, set[str]]:
    """Module -> the modules of `modules` that it imports, inside functions too."""
    found: dict[str, set[str]] = {}
    for name, path in modules.items():
        found[name] = set()
        for node in _import_statements(path):
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            else:
                module = node.module or ""
                inner = (f"{module}.{alias.name}" for alias in node.names)
                names = [name if name in modules else module for name in inner]
            found[name].update(other for other in names if other in modules and other != name)
    return found


@pytest.mark.parametrize("package", sorted(MAY_IMPORT))
def test_rooms_import_only_what_they_may(package: str) -> None:
    rooms = MAY_IMPORT[package]
    modules = _modules(package)
    for module, imported in _module_imports(modules).items():
        room = _room(module)[1]
        if not room:  # the package itself
            continue
        assert room in rooms, f"{module}: a room without a rule"
        for other in imported:
            target = _room(other)[1]
            allowed = {"", room} | rooms[room] | (ANYBODY if package == "symphony_fl" else set())
            assert target in allowed, f"{module} imports {other}"


def test_no_module_imports_itself_through_others() -> None:
    graph = networkx.DiGraph()
    modules = {name: path for folder in OURS for name, path in _modules(folder).items()}
    for name, imported in _module_imports(modules).items():
        graph.add_edges_from((name, other) for other in imported)
    cycles = [sorted(group) for group in networkx.strongly_connected_components(graph) if len(group) > 1]
    assert cycles == []


def _is_within(module: str, packages: tuple[str, ...]) -> bool:
    name = module.removeprefix("symphony_fl.")
    return any(name == package or name.startswith(f"{package}.") for package in packages)


def test_the_core_has_no_new_imports_of_the_periphery() -> None:
    modules = {name: path for folder in OURS for name, path in _modules(folder).items()}
    actual = {
        (module.removeprefix("symphony_fl."), other.removeprefix("symphony_fl."))
        for module, imported in _module_imports(modules).items()
        if not _is_within(module, (*PERIPHERY, "benchmarks", "toy"))
        for other in imported
        if _is_within(other, PERIPHERY)
    }
    allowed = {(module, other) for module, others in CORE_TO_PERIPHERY.items() for other in others}
    assert not actual - allowed, "new imports of routing, requests, gateways or feedback"
    assert not allowed - actual, "remove these from CORE_TO_PERIPHERY"


def test_only_benchmarks_import_the_toy():
    modules = {name: path for folder in OURS for name, path in _modules(folder).items()}
    for module, imported in _module_imports(modules).items():
        if _room(module)[1] not in ("toy", "benchmarks") and module != "symphony_fl.cli.bench":
            assert not [name for name in imported if _room(name)[1] == "toy"], module


def test_no_general_module_imports_a_kind_of_source():
    """The registry names them as text."""
    modules = {name: path for folder in OURS for name, path in _modules(folder).items()}
    for module, imported in _module_imports(modules).items():
        if _room(module)[1] != "sources":
            kinds = {name for name in imported if _room(name)[1] == "sources"} - {
                "symphony_fl.sources.benchmarks"
            }
            assert not kinds, module
            assert ".is_database" not in modules[module].read_text(encoding="utf-8"), module


def test_general_code_does_not_name_the_toy_model():
    """It is only the default model, and the workload of benchmarks and of `symphony experiment`."""
    users = {
        module.removeprefix("symphony_fl.")
        for folder in OURS
        for module, path in _modules(folder).items()
        if _room(module)[1] not in ("toy", "benchmarks") and '"tiny"' in path.read_text(encoding="utf-8")
    }
    assert users == {"config.learning", "experiment.paradigms", "cli.experiment", "cli.runs"}


def test_only_stored_names_an_earlier_release():
    mention = re.compile(
        r"(?i)\b(releases? 0\.\d|(earlier|older|old|previous) release|(against|of|in) 0\.\d\.\d)"
    )
    assert mention.search("A run of release 0.4") and mention.search("programs written against 0.2.0")
    files = [
        path for folder in OURS for path in _files(folder) if "stored" not in path.relative_to(ROOT).parts
    ]
    assert [path for path in files if mention.search(path.read_text(encoding="utf-8"))] == []


def test_the_library_does_not_import_the_app() -> None:
    _forbid("symphony_fl", "strategies", "clients", "ray")


def test_strategies_take_only_protocol_and_patches_from_the_clients() -> None:
    for path in _files("strategies"):
        for name in _imports(path):
            if _room(name)[0] == "clients":
                assert _room(name)[1] in ("protocol", "flower_patches"), f"{path}: imports {name}"


def test_clients_do_not_import_strategies() -> None:
    _forbid("clients", "strategies")


def test_the_exchange_is_numpy_only() -> None:
    _forbid("symphony_fl/exchange", "torch", "transformers", "mlflow", "omegaconf")


def test_the_society_is_free_of_models_and_servers() -> None:
    _forbid("symphony_fl/society", "torch", "transformers", "fastapi", "starlette", "uvicorn", "httpx")


def test_learning_takes_only_the_flat_vector_from_the_exchange() -> None:
    for path in _files("symphony_fl/learning"):
        for name in _imports(path):
            if name.startswith("symphony_fl.exchange"):
                assert name == "symphony_fl.exchange.flat", f"{path}: imports {name}"


@pytest.mark.parametrize("folder", OURS)
def test_every_room_is_introduced_by_its_docstring(folder: str) -> None:
    """It names each of its files, and no file that is not there."""
    for path in _files(folder):
        if path.name != "__init__.py":
            continue
        text = ast.get_docstring(ast.parse(path.read_text(encoding="utf-8"))) or ""
        named = set(re.findall(r"(?<![\w/])\w+\.py\b", text))
        there = {file.name for file in path.parent.glob("*.py")} - {"__init__.py"}
        assert named == there, f"{path}: {sorted(named ^ there)}"


@pytest.mark.parametrize(
    ("package", "owners"),
    [
        ("omegaconf", {"recipe.py"}),
        ("mlflow", {"mlflow_store.py", "mlflow_runs.py", "mlflow_model.py", "mlflow_traces.py", "pyfunc.py"}),
        ("wandb", {"wandb_store.py"}),
        ("iroh", {"endpoint.py"}),
    ],
)
def test_sole_users(package: str, owners: set[str]) -> None:
    users = {
        path.name
        for folder in OURS
        for path in _files(folder)
        if any(name.split(".")[0] == package for name in _imports(path))
    }
    assert users == owners


def test_only_the_faces_import_flower() -> None:
    users = {
        path.relative_to(ROOT).parts[0]
        for folder in OURS
        for path in _files(folder)
        if path.parent != ROOT / "symphony_fl/flower"
        if "flwr" in path.read_text() and any(name.split(".")[0] == "flwr" for name in _imports(path))
    }
    assert users == {"strategies", "clients"}


def test_private_flower_modules_are_imported_in_one_package():
    public = {"flwr.app", "flwr.clientapp", "flwr.common", "flwr.serverapp", "flwr.serverapp.strategy"}
    for path in (
        path
        for folder in OURS
        for path in _files(folder)
        if path.parent.name not in ("flower_patches", "flower")
    ):
        assert {name for name in _imports(path) if name.split(".")[0] == "flwr"} <= public, path


def test_the_drop_in_uses_only_public_flower_modules() -> None:
    used = {
        name for path in _files("symphony_fl/flower") for name in _imports(path) if name.startswith("flwr")
    }
    optional = {"flwr.supercore.task_identity"}  # for `Peer`, on the releases that have it
    assert used - optional == {"flwr.app", "flwr.serverapp", "flwr.serverapp.strategy"}


def test_importing_the_server_loads_no_torch() -> None:
    names = "strategies.gossip, strategies.server_app, symphony_fl.flower"
    code = f"import sys, {names}; print(sorted({{'torch', 'transformers'}} & set(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_importing_the_tools_loads_no_torch() -> None:
    heavy = {
        f"symphony_fl.tools.{name}"
        for name in (
            "formats",
            "conversation",
            "turn_writer",
            "speculation",
            "guesses",
            "call_author",
            "tool_choice",
        )
    }
    names = ", ".join(_modules("symphony_fl/tools").keys() - heavy)
    code = f"import sys, {names}; print('torch' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "False"


def test_importing_the_skills_loads_nothing_heavy() -> None:
    code = "import sys, symphony_fl.learning.skills; print(sorted({'torch', 'datasets', 'sqlglot'} & set(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_the_mlflow_folder_is_no_package() -> None:
    """An `mlflow/__init__.py` beside the code would shadow the library."""
    assert not list((ROOT / "mlflow").rglob("*.py"))
    done = subprocess.run(
        [sys.executable, "-c", "import importlib.util; print(importlib.util.find_spec('mlflow').origin)"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    assert "site-packages" in done.stdout


def test_tests_are_no_packages() -> None:
    """A `tests/strategies/__init__.py` would shadow `strategies`."""
    assert not list((ROOT / "tests").rglob("__init__.py"))


def test_no_pickle() -> None:
    for folder in OURS:
        _forbid(folder, "pickle", "cloudpickle", "dill", "joblib", "marshal", "shelve")
