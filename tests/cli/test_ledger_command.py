"""`symphony ledger` and `symphony grant`: their output and exit status."""

from __future__ import annotations

import json
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest

from symphony_fl.cli.main import main
from symphony_fl.identity.capabilities import Resources, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import Measurement, seal_endorsement
from symphony_fl.identity.key_file import open_key_file
from symphony_fl.identity.signatures import sender_hint
from symphony_fl.society.ledger.copies import LEDGER_FILE
from symphony_fl.society.ledger.gossip import LedgerGossip
from symphony_fl.society.ledger.records import CapabilityRecord, Contribution, EndorsementRecord, encode
from symphony_fl.society.ledger.store import Ledger

DIGEST = bytes(16)


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """An agent that has merged 10 updates of a neighbour, tried it at a skill, and holds a copy of its log."""
    folder = tmp_path / "home"
    folder.mkdir(mode=0o700)
    key, other = open_key_file(folder / "key").private_key, bytes([7]) * 32
    did = did_from_public_key(public_key_of(other))
    mine, theirs = Ledger(folder / LEDGER_FILE, key), Ledger(tmp_path / "theirs.sqlite", other)
    scores = {"biomedical_qa": 0.9375, "sort": 0.5}
    skills = [Measurement(skill, "heldout", score, 64, DIGEST) for skill, score in scores.items()]
    now = int(time.time())
    statement = seal_capabilities(other, 0, now, now + 3600, Resources("cpu", 4096, DIGEST, DIGEST), skills)
    theirs.append(
        [
            encode(Contribution(DIGEST, 1, 5000, DIGEST, (("sort", 0.5, 8),), ())),
            encode(CapabilityRecord(statement)),
        ]
    )
    merged = tuple((sender_hint(public_key_of(other)), round) for round in range(1, 11))
    tried = seal_endorsement(key, did, DIGEST, now, Measurement("sort", "requests", 0.5, 20, DIGEST))
    mine.append([encode(Contribution(DIGEST, 1, 0, DIGEST, (), merged)), encode(EndorsementRecord(tried))])
    LedgerGossip(mine, key, [did]).receive(did, LedgerGossip(theirs, other, []).message_for(mine.did, 0))
    mine.close()
    theirs.close()
    return folder


def test_show_lists_each_agents_contributions(
    home: Path, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["ledger", "show", str(home), "--json", str(tmp_path / "found.json")]) == 0
    shown = capsys.readouterr().out
    assert "biomedical_qa 0.94, sort 0.50" in shown and "2 logs, 4 records signed by their authors" in shown
    me, other = json.loads((tmp_path / "found.json").read_text())["agents"]
    assert (other["rounds"], other["sent"], other["merged"], me["merged"]) == (1, 5000, 10, 0)
    # Wilson: 10 of 10 is at least 0.7225, 10 of 20 at least 0.2993.
    assert other["standing"] == pytest.approx({"updates": 0.7225, "sort": 0.2993}, abs=1e-4)


def test_corruption_is_named_and_exits_with_status_1(home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["ledger", "verify", str(home)]) == 0
    with closing(sqlite3.connect(home / LEDGER_FILE)) as database:
        database.execute("UPDATE record SET data = x'00' WHERE place = 1")
        database.commit()
    assert main(["ledger", "verify", str(home)]) == 1
    lines = [line for line in capsys.readouterr().out.splitlines() if line.startswith("edited: did:key:")]
    assert len(lines) == 2 and all("does not match the author's signature" in line for line in lines)


def test_an_export_is_verified_anywhere(home: Path, tmp_path: Path) -> None:
    assert main(["ledger", "export", str(home), "--out", str(tmp_path / "file")]) == 0
    assert main(["ledger", "verify", str(tmp_path / "file"), str(home)]) == 0
    assert main(["ledger", "show", str(tmp_path / "file"), "--json", str(tmp_path / "found.json")]) == 0
    agents = json.loads((tmp_path / "found.json").read_text())["agents"]
    assert [one["standing"] for one in agents] == [{}, {}], "a file cannot name its own reader"


def test_roles_are_granted_and_withdrawn(home: Path, tmp_path: Path) -> None:
    did = did_from_public_key(public_key_of(bytes([7]) * 32))
    for options, roles in (([], ["reward"]), (["--withdraw"], [])):
        assert main(["grant", str(home), did, "reward", *options]) == 0
        assert main(["ledger", "show", str(home), "--json", str(tmp_path / "found.json")]) == 0
        assert json.loads((tmp_path / "found.json").read_text())["agents"][1]["roles"] == roles


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["ledger", "verify", "{home}/nothing"], "cannot read the ledger"),
        (["ledger", "verify", "{home}/key"], "is not a ledger"),
        (["ledger", "export", "{home}"], "--out"),
        (["ledger", "prune", "{home}"], "prune"),
        (["grant", "{home}", "did:web:example.com", "core"], "did:key"),
        (["grant", "{home}", "{did}", "king"], "role = 'king': must be one of core"),
        (["grant", "{home}/nothing", "{did}", "core"], "is not an agent state directory"),
    ],
)
def test_bad_input_is_status_2(
    home: Path, capsys: pytest.CaptureFixture[str], words: list[str], said: str
) -> None:
    did = did_from_public_key(public_key_of(bytes([7]) * 32))
    assert main([word.format(home=home, did=did) for word in words]) == 2
    error = capsys.readouterr().err
    assert said in error and error.startswith("symphony: ") and error.count("\n") == 1
