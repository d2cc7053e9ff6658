"""Offline verification of copies of logs against their authors' signatures, locating any corrupt record.

A copy is replayed, and its Merkle tree is compared with every checkpoint. A signed checkpoint proves all earlier
records, so an intact copy needs only its newest signature verified. In a corrupt copy, the surrounding checkpoints
identify the affected records.

A copy that was truncated together with its checkpoints is detected by comparison with a witness's or a neighbour's
copy. So is a log whose author published two versions.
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
    """A problem with a copy.

    Attributes
    ----------
    problem : edited, removed, moved, truncated, unsigned, forged or forked.
    log : did:key that names the log, and so its author.
    text : a one-line description that names the records; the first record has number 1.
    """

    problem: str
    log: str
    text: str


@dataclass(frozen=True)
class Audit:
    """The result of auditing a copy.

    Attributes
    ----------
    signed : the length of the longest prefix that the author signed.
    signers : did:keys that may sign the log in this copy.
    """

    copy: Copy
    signed: int
    signers: frozenset[str]
    findings: tuple[Finding, ...]


def audit(copy: Copy) -> Audit:
    """Verify a copy of a log against its author's and witnesses' signatures. Problems are returned as findings."""
    replay = _Replay(copy)
    signed = replay.newest_signed()
    findings = [*_find_corruption(copy, replay, signed), *_check_cosignatures(copy, replay)]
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
    """Compare audited copies of the same logs, to find forks and truncations."""
    findings = []
    for log in dict.fromkeys(one.copy.log for one in audits):
        copies = sorted((one for one in audits if one.copy.log == log), key=lambda one: -one.signed)
        leaves = [leaf_hash(data) for data in copies[0].copy.records[: copies[0].signed]]
        for other in copies[1:]:
            fork = _prove_fork(copies[0], other, leaves)
            if fork is not None:
                text = f"its author signed two histories: {copies[0].copy.source} and {other.copy.source}"
                findings.append(Finding("forked", log, text))
            elif other.copy.own and other.signed < len(leaves):
                text = f"{other.copy.source} ends at {other.signed}, its author signed {len(leaves)} records"
                findings.append(Finding("truncated", log, text))
    return findings


class _Replay:
    """The replay of a copy, up to its first missing record."""

    def __init__(self, copy: Copy) -> None:
        self.records = copy.records if copy.missing is None else copy.records[: copy.missing]
        self.signers = {copy.log}
        self.matching: list[tuple[Checkpoint, str]] = []  # checkpoints whose root matches, with their signers
        self.others: list[Checkpoint] = []  # mismatched, or beyond the last record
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
        """Return whether any of the author's known keys signed a checkpoint."""
        return any(checkpoint.is_signed_by(did) for did in self.signers)

    def newest_signed(self) -> int:
        """Return the record count of the newest checkpoint that matches the records and is validly signed, or 0."""
        for checkpoint, signer in reversed(self.matching):
            if checkpoint.is_signed_by(signer):
                return checkpoint.size
        return 0


def _find_corruption(copy: Copy, replay: _Replay, signed: int) -> list[Finding]:
    """Return findings for forged checkpoints, and for removed, truncated, moved, edited or unsigned records.

    `signed` is the length of the prefix that a valid checkpoint proves.
    """
    count = len(replay.records)
    first = next((index for index, one in enumerate(replay.others) if replay.is_true(one)), None)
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
            findings.append(_diagnose_mismatch(copy, signed, replay.others[first], removed=last > count))
    elif signed < count:
        which = f"records {signed + 1} to {count}" if signed + 1 < count else f"record {count}"
        findings.append(Finding("unsigned", copy.log, f"{which}: not signed by the author"))
    return findings


def _diagnose_mismatch(copy: Copy, signed: int, wrong: Checkpoint, *, removed: bool) -> Finding:
    """Classify the change between the `signed` intact records and the first mismatched checkpoint, `wrong`.

    It is "moved" if the expected record appears later, else "removed" if `removed` is set, else "edited".
    """
    which = (
        f"record {wrong.size}" if wrong.size == signed + 1 else f"one of records {signed + 1} to {wrong.size}"
    )
    if wrong.size == signed + 1:
        before = Tree()
        for data in copy.records[:signed]:
            before.append(leaf_hash(data))
        for index in range(signed, len(copy.records)):
            tree = Tree.restored(signed, before.nodes)
            tree.append(leaf_hash(copy.records[index]))
            if tree.root == wrong.root:
                return Finding("moved", copy.log, f"{which} was moved to position {index + 1}")
    if removed:
        return Finding("removed", copy.log, f"{which} was removed")
    return Finding("edited", copy.log, f"{which} does not match the author's signature")


def _check_cosignatures(copy: Copy, replay: _Replay) -> list[Finding]:
    """Return a finding for each witness signature that is invalid, covers missing records, or has another root."""
    findings = []
    for cosignature in copy.cosignatures:
        if cosignature.log != copy.log or not cosignature.is_signed:
            text = f"the cosignature of {cosignature.witness} is invalid"
            findings.append(Finding("forged", copy.log, text))
        elif cosignature.size > len(replay.records):
            text = f"{cosignature.witness} cosigned {cosignature.size} records, but this copy has {len(replay.records)}"
            findings.append(Finding("truncated", copy.log, text))
        elif replay.roots.get(cosignature.size) != cosignature.root:
            text = f"{cosignature.witness} cosigned different records up to {cosignature.size}"
            findings.append(Finding("edited", copy.log, text))
    return findings


def _prove_fork(longer: Audit, other: Audit, leaves: Sequence[bytes]) -> Fork | None:
    """Return a proof that the author signed two inconsistent copies, or None.

    `leaves` are the leaf hashes of the signed records of `longer`.
    """
    later = {one.size: one for one in longer.copy.checkpoints}.get(longer.signed)
    earlier = {one.size: one for one in other.copy.checkpoints}.get(other.signed)
    if later is None or earlier is None:
        return None
    fork = Fork(earlier, later, tuple(consistency_proof(leaves, other.signed)))
    try:
        fork.check(longer.signers | other.signers)
    except Refusal:
        return None
    return fork
