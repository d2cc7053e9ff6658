"""The block copy into iroh's buffers."""

import random

import pytest

from symphony_fl.mesh.endpoint import Endpoint

pytestmark = pytest.mark.loopback
ffi = pytest.importorskip("iroh.iroh_ffi")


class Block(bytes):
    def __iter__(self):
        raise AssertionError("copied byte by byte")


@pytest.mark.parametrize("size", [0, 12, 13, 1 << 20])
def test_an_endpoint_makes_the_binding_copy_blocks(size):
    Endpoint(bytes(32), "127.0.0.1:0").close()
    data, converter = random.Random(size).randbytes(size), ffi._UniffiFfiConverterBytes
    for kind in (Block, bytearray, memoryview):
        assert converter.lift(converter.lower(kind(data))) == data
