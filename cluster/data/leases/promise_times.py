"""
Remembers across a power loss when a witness last confirmed each node's leases.

A node writes only while it has a lease, so these times tell how much a replica lacks after an outage of all hosts. They
have no part in the proof that a lease has ended.
"""

import asyncio
import contextlib
import logging
from pathlib import Path

import msgspec

from cluster.clock import unix_time
from cluster.process.atomic_file import remove_durably, write_atomically

log = logging.getLogger(__name__)

ACROSS_RESTARTS = "/across-restarts"
"""Among a witness's silences, a term's name with this ending has the silence including the time before its start."""
_SAVE_SECONDS = 10.0


class PromiseTimes:
    """Call `run` in a task."""

    def __init__(self, file: Path) -> None:
        self._file, self._changed = file, asyncio.Event()
        self._times = {node: time + _SAVE_SECONDS for node, time in _read(file).items()}

    def note(self, node: str) -> None:
        self._times[node] = unix_time()
        self._changed.set()

    def silence(self, node: str) -> float:
        """Return for at least how many seconds the node has got no promise."""
        return unix_time() - self._times[node] if node in self._times else 0.0

    async def run(self) -> None:
        """Save the times until cancelled."""
        while await self._changed.wait():
            self._changed.clear()
            await asyncio.to_thread(_save, self._file, msgspec.json.encode(self._times))
            await asyncio.sleep(_SAVE_SECONDS)


def _save(file: Path, content: bytes) -> None:
    try:
        write_atomically(file, content)
    except OSError as error:
        log.warning("cannot save the times of the promises: %s", error)
        with contextlib.suppress(OSError):  # old times would understate a loss
            remove_durably(file)


def _read(file: Path) -> dict[str, float]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, float])
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        log.warning("ignoring %s: %s", file, error)
        return {}
