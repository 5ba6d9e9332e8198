"""Limit the data that the kubelet derives from a Pod, where a small spec can refer to the same value many times."""

MEBIBYTE = 1024 * 1024


class TooLarge(ValueError):
    """The data derived from a Pod exceeds a limit. The message names the limit."""


class SizeBudget:
    def __init__(self, description: str, limit: int) -> None:
        self._what, self._limit, self._used = description, limit, 0

    def spend(self, size: int) -> None:
        """Count `size` bytes or characters. Raises TooLarge if the total exceeds the limit."""
        self._used += size
        if self._used > self._limit:
            raise TooLarge(f"the size of {self._what} exceeds the limit of {self._limit // MEBIBYTE} MiB")
