"""Whatever is sent to the gateway, it answers as its OpenAPI description says."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any

import pytest
from answering_run import answering_run
from hypothesis import HealthCheck, given, settings

from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.views import Asked

EXAMPLES = int(os.environ.get("SYMPHONY_API_EXAMPLES", "25"))


def test_the_described_text_pattern_excludes_blank_text() -> None:
    pattern = Asked.model_json_schema()["properties"]["text"]["pattern"]
    ascii_and_latin = [chr(code) for code in range(0xA0)]
    # With re.ASCII, `\s` is as narrow as in any client's regular expressions.
    allowed = [text for text in ascii_and_latin if re.search(pattern, text, re.ASCII)]
    assert allowed == [text for text in ascii_and_latin if text.strip()]


@pytest.mark.slow
def test_every_answer_is_as_described(tmp_path: Path) -> None:
    schemathesis = pytest.importorskip("schemathesis")  # takes seconds to load
    folder = tmp_path / "run"
    answering_run(folder, [{"reverse": 0.9, "sort": 0.9}])
    parts = parts_of(folder)
    schema = schemathesis.openapi.from_asgi("/openapi.json", create_app(parts, "http://testserver"))
    roles = ["core", "compute", "requester", "reward", "partner"]
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, roles)}"}
    for found in schema.get_all_operations():
        operation = found.ok()

        @given(case=operation.as_strategy())
        @settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=list(HealthCheck))
        def check(case: Any) -> None:
            # OpenAI's API also answers 400 to a conflict between fields, which no schema expresses.
            is_chat = case.operation.path.endswith("/chat/completions")
            excluded = [schemathesis.checks.positive_data_acceptance] if is_chat else []
            case.call_and_validate(headers=headers, excluded_checks=excluded)

        check()
