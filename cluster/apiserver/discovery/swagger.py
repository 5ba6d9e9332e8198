"""
The /openapi/v2 document as separately encoded paths and definitions.

With many CRDs it has tens of megabytes. Parsing or encoding it in one call would block the event loop even from a
worker thread, because orjson holds the interpreter lock.
"""

import functools
import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import orjson

from cluster.machinery.objects import Object

_CHUNK_BYTES = 256 << 10


@dataclass(frozen=True)
class Swagger:
    head: Object
    """All other fields."""
    paths: Mapping[str, bytes]
    definitions: Mapping[str, bytes]

    @functools.cached_property
    def etag(self) -> str:
        """A quoted content hash, so that all apiservers of a cluster return the same one."""
        digest = hashlib.sha512()
        for chunk in self.chunks():
            digest.update(chunk)
        return f'"{digest.hexdigest().upper()}"'

    def chunks(self) -> Iterator[bytes]:
        """Yield the JSON text in chunks."""
        chunk = bytearray()
        for piece in self._pieces():
            chunk += piece
            if len(chunk) >= _CHUNK_BYTES:
                yield bytes(chunk)
                chunk.clear()
        yield bytes(chunk)

    def _pieces(self) -> Iterator[bytes]:
        opening = orjson.dumps(self.head)[:-1] + b"," if self.head else b"{"
        for start, section in ((opening + b'"paths":{', self.paths), (b'},"definitions":{', self.definitions)):
            yield start
            for number, name in enumerate(sorted(section)):
                yield b"%s%s:" % (b"," if number else b"", orjson.dumps(name))
                yield section[name]
        yield b"}}"


def encoded(value: Object) -> bytes:
    """Encode one path or definition. The copy frees the spare capacity of orjson's buffer."""
    return bytes(memoryview(orjson.dumps(value)))
