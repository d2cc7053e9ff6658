"""Per-agent summaries of audited ledgers: work, capabilities, roles, and standing with the reader.

Only records that their author signed are read, and none of an author that signed two histories. An agent is named by
the key that its log began with, whatever key it has now.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from symphony_fl.identity.capabilities import Capabilities, open_capabilities
from symphony_fl.identity.did_key import public_key_from_did
from symphony_fl.identity.endorsements import open_endorsement
from symphony_fl.identity.signatures import sender_hint
from symphony_fl.refusals import Refusal
from symphony_fl.society.ledger.audit import Audit
from symphony_fl.society.ledger.records import (
    CapabilityRecord,
    Contribution,
    EndorsementRecord,
    Record,
    RoleRecord,
    decode,
)
from symphony_fl.society.ledger.standing import Evidence, Outcomes, counted, standing

UPDATES = "updates"
"""The topic under which merged updates count: each is one success of its sender."""
OFFERS = "offers"
"""The topic of credits for answers, in the run's unit. Credits are not outcomes, so they give no standing."""


@dataclass(frozen=True)
class Profile:
    """One agent's summary.

    Attributes
    ----------
    log : did:key that names its log.
    records : the number of its signed records.
    rounds, sent : its self-reported rounds and bytes sent.
    merged : the number of its updates that others report having merged.
    capabilities : its newest statement that is still valid.
    roles : granted by the readers, or by agents with the role `core`.
    standing : by skill, and for `updates`.
    witnesses : agents that cosigned its log.
    gave : its credits for answers, in the run's unit (`offers`).
    """

    log: str
    records: int
    rounds: int
    sent: int
    merged: int
    capabilities: Capabilities | None
    roles: tuple[str, ...]
    standing: Mapping[str, float]
    witnesses: int
    gave: float


def profiles(
    audits: Sequence[Audit], readers: Collection[str], forked: Collection[str], now: float
) -> list[Profile]:
    """Build one profile per audited log, in order.

    Parameters
    ----------
    audits : the audit of one copy of each log.
    readers : did:keys of logs whose findings are trusted.
    forked : logs whose authors signed two histories.
    now : seconds since 1970.
    """
    names, records = _index_records(audits, forked)
    evidence = [
        item for log, log_records in records.items() for item in _extract_evidence(log, log_records, names)
    ]
    merged = Counter({one.copy.log: 0 for one in audits})
    for item in evidence:
        if item.topic == UPDATES:
            merged[item.subject] += int(item.outcomes.count)
    outcomes = counted(evidence, readers)
    roles = _resolve_roles(records, names, readers)
    agent_profiles = []
    for one in audits:
        log = one.copy.log
        contributions = [record for record in records[log] if isinstance(record, Contribution)]
        agent_profiles.append(
            Profile(
                log,
                one.signed,
                len({(record.run, record.round) for record in contributions}),
                sum(record.sent for record in contributions),
                merged[log],
                _find_capabilities(records[log], one.signers, now),
                tuple(sorted(roles[log])),
                {
                    topic: standing(topic_outcomes)
                    for (subject, topic), topic_outcomes in outcomes.items()
                    if subject == log and topic != OFFERS
                },
                len({seen.witness for seen in one.copy.cosignatures}),
                outcomes[log, OFFERS].successes if (log, OFFERS) in outcomes else 0.0,
            )
        )
    return agent_profiles


def evidence_of(audits: Sequence[Audit], forked: Collection[str] = ()) -> list[Evidence]:
    """Return the outcomes that each log's author recorded about agents: merged updates and endorsed measurements.

    Agents are named by their logs' did:keys where known. Unsigned records and the `forked` logs are skipped.
    """
    names, records = _index_records(audits, forked)
    return [
        item for log, log_records in records.items() for item in _extract_evidence(log, log_records, names)
    ]


def _index_records(
    audits: Sequence[Audit], forked: Collection[str]
) -> tuple[dict[str, str], dict[str, list[Record]]]:
    """Return (signing did:key -> log, log -> its decoded, signed records). A log in `forked` gets no records."""
    names = {did: one.copy.log for one in audits for did in one.signers}
    return names, {
        one.copy.log: [] if one.copy.log in forked else list(_decode_records(one)) for one in audits
    }


def _decode_records(one: Audit) -> Iterator[Record]:
    """Yield the signed records that this version can decode."""
    for data in one.copy.records[: one.signed]:
        try:
            yield decode(data)
        except Refusal:
            continue


def _extract_evidence(log: str, records: Sequence[Record], names: Mapping[str, str]) -> Iterator[Evidence]:
    """Yield one success per distinct update that a log's author merged, and the measurements that it endorsed.

    A measurement replaces an earlier one with the same subject, skill and digest. `names` maps signing keys to logs.
    """
    hints = {sender_hint(public_key_from_did(did)): name for did, name in names.items()}
    updates = {
        (record.run, hint, round)
        for record in records
        if isinstance(record, Contribution)
        for hint, round in record.merged
        if hint in hints
    }
    for subject, count in Counter(hints[hint] for _, hint, _ in updates).items():
        yield Evidence(log, subject, UPDATES, Outcomes(count, count))
    measurements = {}
    for record in records:
        if isinstance(record, EndorsementRecord):
            try:
                endorsement = open_endorsement(record.statement)
            except Refusal:
                continue
            if names.get(endorsement.endorser) == log:
                measurements[endorsement.subject, endorsement.measured.skill, endorsement.measured.digest] = (
                    endorsement.measured
                )
    for (subject, skill, _), measured in measurements.items():
        outcomes = Outcomes(measured.score * measured.count, measured.count)
        yield Evidence(log, names.get(subject, subject), skill, outcomes)


def _find_capabilities(
    records: Sequence[Record], signers: Collection[str], now: float
) -> Capabilities | None:
    """Return the log's last capability statement, or None if it is missing, invalid, expired or not by `signers`."""
    for record in reversed(records):
        if isinstance(record, CapabilityRecord):
            try:
                statement = open_capabilities(record.statement, now)
            except Refusal:
                return None
            return statement if statement.issuer in signers else None
    return None


def _resolve_roles(
    records: Mapping[str, Sequence[Record]], names: Mapping[str, str], readers: Collection[str]
) -> Mapping[str, set[str]]:
    """Return roles by log, as granted by the trusted logs `readers` and, transitively, by holders of `core`.

    Each grantor's latest record for a subject and role applies, so a revocation cancels only its own grant.
    """
    roles: dict[str, set[str]] = defaultdict(set)
    grantors = [log for log in records if log in readers]
    visited = set(readers)
    while grantors:
        grants: dict[tuple[str, str], bool] = {}
        for record in records.get(grantors.pop(), ()):
            if isinstance(record, RoleRecord):
                grants[names.get(record.subject, record.subject), record.role] = record.granted
        for (subject, role), granted in grants.items():
            if granted:
                roles[subject].add(role)
                if role == "core" and subject not in visited:
                    visited.add(subject)
                    grantors.append(subject)
    return roles
