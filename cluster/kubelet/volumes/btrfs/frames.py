"""
The envelope of a send stream: frames that are compressed, and authenticated with their copy, base and position. Pure.

A frame is its length, its kind, its payload and an HMAC. The first one describes the copy, and the last one is empty.
"""

import hmac
import struct
import zlib
from collections.abc import Iterator

from cluster.kubelet.volumes.volume import VolumeError

MAX_BYTES = 2**20
_HEAD = struct.Struct(">I?")
_MAC_BYTES = 32
_SAMPLE = 4096


class _Frames:
    def __init__(self, key: bytes, name: str, base: str) -> None:
        self._key = hmac.digest(key, f"hanse copy 1/{name}/{base}".encode(), "sha256")
        self._position = 0

    def _mac(self, frame: bytes) -> bytes:
        self._position += 1
        return hmac.digest(self._key, self._position.to_bytes(8) + frame, "sha256")


class Writer(_Frames):
    def frame(self, data: bytes) -> bytes:
        # Compressing costs more than everything else, so it is first tried on a few samples.
        sample = b"".join(data[start : start + _SAMPLE] for start in range(0, len(data), MAX_BYTES // 4))
        is_worthwhile = len(zlib.compress(sample, 1)) < len(sample) * 3 // 4
        payload = min(data, zlib.compress(data, 1), key=len) if is_worthwhile else data
        frame = _HEAD.pack(len(payload), payload is not data) + payload
        return frame + self._mac(frame)


class Reader(_Frames):
    _pending = b""

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the data of each frame that is complete. Raises VolumeError."""
        self._pending += chunk
        while len(self._pending) >= _HEAD.size:
            length, is_compressed = _HEAD.unpack_from(self._pending)
            if length > MAX_BYTES:
                raise VolumeError("the stream is damaged")
            if len(self._pending) < (end := _HEAD.size + length) + _MAC_BYTES:
                return
            frame, mac = self._pending[:end], self._pending[end : end + _MAC_BYTES]
            self._pending = self._pending[end + _MAC_BYTES :]
            if not hmac.compare_digest(mac, self._mac(frame)):
                raise VolumeError("the stream is damaged, or belongs to another transfer")
            yield _decompressed(frame[_HEAD.size :]) if is_compressed else frame[_HEAD.size :]


def _decompressed(payload: bytes) -> bytes:
    decompressor = zlib.decompressobj()
    try:
        data = decompressor.decompress(payload, MAX_BYTES + 1)
    except zlib.error as error:
        raise VolumeError(f"the stream is damaged: {error}") from error
    if not decompressor.eof or len(data) > MAX_BYTES:
        raise VolumeError("the stream has a frame that is too large")
    return data
