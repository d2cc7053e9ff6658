"""DID documents: against the method's own example, and as another implementation reads them."""

from __future__ import annotations

import json
from pathlib import Path

import pydid
import pytest

from symphony_fl.cli.main import main
from symphony_fl.identity.did_document import did_document

EXAMPLE = "did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK"


def test_matches_the_example_of_the_did_key_specification() -> None:
    """The X25519 key that "The did:key Method" prints for this did:key."""
    (method,) = did_document(EXAMPLE)["keyAgreement"]
    assert method["publicKeyMultibase"] == "z6LSj72tK8brWgZja8NLRwPigth2T9QRiG1uH9oKZuKjdh9p"


def test_another_implementation_reads_it() -> None:
    document = did_document(EXAMPLE, [("A2A", "https://example.com/a2a")])
    read = pydid.deserialize_document(document, strict=True)
    assert read.dereference(read.authentication[0]).material == EXAMPLE.removeprefix("did:key:")
    assert str(read.service[0].service_endpoint) == "https://example.com/a2a"


def test_the_key_command_prints_the_document(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["key", str(tmp_path)]) == 0
    did = capsys.readouterr().out.strip()
    words = ["key", str(tmp_path), "--document", "--service", "A2A=https://example.com/a2a"]
    assert main(words) == 0
    assert json.loads(capsys.readouterr().out) == did_document(did, [("A2A", "https://example.com/a2a")])
    for wrong in (["--service", "A2A=https://example.com"], ["--document", "--service", "example.com"]):
        assert main(["key", str(tmp_path), *wrong]) == 2
