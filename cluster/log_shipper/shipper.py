"""
The main loop: send container and service logs in batches and record the delivered positions.

Delivery is at least once, because a position advances only after the receiver has the message. While the receiver
fails, two batches are in memory and everything else stays on disk.
"""

import datetime as dt
import logging
import threading
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Protocol

from cluster.clock import monotonic
from cluster.log_shipper import series
from cluster.log_shipper.journal import Journal, JournalEntry
from cluster.log_shipper.lines import Joiner, Message, Pattern, Point
from cluster.log_shipper.pod_logs import ContainerLog, Lost, PodLogs
from cluster.log_shipper.positions import Positions, write_positions
from cluster.log_shipper.record import Record, Source
from cluster.log_shipper.sender import Batch, Sender
from cluster.process.systemd import Watchdog

log = logging.getLogger(__name__)

SCAN_INTERVAL = 1.0
"""Seconds between scans for new files."""
BATCH_BYTES, BATCH_RECORDS = 1024 * 1024, 1000
"""Limits of one batch. A process that is killed resends at most one."""
REPORT_INTERVAL = 60.0
"""Seconds between Events about losses."""


class Node(Protocol):
    """Provides Pod metadata and records Events for the node."""

    def describe(self, name: str, now: float) -> tuple[Source, str] | None: ...
    def record_event(self, reason: str, message: str) -> None: ...


class Shipper:
    """Ships logs. `run` works until `stop` is set, and `wake` interrupts its sleep."""

    def __init__(
        self, logs: PodLogs, journal: Journal, sender: Sender, node: Node, positions: Path, service: Source
    ) -> None:
        self._logs, self._journal, self._sender, self._node = logs, journal, sender, node
        self._positions, self._service = positions, service
        self._sources: dict[str, Source] = {}
        self._ready: deque[ContainerLog] = deque()
        self._written: Mapping[str, Point] | None = None
        self._written_cursor = ""
        self._lost: dict[str, int] = {}
        self._reported_at = 0.0

    def run(self, stop: threading.Event, wake: threading.Event) -> None:
        due, watchdog = 0.0, Watchdog()
        while not stop.is_set():
            watchdog.keep_alive()
            now = monotonic()
            if self._take_arrived():
                self._save()
            if now >= due:
                self._count_lost(self._logs.scan(now), now)
                self._save()
                self._ready = deque(self._logs.unread(now))
                series.BEHIND.set(self._logs.unread_bytes())
                due = now + SCAN_INTERVAL
            if self._sender.is_ready() and (batch := self._collect(now)):
                self._sender.put(batch)
                continue
            wake.wait(max(due - monotonic(), 0.0))
            wake.clear()
        self._sender.close(5.0)
        self._take_arrived()
        self._save()
        self._journal.close()

    def _collect(self, now: float) -> Batch | None:
        records: list[Record] = []
        marks: list[tuple[ContainerLog, Point] | str] = []
        size = 0
        for entry in self._journal.take(BATCH_RECORDS // 4):
            records.append(self._service_record(entry))
            marks.append(entry.cursor)
            size += len(entry.text)
        while self._ready and size < BATCH_BYTES and len(records) < BATCH_RECORDS:
            known = self._ready.popleft()
            if not self._prepare(known, now):
                continue
            before = known.at
            for message in self._logs.read(known, now):
                records.append(self._record(known.name, message))
                marks.append((known, message.start))
                size += len(message.text)
            if known.joiner and known.joiner.malformed:
                series.MALFORMED.inc(by=known.joiner.malformed)
                known.joiner.malformed = 0
            if known.at != before:
                self._ready.append(known)  # at the back of the queue
        return Batch(records, marks) if records else None

    def _prepare(self, known: ContainerLog, now: float) -> bool:
        """Look up the log's source and multiline pattern. Return whether they are known."""
        if known.joiner is not None:
            return True
        described = self._node.describe(known.name, now)
        if described is None:
            return False
        self._sources[known.name], pattern = described
        known.joiner = Joiner(_compiled(pattern, known.name, self._node.record_event) if pattern else None)
        return True

    def _record(self, name: str, message: Message) -> Record:
        text = message.text.decode(errors="replace")
        start = message.start
        source = self._sources[name]
        run = name.rpartition("/")[2]
        identity = f"{source.uid}.{source.container}.{run}.{start.file}.{start.offset}"
        return Record(source, message.time, message.stream, text, identity)

    def _service_record(self, entry: JournalEntry) -> Record:
        unit = entry.unit.removesuffix(".service")
        source = Source(cluster=self._service.cluster, node=self._service.node, unit=unit)
        moment = dt.datetime.fromtimestamp(entry.microseconds // 10**6, dt.UTC)
        time_ = f"{moment:%Y-%m-%dT%H:%M:%S}.{entry.microseconds % 10**6:06d}Z"
        return Record(source, time_, "stderr" if entry.priority <= 3 else "stdout", entry.text, entry.cursor)

    def _take_arrived(self) -> bool:
        """Advance the positions of delivered batches. Return whether there were any."""
        arrived = self._sender.arrived()
        for batch in arrived:
            series.SENT.inc(by=len(batch.records))
            for mark in batch.marks:
                if isinstance(mark, str):
                    self._journal.cursor = mark
                else:
                    known, start = mark
                    known.in_flight.remove(start)
        return bool(arrived)

    def _save(self) -> None:
        for name in [name for name in self._sources if name not in self._logs.logs]:
            del self._sources[name]
        logs = {name: known.safe() for name, known in self._logs.logs.items()}
        if (logs, self._journal.cursor) == (self._written, self._written_cursor):
            return
        try:
            write_positions(self._positions, Positions(logs, self._journal.cursor))
        except OSError as error:
            log.warning("cannot save positions, so a restart will resend some lines: %s", error)
            return
        self._written, self._written_cursor = logs, self._journal.cursor

    def _count_lost(self, lost: list[Lost], now: float) -> None:
        for loss in lost:
            series.LOST.inc(series.NO_ROOM, by=loss.lines)
            log.warning("%s: lost %d lines because the receiver fell too far behind", loss.log, loss.lines)
            pod = loss.log.partition("/")[0].rpartition("_")[0].replace("_", "/")
            self._lost[pod] = self._lost.get(pod, 0) + loss.lines
        if self._lost and now - self._reported_at >= REPORT_INTERVAL:
            total, self._reported_at = sum(self._lost.values()), now
            worst = sorted(self._lost, key=lambda pod: -self._lost[pod])[:3]
            message = f"{total} log lines were never sent: the log receiver fell too far behind. Most affected: {worst}"
            self._lost = {}
            threading.Thread(
                target=self._node.record_event, args=("LogLinesLost", message), name="event", daemon=True
            ).start()


def _compiled(pattern: str, name: str, record_event: Callable[[str, str], None]) -> Pattern | None:
    """Compile a user-supplied pattern with RE2, which guarantees linear matching time."""
    import re2  # imported lazily: few Pods have a pattern

    try:
        compiled: Pattern = re2.compile(pattern)
    except re2.error as error:
        record_event("LogPatternInvalid", f"{name}: invalid multiline pattern, sending each line separately: {error}")
        return None
    return compiled
