"""An evaluation of a very large test file still reaches the server."""

from flwr.app import RecordDict

from clients.protocol.messages import MAX_DETAILS, pack_report, unpack_details
from clients.protocol.report import Report


def test_accuracy_survives_too_many_outcomes() -> None:
    report = Report({}, {"accuracy/mean": 1.0}, "aa", solved="1" * MAX_DETAILS)
    assert unpack_details(RecordDict(pack_report({}, report.details())))["metrics"] == report.metrics
