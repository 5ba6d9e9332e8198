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

    def _mac(self, head: bytes, payload: bytes) -> bytes:
        self._position += 1
        mac = hmac.new(self._key, self._position.to_bytes(8) + head, "sha256")
        mac.update(payload)
        return mac.digest()


class Writer(_Frames):
    def frame(self, data: bytes, *, may_compress: bool = True) -> bytes:
        payload = min(data, zlib.compress(data, 1), key=len) if may_compress and _is_compressible(data) else data
        head = _HEAD.pack(len(payload), payload is not data)
        return b"".join((head, payload, self._mac(head, payload)))


def _is_compressible(data: bytes) -> bool:
    """Try a few samples, because compressing costs more than everything else."""
    sample = b"".join(data[start : start + _SAMPLE] for start in range(0, len(data), MAX_BYTES // 4))
    return len(zlib.compress(sample, 1)) < len(sample) * 3 // 4


class Reader(_Frames):
    def __init__(self, key: bytes, name: str, base: str) -> None:
        super().__init__(key, name, base)
        self._pending = bytearray()

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the data of each frame that is complete. Raises VolumeError."""
        self._pending += chunk
        while len(self._pending) >= _HEAD.size:
            length, is_compressed = _HEAD.unpack_from(self._pending)
            if length > MAX_BYTES:
                raise VolumeError("the stream is damaged")
            if len(self._pending) < (end := _HEAD.size + length) + _MAC_BYTES:
                return
            with memoryview(self._pending) as frame:
                head, payload = bytes(frame[: _HEAD.size]), bytes(frame[_HEAD.size : end])
                mac = bytes(frame[end : end + _MAC_BYTES])
            del self._pending[: end + _MAC_BYTES]
            if not hmac.compare_digest(mac, self._mac(head, payload)):
                raise VolumeError("the stream is damaged, or belongs to another transfer")
            yield _decompressed(payload) if is_compressed else payload


def _decompressed(payload: bytes) -> bytes:
    decompressor = zlib.decompressobj()
    try:
        data = decompressor.decompress(payload, MAX_BYTES + 1)
    except zlib.error as error:
        raise VolumeError(f"the stream is damaged: {error}") from error
    if not decompressor.eof or len(data) > MAX_BYTES:
        raise VolumeError("the stream has a frame that is too large")
    return data
