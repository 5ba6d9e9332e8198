"""
Tell a SPDY client of exec or attach that its command was cut off. Pure.

kubectl takes an error stream that ends without data for a success, so the kubelet writes a failure on that stream.
"""

import struct
import zlib

import orjson

from cluster.kubelet.server.spdy import DICTIONARY, FLAG_FIN, GOAWAY, RST_STREAM, SYN_STREAM

CUT_OFF_MESSAGE = "the connection to the container runtime ended before the command did, so its exit code is unknown"
CUT_OFF = orjson.dumps({"metadata": {}, "status": "Failure", "reason": "InternalError", "message": CUT_OFF_MESSAGE})
_MAX_OPENING = 64 * 1024
"""Clients open the error stream first, so only this much of their data is searched."""
_ERROR_STREAM = b"streamtype" + struct.pack(">I", 5) + b"error"


class StatusGuard:
    """Give it the client's bytes and the runtime's frames."""

    def __init__(self, protocol: str) -> None:
        self._has_status = protocol.startswith(("v4.", "v5."))
        """Older protocols send nothing after a success."""
        self._opening, self._searched = b"", 0
        self._headers = zlib.decompressobj(zdict=DICTIONARY)
        self._stream = 0
        self._is_answered = False

    def from_client(self, data: bytes) -> None:
        if self._stream or self._searched > _MAX_OPENING:
            return
        self._opening += data
        self._searched += len(data)
        while not self._stream and len(self._opening) >= (end := 8 + int.from_bytes(self._opening[5:8])):
            frame, self._opening = self._opening[:end], self._opening[end:]
            if _control_type(frame) == SYN_STREAM:
                try:
                    headers = self._headers.decompress(frame[18:], _MAX_OPENING)
                except zlib.error:
                    return  # the runtime rejects it too
                if _ERROR_STREAM in headers.lower():
                    self._stream = int.from_bytes(frame[8:12])

    def before(self, frame: bytes) -> bytes:
        """Return what to send ahead of a frame from the runtime."""
        kind = _control_type(frame)
        if int.from_bytes(frame[:4]) == self._stream:
            self._is_answered |= len(frame) > 8
            ends = bool(frame[4] & FLAG_FIN)
        else:
            ends = kind == GOAWAY or (kind == RST_STREAM and int.from_bytes(frame[8:12]) == self._stream)
        self._is_answered |= ends and not self._has_status
        return self.at_end() if ends else b""

    def at_end(self) -> bytes:
        """Return the frame with the failure, unless the client has a result."""
        if self._is_answered or not self._stream:
            return b""
        self._is_answered = True
        failure = CUT_OFF if self._has_status else CUT_OFF_MESSAGE.encode()
        return struct.pack(">II", self._stream, FLAG_FIN << 24 | len(failure)) + failure


def _control_type(frame: bytes) -> int:
    return int.from_bytes(frame[2:4]) if frame[0] & 0x80 else 0
