"""
Builds one gzip stream from segments that were compressed separately, so that a cached list is compressed only once.

Pure functions. Each segment is a sequence of complete deflate blocks that refer to no earlier data (RFC 1951).
Several gzip members would be simpler, but some clients read only the first.
"""

import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass

HEADER = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x04\xff"
_LEVEL = 1
"""The fastest, as upstream."""
_FINAL_BLOCK = b"\x03\x00"
_STORED_LIMIT = 1024
"""A segment up to this size in bytes is copied, which is faster than setting up a compressor."""
_POLYNOMIAL, _ONE = 0xEDB88320, 1 << 31
"""The polynomials of CRC-32 have their constant term in the highest bit."""


@dataclass(frozen=True, slots=True)
class Segment:
    blocks: bytes
    length: int
    """Of the uncompressed data."""
    checksum: int
    shift: int
    """The factor by which appending this segment multiplies the checksum of the data before it."""


def segment(data: bytes | memoryview) -> Segment:
    """Compress data. Other threads run meanwhile."""
    length = len(data)
    if length <= _STORED_LIMIT:
        blocks = struct.pack("<BHH", 0, length, length ^ 0xFFFF) + data
    else:
        compressor = zlib.compressobj(_LEVEL, wbits=-zlib.MAX_WBITS)
        blocks = compressor.compress(data) + compressor.flush(zlib.Z_SYNC_FLUSH)
    # The checksum is linear in its initial value.
    checksum = zlib.crc32(data)
    return Segment(blocks, length, checksum, zlib.crc32(data, _ONE) ^ checksum)


def trailer(segments: Sequence[Segment]) -> bytes:
    """Return the end of a stream that has the header and the blocks of these segments."""
    checksum = 0
    for current in segments:
        checksum = _product(current.shift, checksum) ^ current.checksum
    return _FINAL_BLOCK + struct.pack("<II", checksum, sum(part.length for part in segments) & 0xFFFFFFFF)


def stream(segments: Sequence[Segment]) -> tuple[bytes, ...]:
    """Return the parts of the complete stream."""
    return HEADER, *(part.blocks for part in segments), trailer(segments)


def _product(first: int, second: int) -> int:
    """Multiply two polynomials modulo that of CRC-32."""
    product = 0
    while first and second:
        if first & _ONE:
            product ^= second
        first = (first << 1) & 0xFFFFFFFF
        second = (second >> 1) ^ _POLYNOMIAL if second & 1 else second >> 1
    return product
