"""The mod answers the recorded messages of an earlier release's strategy, from that release's client state."""

import pytest
from drop_in_transcript import RULES, create_grid, decode
from flwr.app import Message

from symphony_fl.flower.protocol import Reply, decode_record


@pytest.mark.parametrize("release", ["b85a6fcd", "0.3", "0.4", "0.5"])
@pytest.mark.parametrize("rule", RULES)
def test_recorded_requests_get_the_recorded_replies(unpack, release, rule):
    grid, requests = create_grid(), sorted(unpack(release, f"drop_in/{rule}").glob("*.request"))
    assert len(requests) >= 6
    for file in requests:
        grid.contexts[1].state = decode(file.with_suffix(".state").read_bytes())
        kind = file.stem.partition("-")[2].replace("+", ".")
        (reply,) = grid.send_and_receive([Message(decode(file.read_bytes()), 1, kind)])
        recorded = decode(file.with_suffix(".reply").read_bytes())
        actual, expected = (decode_record(content, Reply) for content in (reply.content, recorded))
        assert (actual.status, actual.rejected, actual.model) == ("ok", 0, expected.model), file.name
        assert (actual.packet is None) == (expected.packet is None), file.name
        assert dict(reply.content.get("metrics", {})) == pytest.approx(dict(recorded.get("metrics", {})))
