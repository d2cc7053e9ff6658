"""Joining by invitation over real TLS: a token admits one device and is sent only to the right server."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from proxied import PULL, World, new_node, signed, world

from symphony_fl.edge import admitted
from symphony_fl.edge.invitations import JOIN_PATH, Invitation, invite, join, read_invitation
from symphony_fl.storage.private import EdgeError


def _device(made: World, name: str) -> tuple[Path, Path]:
    new_node(made.folder / name)
    return made.folder / name, made.folder / name / "node.pub"


def _invited(made: World, hours: float = 1.0) -> Invitation:
    return invite(made.folder, f"127.0.0.1:{made.port}", 3, hours)


async def _refused(invitation: Invitation, *device: Path) -> str:
    with pytest.raises(EdgeError) as error:
        await asyncio.to_thread(join, invitation, *device)
    return str(error.value)


def test_one_invitation_admits_one_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admitted, "LOOK_SECONDS", 0.0)

    async def scenario() -> None:
        async with world(tmp_path) as made, made.client() as client:
            text = str(_invited(made))
            assert len(text) < 80 and read_invitation(text).number == 3
            first, second = _device(made, "first"), _device(made, "second")
            for _ in range(2):  # it may be started again, with the network away, too
                authority = await asyncio.to_thread(join, read_invitation(text), *first)
            assert b"BEGIN CERTIFICATE" in authority.read_bytes()
            (first[0] / "joined").unlink()
            await asyncio.to_thread(join, read_invitation(text), *first)  # its answer was lost
            key = new_node(first[0])
            assert (await client.post(PULL, headers=signed(key))).status_code == 200
            assert "invitation_used" in await _refused(read_invitation(text), *second)
            assert "invitation_expired" in await _refused(_invited(made, -1.0), *second)
            assert (await client.post(PULL, headers=signed(new_node(second[0])))).status_code == 412
            assert not list(
                (made.folder / "invitations").glob(text.split("/")[2] + "*")
            )  # only its digest was

    asyncio.run(asyncio.wait_for(scenario(), 60))


def test_the_token_is_shown_to_the_right_network_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shown: list[object] = []
    monkeypatch.setattr(httpx, "post", lambda *told, **more: shown.append(told))

    async def scenario() -> None:
        async with world(tmp_path) as made:
            other = replace(_invited(made), authority="A" * 22)
            assert "does not match the invitation" in await _refused(other, *_device(made, "first"))

    asyncio.run(asyncio.wait_for(scenario(), 60))
    assert shown == []


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"{}",
        b"[" * 4000,
        b'{"token": 1, "key": 2}',
        b'{"token": "../nodes/a", "key": "ssh-rsa AAAA"}',
    ],
)
def test_invalid_join_requests_are_rejected(body: bytes, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path) as made, made.client() as client:
            assert (await client.post(JOIN_PATH, content=body)).status_code == 403
            assert (await client.post(JOIN_PATH, content=bytes(5000))).status_code == 413
            assert (await client.get(JOIN_PATH)).status_code == 404
            assert list(made.nodes.iterdir()) == []

    asyncio.run(asyncio.wait_for(scenario(), 60))


@pytest.mark.parametrize(
    "text", ["", "server:9092", "server/0/a/b", "server:99999/0/" + "a" * 22 + "/" + "b" * 22]
)
def test_a_malformed_invitation_error_shows_the_format(text: str) -> None:
    with pytest.raises(EdgeError, match="^--join"):
        read_invitation(text)
