"""`symphony status`: a device's state from its agent process, and a run's from its directory. Needs no server."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import indent
from typing import Any

from symphony_fl.edge.device import health
from symphony_fl.edge.node_log import START, is_connected
from symphony_fl.edge.refused_runs import read_refused_runs
from symphony_fl.edge.supervisor import tail
from symphony_fl.launch.autonomous_state import STOP_FILE, read_autonomous_state
from symphony_fl.launch.progress import counted, format_age
from symphony_fl.launch.reachability import find_server_problem
from symphony_fl.learning.privacy.budget import read_budget
from symphony_fl.mesh.progress import RunSummary
from symphony_fl.storage.folders import list_run_folders
from symphony_fl.storage.private import EdgeError
from symphony_fl.storage.versions import check_file_version, read_result

BEST = 3  # skills shown per agent


@dataclass
class AgentStatus:
    """The server's record of one agent.

    Attributes
    ----------
    seen : Unix time of the last contact; 0 if there was none
    skills : accuracy at the last evaluation
    phase, backlog, dropped : of an autonomous agent, as of the last contact
    """

    agent: int
    did: str = ""
    version: str = ""
    round: int = 0
    seen: float = 0.0
    sent: float = 0.0
    received: float = 0.0
    refused: int = 0
    skills: dict[str, float] = field(default_factory=dict)
    phase: str = ""
    backlog: int = 0
    dropped: int = 0


def device_status(folder: Path) -> dict[str, Any]:
    """Return the agent process's health, the connection to the server and the counts of rejected runs.

    Raises
    ------
    EdgeError
        The agent process does not respond.
    """
    status = health(folder)
    if status is None:
        raise EdgeError(f"{folder}: the agent process is not responding; start it with: symphony up")
    rejections = read_refused_runs(folder)
    return (
        status
        | {"server": _describe_connection(folder)}
        | ({"privacy": spending} if (spending := read_budget(folder).describe()) else {})
        | ({"refused_runs": rejections} if rejections else {})
    )


def _describe_connection(device: Path) -> str:
    """Return "connected", "unreachable" or "not connected" from the SuperNode's log, which ends with any outage."""
    log = device / "logs" / "node.log"
    text = tail(log) if log.exists() else ""
    since_start = text.rpartition(START)[2]
    connected = is_connected(text)
    if connected is False or "Exit Code:" in since_start:
        return "unreachable"
    return "connected" if connected or "Receiving:" in since_start else "not connected"


def describe_server(folder: Path, now: float) -> str:
    """Return a phrase on a run's server at the Unix time `now`: running, unreachable, asked to stop or finished."""
    if (folder / "result.json").exists():
        return f"finished; the run {read_result(folder)['status']}"
    state = find_server_problem(folder, now) or "running"
    return f"stop requested; {state}" if (folder / STOP_FILE).exists() else state


def run_status(folder: Path) -> list[AgentStatus]:
    """Return the status of every agent of a running, stopped or finished run, in order of agent number.

    Raises
    ------
    EdgeError
        The folder contains no started run.
    """
    check_file_version(folder / "history.jsonl")
    try:
        lines = (folder / "history.jsonl").read_text().splitlines()
    except OSError as error:
        raise EdgeError(f"{folder}: no started run found ({error.strerror})") from None
    file = folder / "agents.json"
    roster = json.loads(file.read_text()) if file.exists() else {}
    agents = {
        int(agent_id): AgentStatus(int(agent_id), details["did"], details["version"])
        for agent_id, details in roster.items()
    }
    events: dict[tuple[str, int, int, int], dict[str, Any]] = {}
    for line in lines:
        try:
            event = json.loads(line)
        except json.JSONDecodeError:
            continue  # the last line, while it is being written
        # A resumed run repeats events; the last one counts.
        events[event["kind"], event["round"], event["agent"], event.get("own", 0)] = event
    for event in events.values():
        if event["kind"] == "server":  # stored under agent 0, but not a contact with it
            continue
        if event["agent"] not in agents:
            agents[event["agent"]] = AgentStatus(event["agent"])
        _apply_event(agents[event["agent"]], event)
    if state := read_autonomous_state(folder):
        for agent_id, agent_state in state.agents.items():
            agent = agents.setdefault(agent_id, AgentStatus(agent_id))
            agent.seen = agent_state.contact or agent.seen
            agent.round = agent_state.round
            agent.phase = agent_state.describe()
            agent.backlog = agent_state.backlog
            agent.dropped = agent_state.dropped
    return [agents[agent_id] for agent_id in sorted(agents)]


