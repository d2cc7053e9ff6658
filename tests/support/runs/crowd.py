"""Many people ask a real gateway at the same time; it may be killed meanwhile.

Each requester has a key, a role and a token of its own. It asks once, comes back when told to (429), waits for the
answer and says what it was worth. With `kill` the gateway dies by SIGKILL in the middle and starts again.
"""

from __future__ import annotations

import asyncio
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import httpx
import psutil
from answering_run import answering_run

from symphony_fl.gateways.access import Access
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.serving.requester import requester_home
from symphony_fl.society.ledger.copies import LEDGER_FILE
from symphony_fl.society.ledger.records import RoleRecord, encode
from symphony_fl.society.ledger.store import Ledger
from symphony_fl.storage.folders import home_folder


class Gateway:
    """`symphony gateway` in a process of its own, on one port through all its lives."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.url, self.port = "", 0
        self.process: subprocess.Popen[str] | None = None

    def start(self) -> None:
        """Returns when it listens."""
        command = [sys.executable, "-m", "symphony_fl.cli.main", "gateway", "--run", str(self.folder)]
        with (self.folder / "gateway.log").open("a") as log:
            self.process = subprocess.Popen(
                [*command, "--port", str(self.port)], stdout=subprocess.PIPE, stderr=log, text=True
            )
        assert self.process.stdout is not None
        while not (found := re.match(r"gateway  (http://\S+:(\d+))", self.process.stdout.readline())):
            assert self.process.poll() is None, (self.folder / "gateway.log").read_text()
        self.url, self.port = found[1], int(found[2])

    def kill(self) -> None:
        """As kill -9 does."""
        assert self.process is not None
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()


def members(folder: Path, count: int) -> dict[str, str]:
    """did:key -> token of new requesters."""
    home = requester_home(folder)
    key = open_key_file(home / KEY_FILE)
    access = Access(key.private_key, lambda did: (), None)
    dids = [did_from_public_key(public_key_of(generate_private_key())) for _ in range(count)]
    with closing(Ledger(home / LEDGER_FILE, key.private_key, key.rotations)) as ledger:
        ledger.append([encode(RoleRecord(did, "requester", True)) for did in dids])
    return {did: access.issue(did, ["requester"]) for did in dids}


class Crowd:
    """Requesters, and what became of what they were promised.

    Attributes
    ----------
    statuses : how often each HTTP status came, or the name of what broke a connection.
    ended : how requests ended that got no answer, and what was said.
    taken, judged : did:key -> id of its request, worth of its answer, as the gateway confirmed them.
    seconds : until each request was taken, with all that had to be repeated.
    """

    def __init__(self, gateway: Gateway, tokens: dict[str, str]) -> None:
        self.gateway, self.tokens = gateway, tokens
        self.statuses: Counter[str] = Counter()
        self.taken: dict[str, str] = {}
        self.judged: dict[str, float] = {}
        self.ended: Counter[str] = Counter()
        self.seconds: list[float] = []

    async def run(self) -> None:
        """All of them at once, until each has its answer and has judged it."""
        limits = httpx.Limits(max_connections=None)
        async with httpx.AsyncClient(timeout=600, limits=limits) as http:
            await asyncio.gather(*(self._one(http, number, did) for number, did in enumerate(self.tokens)))

    async def _one(self, http: httpx.AsyncClient, number: int, did: str) -> None:
        began = time.perf_counter()
        word = "".join("abcdefghij"[int(digit)] for digit in str(100 + number))
        asked = {"text": f"reverse '{word}'", "seconds": 600, "consent": True}
        answer = await self._call(http, did, "POST", "/v1/requests", asked)
        self.seconds.append(time.perf_counter() - began)
        self.taken[did] = place = answer.json()["id"]
        state = "working"
        while state == "working":  # the events end with the answer, or with the gateway
            await self._call(http, did, "GET", f"/v1/requests/{place}/events")
            found = (await self._call(http, did, "GET", f"/v1/requests/{place}")).json()
            state = found["state"]
        if state != "completed":
            self.ended[f"{state}: {found.get('answer') or found.get('question') or ''}"] += 1
            return
        worth = {"answer": found["steps"][0]["elected"], "reward": number % 5 / 4}
        await self._call(http, did, "POST", f"/v1/requests/{place}/feedback", worth)
        self.judged[did] = worth["reward"]

    async def _call(
        self, http: httpx.AsyncClient, did: str, method: str, path: str, body: Any = None
    ) -> httpx.Response:
        """Until it is taken. What was kept before the gateway died is a conflict (409): that is an answer, too."""
        headers = {"Authorization": f"Bearer {self.tokens[did]}"}
        while True:
            try:
                answer = await http.request(method, self.gateway.url + path, json=body, headers=headers)
            except httpx.TransportError as error:
                self.statuses[type(error).__name__] += 1
                await asyncio.sleep(1)
                continue
            self.statuses[str(answer.status_code)] += 1
            if answer.is_success or answer.status_code == 409:
                return answer
            await asyncio.sleep(float(answer.headers.get("Retry-After", 1)))

    def forgotten(self) -> tuple[int, int]:
        """(requests, judgements) that were confirmed and are not on disk."""
        given = {}
        for agent in range(2):
            path = home_folder(self.gateway.folder, agent) / FILE
            if path.is_file():
                with closing(FeedbackStore(path)) as store:
                    given |= {
                        record.provenance.giver: record.content.reward
                        for record in store
                        if record.content.kind == "reward" and record.provenance.role == "requester"
                    }
        headers = {did: {"Authorization": f"Bearer {token}"} for did, token in self.tokens.items()}
        lost = 0
        with httpx.Client(base_url=self.gateway.url, timeout=120) as http:
            for did, place in self.taken.items():
                lost += http.get(f"/v1/requests/{place}", headers=headers[did]).status_code != 200
        return lost, sum(given.get(did) != worth for did, worth in self.judged.items())


async def _watched(crowd: Crowd, seconds: float, kill: bool) -> dict[str, Any]:
    """Runs the crowd, for so long at most; kills the gateway when a third is taken."""
    assert crowd.gateway.process is not None
    before = peak = psutil.Process(crowd.gateway.process.pid).memory_info().rss
    running = asyncio.create_task(crowd.run())
    until = time.monotonic() + seconds
    while not running.done() and time.monotonic() < until:
        await asyncio.sleep(0.2)
        peak = max(peak, psutil.Process(crowd.gateway.process.pid).memory_info().rss)
        if kill and len(crowd.taken) > len(crowd.tokens) / 3:
            kill = False
            crowd.gateway.kill()
            await asyncio.to_thread(crowd.gateway.start)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    return {"MiB before": before >> 20, "MiB at most": peak >> 20}


def measured(folder: Path, requesters: int, seconds: float, kill: bool) -> dict[str, Any]:
    """The figures of one crowd."""
    answering_run(folder, [{"reverse": 0.9}, {"reverse": 0.5}])
    tokens = members(folder, requesters)
    gateway = Gateway(folder)
    gateway.start()
    try:
        crowd = Crowd(gateway, tokens)
        began = time.perf_counter()
        memory = asyncio.run(_watched(crowd, seconds, kill))
        took = time.perf_counter() - began
        lost = crowd.forgotten()
    finally:
        gateway.kill()
    return {
        "requesters": requesters,
        "killed": kill,
        "taken": len(crowd.taken),
        "answered and judged": len(crowd.judged),
        "statuses": dict(crowd.statuses),
        "ended without an answer": dict(crowd.ended),
        "lost requests, judgements": lost,
        "seconds": took,
        "seconds until taken, median": median(crowd.seconds),
        "95 %": quantiles(crowd.seconds, n=20)[-1],
        **memory,
    }
