"""A program that `tests/support/cost/warm_start.py` forks is an ordinary child, apart from its loaded modules."""

import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
import warm_start
from namespaces import identify_namespace, loopback_only

pytestmark = pytest.mark.skipif(not warm_start.IS_ENABLED, reason="warm starts are off")

REPORT = """
import json, os, sys, tempfile, psutil
print(json.dumps({
    "is_warm": "torch" in sys.modules,
    "arguments": sys.argv,
    "command": [word for word in psutil.Process().cmdline() if word],
    "first_path": sys.path[0],
    "directory": os.getcwd(),
    "temporary": tempfile.gettempdir(),
    "parent": os.getppid(),
    "leads_session": os.getsid(0) == os.getpid(),
    "umask": os.umask(0),
    "descriptors": sorted(os.listdir("/proc/self/fd")),
    "namespace": os.readlink("/proc/self/ns/net"),
    "input": sys.stdin.read(),
}))
sys.exit(3)
"""
WAIT = "import os, signal, sys; print(os.getppid(), 'torch' in sys.modules, flush=True); signal.pause()"
LAUNCH = """
import signal, subprocess, sys
from symphony_fl.launch.processes import bind_to_parent
subprocess.run(**bind_to_parent(sys.argv[1:], signal.SIGKILL))
"""
ENVIRONMENT = warm_start.INITIAL_ENVIRONMENT


def write_program(folder, code, name="in_this_process.py"):
    """Return the command of a script that has the name of one of the `PROGRAMS`."""
    (folder / name).write_text(code)
    return [sys.executable, str(folder / name)]


def read_report(command, variables=(), **options):
    environment = ENVIRONMENT | dict(variables)
    done = subprocess.run(command, env=environment, input="text", capture_output=True, text=True, **options)
    assert done.returncode == 3, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize("new_session", [False, True])
def test_a_fork_inherits_what_a_new_process_does(tmp_path, new_session):
    command = [*write_program(tmp_path, REPORT), "two words"]
    variables = {"TMPDIR": str(tmp_path)}
    with open(os.devnull) as file:
        options = {"cwd": tmp_path, "pass_fds": [file.fileno()], "start_new_session": new_session}
        cold = read_report(command, variables, **options)
        with warm_start.warm_starts():
            warm = read_report(command, variables, **options)
    assert warm.pop("is_warm")
    assert not cold.pop("is_warm")
    assert warm == cold


@pytest.mark.warm
def test_a_fork_is_in_the_namespace_of_the_thread_that_starts_it(tmp_path):
    command = write_program(tmp_path, REPORT)

    def start_in(namespace):
        with namespace():
            return read_report(command), identify_namespace()

    start_in(loopback_only)  # creates the namespace before threads race to do so
    with ThreadPoolExecutor(4) as pool:
        for report, expected in pool.map(start_in, [nullcontext, loopback_only] * 2):
            assert report["is_warm"]
            assert report["namespace"] == expected


@pytest.mark.warm
def test_commands_that_a_fork_cannot_reproduce_start_cold(tmp_path):
    command = write_program(tmp_path, REPORT)
    assert not read_report(write_program(tmp_path, REPORT, "unknown.py"))["is_warm"]
    assert not read_report(command, {"HF_HOME": str(tmp_path)})["is_warm"]
    assert not read_report(command, umask=0o027)["is_warm"]
    (tmp_path / "sitecustomize.py").touch()
    assert not read_report(command, {"PYTHONPATH": str(tmp_path)})["is_warm"]


@pytest.mark.warm
def test_a_launcher_forks_its_own_child_which_dies_with_it(tmp_path):
    command = write_program(tmp_path, LAUNCH, "symphony") + write_program(tmp_path, WAIT)
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as launcher:
        line = launcher.stdout.readline()
        launcher.kill()
        launcher.communicate(timeout=300)  # the pipe closes when the child has ended
    assert line.split() == [str(launcher.pid), "True"]
    assert launcher.returncode == -signal.SIGKILL
