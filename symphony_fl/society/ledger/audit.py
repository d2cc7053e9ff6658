"""Whether copies of logs are what their authors signed, and if not, what is wrong with which record. Needs no network.

A copy is read from its beginning, and its Merkle tree is compared with every checkpoint. One checkpoint that the
author signed proves all records before it, so for an intact copy only the newest signature is verified. Where a copy
is damaged, the author's checkpoints around the damage say which records it concerns.

What was cut off a copy together with its checkpoints shows in another copy: of a witness, or of the author's
neighbours. So does a log of which its author showed two versions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.refusals import Refusal
from symphony_fl.society.ledger.checkpoints import Checkpoint
from symphony_fl.society.ledger.copies import Copy
from symphony_fl.society.ledger.history import Fork, History
from symphony_fl.society.ledger.merkle import Tree, consistency_proof, leaf_hash


@dataclass(frozen=True)
class Finding:
    """What is wrong with a copy.

    Attributes
    ----------
    problem : edited, removed, moved, truncated, unsigned, forged or forked.
    log : did:key that names the log, and so its author.
    text : one line that says what, and which records; the first record has number 1.
    """

    problem: str
    log: str
    text: str


@dataclass(frozen=True)
class Audit:
    """What is known of a copy.

    Attributes
    ----------
    signed : how many records, from the first on, the author signed as they stand.
    signers : did:keys that speak for the log in this copy.
    """

    copy: Copy
    signed: int
    signers: frozenset[str]
    findings: tuple[Finding, ...]


def audit(copy: Copy) -> Audit:
    """Compare a copy with what its author and its witnesses signed."""
    replay = _Replay(copy)
    signed = replay.newest_signed()
    findings = [*_damage(copy, replay, signed), *_cosignatures(copy, replay)]
    if copy.fork is not None:
        try:
            copy.fork.check(replay.signers)
            sizes = f"{copy.fork.earlier.size} and {copy.fork.later.size}"
            findings.append(
                Finding("forked", copy.log, f"its author signed two histories (checkpoints {sizes})")
            )
        except Refusal as error:
            findings.append(Finding("forged", copy.log, f"the fork proof is invalid: {error}"))
    return Audit(copy, signed, frozenset(replay.signers), tuple(findings))


def compare(audits: Sequence[Audit]) -> list[Finding]:
    """What copies of the same logs say about each other."""
    findings = []
    for log in dict.fromkeys(one.copy.log for one in audits):
        copies = sorted((one for one in audits if one.copy.log == log), key=lambda one: -one.signed)
        leaves = [leaf_hash(data) for data in copies[0].copy.records[: copies[0].signed]]
        for other in copies[1:]:
            fork = _fork(copies[0], other, leaves)
            if fork is not None:
                text = f"its author signed two histories: {copies[0].copy.source} and {other.copy.source}"
                findings.append(Finding("forked", log, text))
            elif other.copy.own and other.signed < len(leaves):
                text = f"{other.copy.source} ends at {other.signed}, its author signed {len(leaves)} records"
                findings.append(Finding("truncated", log, text))
    return findings


class _Replay:
    """A copy read from its beginning, up to a missing record."""

    def __init__(self, copy: Copy) -> None:
        self.records = copy.records if copy.missing is None else copy.records[: copy.missing]
        self.signers = {copy.log}
        self.matching: list[tuple[Checkpoint, str]] = []  # of these records, and who had to sign each
        self.others: list[Checkpoint] = []  # of other records than these, or of more
        self.roots: dict[int, bytes] = {}  # at the sizes that witnesses saw
        checkpoints = {one.size: one for one in copy.checkpoints}
        seen = {one.size for one in copy.cosignatures}
        history = History(copy.log)
        for data in self.records:
            history.append(data)
            self.signers.add(history.signer)
            checkpoint = checkpoints.pop(history.size, None)
            if checkpoint is not None:
                if checkpoint.root == history.tree.root:
                    self.matching.append((checkpoint, history.signer))
                else:
                    self.others.append(checkpoint)
            if history.size in seen:
                self.roots[history.size] = history.tree.root
        self.others += checkpoints.values()

    def is_true(self, checkpoint: Checkpoint) -> bool:
        """Whether the author signed it, as far as its keys are known here."""
        return any(checkpoint.is_signed_by(did) for did in self.signers)

    def newest_signed(self) -> int:
        """Records up to the newest checkpoint that is of these records and signed by the author."""
        for checkpoint, signer in reversed(self.matching):
            if checkpoint.is_signed_by(signer):
                return checkpoint.size
        return 0


def _damage(copy: Copy, replay: _Replay, signed: int) -> list[Finding]:
    count = len(replay.records)
    first = next((place for place, one in enumerate(replay.others) if replay.is_true(one)), None)
    findings = []
    if first != 0 and replay.others:
        text = f"checkpoint {replay.others[0].size} does not match the author's signature"
        findings.append(Finding("forged", copy.log, text))
    if copy.missing is not None:
        findings.append(Finding("removed", copy.log, f"record {copy.missing + 1} is missing"))
    elif first is not None:
        last = next(one.size for one in reversed(replay.others) if replay.is_true(one))
        if signed == count:
            text = f"records {count + 1} to {last} are missing at the end"
            findings.append(Finding("truncated", copy.log, text))
        else:
            findings.append(_explained(copy, signed, replay.others[first], removed=last > count))
    elif signed < count:
        which = f"records {signed + 1} to {count}" if signed + 1 < count else f"record {count}"
        findings.append(Finding("unsigned", copy.log, f"{which}: not signed by the author"))
    return findings


def _explained(copy: Copy, signed: int, wrong: Checkpoint, *, removed: bool) -> Finding:
    """What happened between the last checkpoint that fits and the first that does not."""
    which = (
        f"record {wrong.size}" if wrong.size == signed + 1 else f"one of records {signed + 1} to {wrong.size}"
    )
    if wrong.size == signed + 1:
        before = Tree()
        for data in copy.records[:signed]:
            before.append(leaf_hash(data))
        for place in range(signed, len(copy.records)):
            tree = Tree.restored(signed, before.nodes)
            tree.append(leaf_hash(copy.records[place]))
            if tree.root == wrong.root:
                return Finding("moved", copy.log, f"{which} was moved to position {place + 1}")
    if removed:
        return Finding("removed", copy.log, f"{which} was removed")
    return Finding("edited", copy.log, f"{which} does not match the author's signature")


def _cosignatures(copy: Copy, replay: _Replay) -> list[Finding]:
    findings = []
    for one in copy.cosignatures:
        if one.log != copy.log or not one.is_signed:
            text = f"the cosignature of {one.witness} is invalid"
            findings.append(Finding("forged", copy.log, text))
        elif one.size > len(replay.records):
            text = f"{one.witness} cosigned {one.size} records, but this copy has {len(replay.records)}"
            findings.append(Finding("truncated", copy.log, text))
        elif replay.roots.get(one.size) != one.root:
            text = f"{one.witness} cosigned different records up to {one.size}"
            findings.append(Finding("edited", copy.log, text))
    return findings


def _fork(longer: Audit, other: Audit, leaves: Sequence[bytes]) -> Fork | None:
    """The proof that the author signed both copies although one does not continue the other."""
    mine = {one.size: one for one in longer.copy.checkpoints}.get(longer.signed)
    theirs = {one.size: one for one in other.copy.checkpoints}.get(other.signed)
    if mine is None or theirs is None:
        return None
    fork = Fork(theirs, mine, tuple(consistency_proof(leaves, other.signed)))
    try:
        fork.check(longer.signers | other.signers)
    except Refusal:
        return None
    return fork
