"""The installation's location and extras, and the environment of its child processes."""

from __future__ import annotations

import json
import os
import re
import shlex
import site
import sys
from collections.abc import MutableMapping, Sequence
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

APP_FOLDER = Path(__file__).resolve().parent.parent
"""The directory with this project's packages: a checkout, site-packages or an unpacked Flower bundle."""
APP_PACKAGES = ("strategies", "clients")
PYTHON = (sys.executable, "-P")
"""The interpreter for child processes. `-P` keeps the working directory off the import path."""
PINNED_FLOWER = "1.42."
"""The prefix of the Flower versions that the guarded SuperLink and devices need."""
LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")
GATEWAY_MODULES = ("fastapi", "joserfc", "prometheus_client", "a2a", "django_htmx", "python_multipart")
PASSWORD_PARAMETER = re.compile(r"(?<=[?&])((?:ssl)?password)=([^&\n]*)", re.IGNORECASE)
# People paste passwords unescaped, so one ends at the last @. A port that a query follows is not a password.
DATABASE_PASSWORD = re.compile(
    r"((?:postgres|sql|mariadb)(?:\+\w+)?://?[^\s/:\[]*):(?!\d+/[\w.-]*[?:\s])(.*)@", re.I
)


class MissingExtraError(ImportError):
    """An optional dependency is not installed. The message names the install command."""


def require_gateway_extra() -> None:
    """Raise MissingExtraError unless the gateway's dependencies are installed."""
    require_extra("gateway", GATEWAY_MODULES, "this command")


def require_extra(extra: str, modules: Sequence[str], feature: str) -> None:
    """Raise MissingExtraError unless all `modules` are installed. It names `feature` and how to install `extra`."""
    if missing := [name for name in modules if find_spec(name) is None]:
        raise MissingExtraError(
            f"{feature} needs the {extra} extra (missing: {', '.join(missing)}); "
            f"run: {format_install_command(extra)}"
        )


class InstallSource(NamedTuple):
    """The path, wheel or git URL that this package was installed from (PEP 610), and the program that did it."""

    url: str
    is_editable: bool
    installer: str


def read_install_source() -> InstallSource | None:
    """Return the source of this installation, or None if it recorded none."""
    from importlib.metadata import distributions

    for installed in distributions(name="symphony-fl"):
        if record := installed.read_text("direct_url.json"):
            source = json.loads(record)
            url = source["url"]
            if vcs := source.get("vcs_info"):
                url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
            is_editable = bool(source.get("dir_info", {}).get("editable"))
            return InstallSource(url, is_editable, (installed.read_text("INSTALLER") or "").strip())
    return None


def format_install_command(extra: str) -> str:
    """Return the command that adds an extra from the path, wheel or git URL that this package was installed from."""
    if source := read_install_source():
        command = "uv pip install" if source.installer == "uv" else "pip install"
        if source.is_editable:
            return f"{command} -e " + shlex.quote(f"{unquote(urlsplit(source.url).path)}[{extra}]")
        return f"{command} " + shlex.quote(f"symphony-fl[{extra}] @ {source.url}")
    return f"pip install 'PATH_TO_CLONE_OR_WHEEL[{extra}]'"


def build_child_environment() -> dict[str, str]:
    """Return a copy of `os.environ` for child processes, with this installation on PATH and the import path.

    Loopback hosts bypass any proxy, and MLflow's telemetry is off by default.
    """
    variables = dict(os.environ)
    bypass_proxy_for_loopback(variables)
    variables.setdefault("MLFLOW_DISABLE_TELEMETRY", "true")
    # Flower finds its own programs on PATH.
    variables["PATH"] = str(Path(sys.executable).parent) + os.pathsep + variables.get("PATH", "")
    # Children run in other working directories.
    paths = [os.path.abspath(path) for path in variables.get("PYTHONPATH", "").split(os.pathsep) if path]
    # Put site-packages first only if necessary: there, its backports would hide the standard library.
    in_site_packages = APP_FOLDER in {Path(path).resolve() for path in site.getsitepackages()}
    if not in_site_packages or any(PathFinder.find_spec(name, paths) for name in APP_PACKAGES):
        paths.insert(0, str(APP_FOLDER))
    variables["PYTHONPATH"] = os.pathsep.join(paths)
    return variables


def bypass_proxy_for_loopback(variables: MutableMapping[str, str]) -> None:
    """Add the loopback hosts to `no_proxy` and `NO_PROXY` if a proxy is set. Other hosts still use the proxy."""
    if not any(name.lower() in ("http_proxy", "https_proxy", "all_proxy") for name in variables):
        return
    listed = variables.get("no_proxy") or variables.get("NO_PROXY", "")
    hosts = listed.replace(",", " ").split()
    if hosts != ["*"]:  # the wildcard is valid only on its own
        hosts += [host for host in LOOPBACK_HOSTS if host not in hosts]
    variables["no_proxy"] = variables["NO_PROXY"] = ",".join(hosts)


def hide_password(text: str) -> str:
    """Mask the password of every URI in `text`."""
    text = DATABASE_PASSWORD.sub(r"\1:***@", PASSWORD_PARAMETER.sub(r"\1=***", text))
    return re.sub(r"(://[^\s/:@]*):[^\s/]*@", r"\1:***@", text)


def merge_package_path(init_file: str) -> list[str]:
    """Return a `__path__` that includes the user's directories of the same name, in the order of `sys.path`.

    Python prefers an installed package to a directory without `__init__.py`, even one next to the script. Without
    this, installing the project would break a user's `import strategies.mine`.
    """
    package = Path(init_file).parent
    candidates = (Path(entry, package.name).absolute() for entry in sys.path)
    portions = [
        path
        for path in candidates
        if path == package or (os.path.isdir(path) and not os.path.exists(path / "__init__.py"))
    ]
    return [str(path) for path in dict.fromkeys([*portions, package])]
