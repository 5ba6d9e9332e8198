"""
Remember the results of pure functions by the content of their input, such as the Pod spec that all replicas share.

A key is the complete encoded input, never a digest, so different inputs cannot collide.
"""

from typing import Any, Generic, TypeVar

import orjson

ENTRY_LIMIT = 32 << 10
"""The size in bytes of the largest entry that is remembered."""
_ENTRY_OVERHEAD = 128

_Result = TypeVar("_Result")


def content_key(value: Any) -> bytes | None:
    """Return the key of a JSON value, or None if its encoding does not identify it."""
    try:
        key = orjson.dumps(value)
    except orjson.JSONEncodeError:
        return None  # for example, an integer of more than 64 bits from YAML
    return None if b"null" in key else key  # NaN and infinity are also encoded as null


def trimmed(encoded: bytes) -> bytes:
    """Return a copy to keep, because orjson's results have spare capacity."""
    return bytes(memoryview(encoded))


class Memo(Generic[_Result]):
    """Results by key. It is emptied when its entries exceed `capacity` bytes. Worker threads may share it."""

    __slots__ = ("_capacity", "_results", "_size")

    def __init__(self, capacity: int = 512 << 10) -> None:
        self._capacity, self._size = capacity, 0
        self._results: dict[bytes | None, _Result] = {}

    def __len__(self) -> int:
        return len(self._results)

    def get(self, key: bytes | None) -> _Result | None:
        """Return the remembered result, which is shared and must not be modified."""
        return self._results.get(key)

    def put(self, key: bytes | None, result: _Result, size: int = 0) -> _Result:
        """Remember and return the result. Pass its `size` in bytes if it can be much larger than the key."""
        if key is not None and len(key) + size <= ENTRY_LIMIT:
            if self._size >= self._capacity:
                self._results, self._size = {}, 0
            self._size += len(key) + size + _ENTRY_OVERHEAD
            self._results[trimmed(key)] = result
        return result
