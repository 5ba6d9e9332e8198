"""A gzip stream that is assembled from separately compressed parts is one valid member."""

import random
import zlib

import pytest

from cluster.apiserver.encoding import compression
from cluster.apiserver.encoding.compression import ReusedBytes


def decompressed(parts):
    """Decompress the first member, as a strict client does. zlib verifies the checksum and the length."""
    reader = zlib.decompressobj(wbits=31)
    data = reader.decompress(b"".join(parts))
    assert reader.eof
    assert not reader.unused_data
    return data


@pytest.mark.parametrize("sizes", [(), (0,), (1, 0, 1024, 1025), (30, 2_500_000, 2), (5000, 5000, 70_000)])
async def test_parts_of_any_size_form_one_stream(sizes):
    parts = [random.Random(size).randbytes(size // 2 + 1).hex().encode()[:size] for size in sizes]
    assert decompressed(await compression.compressed(parts, "client")) == b"".join(parts)


async def test_cached_part_is_compressed_once_and_then_needs_no_thread():
    items = ReusedBytes(b'{"name":"a"},' * 20_000)
    assert compression.compressed_now((b"revision 1", items, b"]}")) is None
    await compression.compressed((b"revision 1", items, b"]}"), "client")

    again = compression.compressed_now((b"revision 22", items, b"]}"))

    assert decompressed(again) == b"revision 22" + items + b"]}"
    assert sum(map(len, again)) < len(items) // 20
