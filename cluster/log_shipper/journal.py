"""Follow the systemd journal of this node's services with journalctl."""

import contextlib
import logging
import queue
import subprocess
import threading
from collections.abc import Sequence
from typing import NamedTuple

import orjson

log = logging.getLogger(__name__)

FIELDS = "MESSAGE,PRIORITY,_SYSTEMD_UNIT,__REALTIME_TIMESTAMP"
READ_AHEAD = 500
"""Number of entries that are read ahead before journalctl is blocked."""
RETRY_DELAY = 10.0
"""Seconds before journalctl is restarted after it exits."""


class JournalEntry(NamedTuple):
    unit: str
    microseconds: int
    priority: int
    text: str
    cursor: str


class Journal:
    """Follows the journal until `close`. `take` never blocks."""

    def __init__(self, units: Sequence[str], cursor: str = "") -> None:
        self.cursor = cursor
        """Cursor of the last delivered entry. Reading starts after its initial value."""
        self._units = units
        self._read: queue.Queue[JournalEntry] = queue.Queue(READ_AHEAD)
        self._closed = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = threading.Thread(target=self._follow, args=(cursor,), name="journal", daemon=True)
        if units:
            self._thread.start()

    def take(self, limit: int) -> list[JournalEntry]:
        entries: list[JournalEntry] = []
        with contextlib.suppress(queue.Empty):
            while len(entries) < limit:
                entries.append(self._read.get_nowait())
        return entries

    def close(self) -> None:
        self._closed.set()
        if self._process is not None:
            self._process.terminate()

    def _follow(self, cursor: str) -> None:
        """Run journalctl and queue its entries. Without a cursor, start at the current boot."""
        while not self._closed.is_set():
            begin = f"--after-cursor={cursor}" if cursor else "--boot"
            units = [f"--unit={unit}" for unit in self._units]
            argv = ["journalctl", "--follow", "--no-tail", "--output=json", f"--output-fields={FIELDS}", begin, *units]
            try:
                with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
                    self._process = process
                    for line in process.stdout or ():
                        entry = read_entry(line)
                        if entry is None:
                            continue
                        while not self._closed.is_set():
                            with contextlib.suppress(queue.Full):
                                self._read.put(entry, timeout=1.0)
                                cursor = entry.cursor
                                break
                        if self._closed.is_set():
                            process.terminate()
                            return
                message = f"journalctl exited with {process.returncode}"
            except OSError as error:
                message = f"cannot run journalctl: {error}"
            if not self._closed.is_set():
                log.warning("cannot read the journal, retrying in %g s: %s", RETRY_DELAY, message)
                self._closed.wait(RETRY_DELAY)


def read_entry(line: bytes) -> JournalEntry | None:
    """Parse a journal entry, or return None if it has no message."""
    try:
        reported = orjson.loads(line)
        text = reported.get("MESSAGE")
        if isinstance(text, list):  # non-UTF-8 messages are lists of bytes
            text = bytes(text).decode(errors="replace")
        if not isinstance(text, str):
            return None
        return JournalEntry(
            str(reported.get("_SYSTEMD_UNIT") or ""),
            int(reported["__REALTIME_TIMESTAMP"]),
            int(reported.get("PRIORITY") or 6),
            text,
            str(reported["__CURSOR"]),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        log.debug("invalid journal entry: %s", error)
        return None
