"""How `symphony` ends on wrong input and when it is killed: status, time, message, and what is left behind.

    python scripts/how_commands_end.py [refusals|kills] [--only TEXT] [--write FILE]

Each command runs with a Symphony folder and a folder for temporary files of its own. Left behind are processes that
live `PATIENCE` seconds after its end, orphans too; files among the temporary ones; locks that are still held; and runs
that MLflow has for running when its store is next used.
`--write` puts the tables between a page's marks. Linux only; half an hour for all.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil
from filelock import FileLock, Timeout

MARK = "SYMPHONY_ENDING"  # environment variable by which a command's descendants are known
PATIENCE = 20.0  # seconds that what a command has started may take to end after it
STARTING = 400.0  # seconds until a command is where it is to be killed
BEGIN, END = "<!-- endings -->", "<!-- /endings -->"
QUICK = "experiment paper --quick --in-process --seeds 0 --paradigms isolated"
RUN = "smoke rounds=50 tasks.evaluate_every=50 tracking.plots=false"


@dataclass(frozen=True)
class Wrong:
    """Wrong input. `{port}` in `words` is a port that is in use, `{home}` the Symphony folder."""

    words: str
    says: str


@dataclass(frozen=True)
class Kill:
    """A command, by which signal it ends, and after which words of its own; `after` is empty for its first second.

    Attributes
    ----------
    group : as Ctrl-C in a terminal does it, to all processes of the group; else to the command alone
    """

    words: str
    sign: signal.Signals
    after: str
    where: str
    group: bool = False


@dataclass(frozen=True)
class Ending:
    """How a command ended. `seconds` after the signal, of a refusal CPU-seconds of the command and its children."""

    status: int
    seconds: float
    message: str
    left: tuple[str, ...]


WRONG = (
    Wrong("run defualt", "did you mean 'default'"),
    Wrong("run default exchange.rule.gamma=1", "gamma"),
    Wrong("run smoke rounds=many", "rounds"),
    Wrong("run smoke --network /nope", "is not a network directory"),
    Wrong("run smoke --run-dir /proc/foo", "cannot be created"),
    Wrong("run smoke --json /proc/foo/x", "cannot be written"),
    Wrong("resume /nope", "is not a run directory"),
    Wrong("frontier defualt", "did you mean 'default'"),
    Wrong("experiment paper --seeds 0 0", "must not contain duplicates"),
    Wrong("key /proc/key", "cannot be created"),
    Wrong("up --superlink localhost --number 0", "the port is missing"),
    Wrong("up --superlink localhost:9092 --number -1", "--number"),
    Wrong("up --superlink localhost:9092 --number 0 --root-certificates /nope", "--root-certificates /nope"),
    Wrong("network {home}/network --port {port}", "in use"),
    Wrong("dashboard --port {port}", "in use"),
    Wrong("dashboard --out x.pdf", "must end in"),
    Wrong("gateway --run /nope", "is not a run directory"),
    Wrong("export --to /proc/foo --run /nope", "cannot be created"),
    Wrong("export --to {home}/out --run /nope", "is not a run directory"),
)

INT, TERM, KILL = signal.SIGINT, signal.SIGTERM, signal.SIGKILL
KILLS = (
    Kill(f"run {RUN}", INT, "starting the ServerApp", "before round 1", group=True),
    Kill(f"run {RUN}", KILL, "starting the ServerApp", "before round 1"),
    Kill(f"run {RUN}", TERM, "round 1/50", "in a round"),
    Kill(f"run {RUN}", KILL, "round 1/50", "in a round"),
    Kill("run smoke", KILL, "writing results", "at the end"),
    Kill(f"run {RUN} --in-process", INT, "round 1/50", "in a round", group=True),
    Kill(f"run {RUN} --in-process", TERM, "round 1/50", "in a round"),
    Kill(f"run {RUN} --in-process", KILL, "round 1/50", "in a round"),
    Kill("frontier 'smoke rounds=50' --seeds 0 --in-process", INT, "round 1/50", "in a run", group=True),
    Kill(QUICK, INT, "round 1/4", "in a run", group=True),
    Kill("dashboard --port {free}", TERM, "http://", "while it serves"),
    Kill("dashboard --port {free}", KILL, "http://", "while it serves"),
    Kill("gateway --run {run} --port {free}", INT, "sign in", "while it serves", group=True),
    Kill("gateway --run {run} --port {free}", KILL, "sign in", "while it serves"),
    Kill("network {home}/network --port {free}", TERM, "devices join", "while it serves"),
    Kill("network {home}/network --port {free}", KILL, "devices join", "while it serves"),
    Kill("up --superlink localhost:{free} --number 0 --insecure", TERM, "agent 0", "while it waits"),
    Kill("up --superlink localhost:{free} --number 0 --insecure", KILL, "agent 0", "while it waits"),
)


class Command:
    """A `symphony` command under observation, in `folder`."""

    def __init__(self, words: Sequence[str], folder: Path) -> None:
        self.home, self.temporary, self.output = folder / "home", folder / "t", folder / "output.txt"
        for made in (self.home, self.temporary):
            made.mkdir(exist_ok=True, mode=0o700)
        self.mark = str(folder)
        self.family: set[psutil.Process] = set()
        changed = {MARK: str(folder), "SYMPHONY_HOME": str(self.home), "TMPDIR": str(self.temporary)}
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "symphony_fl.cli", *words],
                env=os.environ | changed,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=folder,
                start_new_session=True,
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # also below nohup
            )

    def wait_for(self, words: str) -> None:
        """Until it has said them. Raises RuntimeError if it ends or takes too long."""
        deadline = time.monotonic() + STARTING
        while words not in self.said():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"never said {words!r}: {self.said()[-2000:]}")
            time.sleep(0.05)

    def end_by(self, sign: signal.Signals, group: bool) -> float:
        """Send the signal; seconds until the command has ended."""
        self.family |= set(psutil.Process(self.process.pid).children(recursive=True))
        began = time.monotonic()
        (os.killpg if group else os.kill)(self.process.pid, sign)
        self.process.wait(60)
        return time.monotonic() - began

    def said(self) -> str:
        return self.output.read_text(errors="replace")

    def left(self) -> tuple[str, ...]:
        """Wait for the command to clean up, then list its leftover processes, files, locks and runs."""
        deadline = time.monotonic() + PATIENCE
        while (found := (*self._processes(), *self._files())) and time.monotonic() < deadline:
            time.sleep(0.5)
        return (*found, *self._locks(), *self._running())

    def end_all(self) -> None:
        """End what it left, so that the next is not slower."""
        for process in self._living():
            process.kill()

    def _living(self) -> Iterator[psutil.Process]:
        for process in {*psutil.process_iter(), *self.family}:
            try:  # some, such as Ray's, write over their environment
                ours = process in self.family or process.environ().get(MARK) == self.mark
                if ours and process.is_running() and process.status() != psutil.STATUS_ZOMBIE:
                    yield process
            except psutil.NoSuchProcess, psutil.AccessDenied:
                continue

    def _processes(self) -> list[str]:
        return sorted(f"process {process.name()}" for process in self._living())

    def _files(self) -> list[str]:
        return sorted(f"temporary {path.name}" for path in self.temporary.iterdir())

    def _locks(self) -> Iterator[str]:
        for path in sorted(self.home.rglob("*.lock")):
            try:
                with FileLock(path, timeout=0):
                    pass
            except Timeout:
                yield f"lock {path.name}"

    def _running(self) -> Iterator[str]:
        """Yield the runs that MLflow still lists as running after a replay, which closes killed runs."""
        store = self.home / "mlflow.db"
        if not store.exists():
            return
        command = [sys.executable, "-m", "symphony_fl.cli", "replay", "all"]
        surroundings = os.environ | {"SYMPHONY_HOME": str(self.home)}
        subprocess.run(command, env=surroundings, check=True, capture_output=True)
        with closing(sqlite3.connect(store)) as connection:
            for (name,) in connection.execute("SELECT name FROM runs WHERE status = 'RUNNING'"):
                yield f"{name} runs in MLflow"


def refusal(wrong: Wrong) -> Ending:
    """How wrong input ends. What a refusal leaves in the Symphony folder counts, too."""
    with _folder() as folder, socket.create_server(("127.0.0.1", 0)) as taken:
        words = wrong.words.format(port=taken.getsockname()[1], home=folder / "home")
        command = Command(words.split(), folder)
        used = _cpu_seconds(command.process)
        files = tuple(path.name for path in command.home.iterdir())
        said = command.said().strip().replace(str(folder / "home"), "~/.symphony-fl").splitlines()
        return Ending(command.process.returncode, used, said[-1] if said else "", (*command.left(), *files))


def killed(kill: Kill, run: Path | None = None) -> Ending:
    """How a command ends by a signal. `run` is a finished run, for those that need one."""
    with _folder() as folder:
        words = kill.words.replace("'", "").format(free=_free_port(), home=folder / "home", run=run)
        parts = words.split()
        if "'" in kill.words:  # one point of `frontier`
            parts = [parts[0], " ".join(parts[1:3]), *parts[3:]]
        command = Command(parts, folder)
        try:
            command.wait_for(kill.after)
            time.sleep(1.0)  # its children are in the middle of something
            seconds = command.end_by(kill.sign, kill.group)
            last = command.said().strip().splitlines()[-1] if kill.sign != KILL else ""
            return Ending(command.process.returncode, seconds, last.strip(), command.left())
        finally:
            command.end_all()


def finished_run(folder: Path) -> Path:
    """Complete a small run in `folder`."""
    command = [
        sys.executable,
        "-m",
        "symphony_fl.cli",
        "run",
        "smoke",
        "--in-process",
        "tracking.plots=false",
    ]
    environment = os.environ | {"SYMPHONY_HOME": str(folder / "home")}
    subprocess.run(
        [*command, "--run-dir", str(folder / "run")], env=environment, check=True, capture_output=True
    )
    return folder / "run"


@contextmanager
def _folder() -> Iterator[Path]:
    """Of a short name: sockets of Ray lie below."""
    folder = Path(tempfile.mkdtemp(prefix="e", dir="/tmp"))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _cpu_seconds(process: subprocess.Popen[bytes]) -> float:
    """Of the process and of children that it waited for, once it has ended."""
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return used.ru_utime + used.ru_stime


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def _refusals(only: str) -> Iterator[str]:
    yield "| wrong input | status | CPU-s | message | left |\n|---|---|---|---|---|"
    for wrong in WRONG:
        if only in wrong.words:
            end = refusal(wrong)
            words = wrong.words.format(port="PORT", home="~/.symphony-fl")
            yield f"| `{words}` | {end.status} | {end.seconds:.1f} | {_cell(end.message)} | {_left(end)} |"


def _kills(only: str) -> Iterator[str]:
    yield "| command | signal | when | status | s | left |\n|---|---|---|---|---|---|"
    with _folder() as folder:
        chosen = [kill for kill in KILLS if only in f"{kill.words} {kill.sign.name} {kill.where}"]
        run = finished_run(folder) if any("{run}" in kill.words for kill in chosen) else None
        for kill in chosen:
            end = killed(kill, run)
            words = kill.words.split()
            shown = " ".join(words[:1] + ["--in-process"] * ("--in-process" in words))
            signs = "Ctrl-C" if kill.group else kill.sign.name
            yield f"| `{shown}` | {signs} | {kill.where} | {end.status} | {end.seconds:.1f} | {_left(end)} |"


def _left(end: Ending) -> str:
    return _cell(", ".join(end.left) or "nothing")


def _cell(text: str) -> str:
    return text.removeprefix("symphony: ").replace("|", "\\|")[:160]


PARTS = {"refusals": _refusals, "kills": _kills}


def main() -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("part", nargs="?", choices=PARTS, help="default: both")
    parser.add_argument("--only", default="", metavar="TEXT", help="commands with this in them")
    parser.add_argument("--write", type=Path, metavar="FILE", help=f"between its {BEGIN} and {END}")
    options = parser.parse_args()
    lines = []
    for name in [options.part] if options.part else PARTS:
        for line in PARTS[name](options.only):
            print(line, flush=True)
            lines.append(line)
        lines.append("")
    if options.write:
        before, _, rest = options.write.read_text(encoding="utf-8").partition(BEGIN)
        after = rest.partition(END)[2]
        options.write.write_text(f"{before}{BEGIN}\n" + "\n".join(lines) + f"{END}{after}", encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
