"""
The tunnel's wire format, which multiplexes connections as numbered streams. Pure.

    0       1               5
    | kind  | stream number | content …

Each frame is one binary WebSocket message. Only the federation opens streams. Each side may send only as much as the
other has granted credit for, so a slow reader never blocks other streams.
"""

import struct
from dataclasses import dataclass

OPEN, DATA, END, RESET, CREDIT = 1, 2, 3, 4, 5
"""Frame kinds: open a stream, data, half-close, abort in both directions, and grant credit in bytes (uint32)."""
WINDOW = 256 << 10
"""The initial credit: bytes that may be in flight in each direction of a stream."""
CHUNK = 32 << 10
"""Maximum bytes per DATA frame, so that streams interleave."""
STREAMS = 256
"""Maximum concurrent streams per tunnel."""
_HEAD = struct.Struct("!BI")
_CREDIT = struct.Struct("!I")
MAX_FRAME = _HEAD.size + CHUNK
_EMPTY = frozenset({OPEN, END, RESET})


class FrameError(Exception):
    """The peer violated the protocol. The tunnel must be closed."""


@dataclass(frozen=True, slots=True)
class Frame:
    kind: int
    stream: int
    data: bytes = b""
    credit: int = 0


def encode(frame: Frame) -> bytes:
    if frame.kind == CREDIT:
        return _HEAD.pack(CREDIT, frame.stream) + _CREDIT.pack(frame.credit)
    return _HEAD.pack(frame.kind, frame.stream) + frame.data


def decode(message: bytes) -> Frame:
    """Parse a frame. Raises FrameError."""
    if not _HEAD.size <= len(message) <= MAX_FRAME:
        raise FrameError(f"a frame has {_HEAD.size} to {MAX_FRAME} bytes, not {len(message)}")
    kind, stream = _HEAD.unpack_from(message)
    rest = message[_HEAD.size :]
    if kind == DATA and rest:
        return Frame(DATA, stream, rest)
    if kind == CREDIT and len(rest) == _CREDIT.size:
        return Frame(CREDIT, stream, credit=_CREDIT.unpack(rest)[0])
    if kind in _EMPTY and not rest:
        return Frame(kind, stream)
    raise FrameError(f"invalid frame: kind {kind} with {len(rest)} bytes of content")