def newest_run(runs: Path) -> Path:
    """Return the folder of the most recently updated run.

    Raises
    ------
    EdgeError
        There are no runs.
    """
    folders = list_run_folders("history.jsonl", runs)
    if not folders:
        raise EdgeError(f"{runs}: contains no runs yet")
    return max(folders, key=lambda folder: (folder / "history.jsonl").stat().st_mtime)


def device_lines(word: dict[str, Any]) -> str:
    """Format the result of `device_status` as aligned name-value lines for a terminal."""
    rows = [
        (name.replace("_", " "), value)
        for name, value in word.items()
        if name not in ("autonomous", "control")
    ]
    if control := word.get("control"):
        rows += [(name.replace("_", " "), value) for name, value in control.items()]
    if progress := word.get("autonomous"):
        rows += _describe_autonomy(progress)
    return align_columns([(name, _format_value(value)) for name, value in rows])


def _describe_autonomy(progress: dict[str, Any]) -> list[tuple[str, str]]:
    """Return (label, text) rows on an autonomous agent's phase, shared state, unsent reports and peers."""
    ended = f" (ended by {progress['ended_by']})" if progress["ended_by"] else ""
    rows = [
        ("phase", progress["phase"] + ended),
        ("shared state", f"{progress['state'][:16]}, {counted(progress['missing'], 'update')} to fetch"),
        ("server contact", format_age(progress["server_seconds"])),
        ("backlog", f"{counted(progress['backlog'], 'report')} waiting, {progress['dropped']} dropped"),
    ]
    if (summary := RunSummary.model_validate(progress.get("summary", {}))).members:
        rows += [("rounds", summary.describe()), *(("warning", line) for line in summary.warnings)]
    if progress.get("rejected"):
        rows.append(("rejected", _format_value(progress["rejected"])))
    for peer_id, peer in progress["peers"].items():
        route = peer["route"] if peer["alive"] else "unreachable"
        if peer.get("revoked"):
            route = f"revoked from round {peer['revoked']}"
        rows.append(
            (f"peer {peer_id}", f"{route}, round {peer['round']}, seen {format_age(peer['contact_seconds'])}")
        )
    return rows


def run_table(agents: Sequence[AgentStatus], now: float) -> str:
    """Format a table with one line per agent, for a terminal."""
    autonomous = any(agent.phase for agent in agents)
    head = (
        "agent",
        "did",
        "version",
        "round",
        "last seen",
        *(("phase", "backlog", "dropped") if autonomous else ()),
        "kB sent",
        "kB received",
        "rejected",
        "best skills",
    )
    lines = [head]
    for one in agents:
        best = sorted(one.skills, key=lambda skill: -one.skills[skill])[:BEST]
        lines.append(
            (
                str(one.agent),
                f"...{one.did[-8:]}" if one.did else "-",
                one.version or "-",
                str(one.round),
                format_age(now - one.seen if one.seen else None),
                *((one.phase, str(one.backlog), str(one.dropped)) if autonomous else ()),
                f"{one.sent / 1000:.1f}",
                f"{one.received / 1000:.1f}",
                str(one.refused),
                ", ".join(f"{skill} {one.skills[skill]:.2f}" for skill in best) or "-",
            )
        )
    return align_columns(lines)


def align_columns(lines: Sequence[Sequence[str]]) -> str:
    """Format rows of cells as an indented table."""
    from tabulate import tabulate

    return indent(tabulate(lines, tablefmt="plain", disable_numparse=True), "  ")


def _apply_event(agent: AgentStatus, event: dict[str, Any]) -> None:
    """Add one event of `history.jsonl` to an agent's rejections, bytes, round, last contact and skill scores."""
    metrics: dict[str, float] = event["metrics"]
    agent.refused += sum(int(value) for name, value in metrics.items() if name.startswith("refused/"))
    if event["kind"] == "bytes":
        agent.sent += metrics.get("bytes/sent", 0.0)
        agent.received += metrics.get("bytes/received", 0.0)
        return
    agent.round = max(agent.round, event.get("own", 0) or event["round"])
    agent.seen = max(agent.seen, float(event.get("at", 0.0)))
    if event["kind"] == "evaluate":
        agent.skills = {
            name.removeprefix("accuracy/"): value
            for name, value in metrics.items()
            if name.startswith("accuracy/") and name not in ("accuracy/mean", "accuracy/own", "accuracy/min")
        }


def _format_value(value: Any) -> str:
    """Format a bool as "yes" or "no", a dict as "name count, ...", and a list with commas."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return ", ".join(f"{name} {count}" for name, count in value.items())
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)
