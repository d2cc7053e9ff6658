"""Import isolation, proxies and extras."""

import json
import os
import subprocess
import sys

import pytest

from symphony_fl import environment
from symphony_fl.cli.main import main
from symphony_fl.environment import APP_FOLDER, PYTHON, build_child_environment, bypass_proxy_for_loopback


@pytest.fixture
def project(tmp_path):
    (tmp_path / "strategies").mkdir()
    (tmp_path / "strategies/fedavg.py").write_text("OWNER = 'user'")
    (tmp_path / "clients.py").write_text("OWNER = 'user'\ndef reward(completions):\n    return [7.0]")
    return tmp_path


def run_script(project, code):
    variables = os.environ | {"PYTHONPATH": str(APP_FOLDER)}
    return subprocess.check_output(
        [sys.executable, "-c", code], cwd=project, env=variables, text=True
    ).strip()


@pytest.mark.parametrize("regular_package", [False, True])
def test_a_script_imports_its_own_clients_and_strategies(project, regular_package):
    if regular_package:
        (project / "strategies/__init__.py").touch()
    code = "import symphony_fl, clients, strategies.fedavg; print(clients.OWNER, strategies.fedavg.OWNER)"
    assert run_script(project, code) == "user user"


@pytest.mark.parametrize("python_path", ["", "."])
@pytest.mark.parametrize("in_site_packages", [False, True])
def test_child_processes_import_this_installation(project, monkeypatch, python_path, in_site_packages):
    monkeypatch.chdir(project)
    monkeypatch.setenv("PYTHONPATH", python_path)
    if in_site_packages:
        monkeypatch.setattr("site.getsitepackages", lambda: [str(APP_FOLDER)])
    code = "import importlib.util as u; print(u.find_spec('clients').origin, u.find_spec('strategies.fedavg').origin)"
    output = subprocess.check_output([*PYTHON, "-c", code], env=build_child_environment(), text=True)
    assert "clients/__init__.py" in output and str(project) not in output


def test_a_reward_from_the_users_clients_module_is_copied(project):
    code = "import clients, symphony_fl.learning.skills.reward_source as s; print(s.build_source(clients.reward)[1])"
    assert "return [7.0]" in run_script(project, code)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, None),
        ({"http_proxy": "p"}, "127.0.0.1,localhost,::1"),
        ({"HTTPS_PROXY": "p", "NO_PROXY": ".example, localhost"}, ".example,localhost,127.0.0.1,::1"),
        ({"all_proxy": "p", "no_proxy": "*"}, "*"),
    ],
)
def test_loopback_is_added_to_no_proxy(variables, expected):
    bypass_proxy_for_loopback(variables)
    assert variables.get("no_proxy") == variables.get("NO_PROXY") == expected


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"url": "file:///a%20b", "dir_info": {"editable": True}}, "-e '/a b[gsm]'"),
        ({"url": "file:///s.whl", "archive_info": {}}, "'symphony-fl[gsm] @ file:///s.whl'"),
        (
            {"url": "file:///s", "vcs_info": {"vcs": "git", "commit_id": "ab"}},
            "'symphony-fl[gsm] @ git+file:///s@ab'",
        ),
    ],
)
def test_the_install_command_names_the_source(tmp_path, monkeypatch, source, expected):
    metadata = tmp_path / "symphony_fl-1.dist-info"
    metadata.mkdir()
    (metadata / "direct_url.json").write_text(json.dumps(source))
    monkeypatch.syspath_prepend(tmp_path)
    assert environment.format_install_command("gsm") == f"pip install {expected}"


@pytest.mark.parametrize("command", ["gateway", "demo", "token", "bench teaching"])
def test_a_missing_extra_is_reported(command, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "joserfc", None)
    assert main(command.split()) == 2
    error = capsys.readouterr().err
    assert "pip install" in error and "[gateway]" in error
