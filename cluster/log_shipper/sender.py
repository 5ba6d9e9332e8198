"""Send batches from a separate thread, retrying each until it is delivered, so that none is reordered or skipped."""

import logging
import queue
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.clock import monotonic, utc_now
from cluster.log_shipper import series
from cluster.log_shipper.outputs.base import Output, RefusedError, RetryableError
from cluster.log_shipper.record import Record, Source
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

FIRST_PAUSE, LONGEST_PAUSE = 1.0, 30.0
"""Seconds until a batch is sent again."""
SMALLEST_PART = 16 * 1024
"""A rejected message with more characters than this is sent again in two halves, in case it was too long."""


@dataclass(frozen=True, slots=True)
class Batch:
    records: Sequence[Record]
    marks: Sequence[Any]
    """One opaque position per record, for the creator of the batch."""


class Sender:
    """Sends one batch at a time and queues at most one more."""

    def __init__(self, output: Output, wake: threading.Event, record_event: Callable[[str, str], None]) -> None:
        self._output, self._wake, self._record_event = output, wake, record_event
        self._waiting: queue.Queue[Batch] = queue.Queue(1)
        self._arrived: queue.SimpleQueue[Batch] = queue.SimpleQueue()
        self._stopped = threading.Event()
        self._has_accepted = False
        """Whether the receiver has accepted anything since the current batch began."""
        self.failing_since = 0.0
        """When sending started to fail; 0 while it succeeds."""
        self._thread = threading.Thread(target=self._run, name="sender", daemon=True)
        self._thread.start()

    def is_ready(self) -> bool:
        return self._waiting.empty()

    def put(self, batch: Batch) -> None:
        """Queue a batch. Call only if `is_ready` returns True."""
        self._waiting.put_nowait(batch)

    def failing_seconds(self) -> float:
        return monotonic() - since if (since := self.failing_since) else 0.0

    def arrived(self) -> list[Batch]:
        items = []
        while not self._arrived.empty():
            items.append(self._arrived.get_nowait())
        return items

    def close(self, wait: float) -> None:
        """Stop sending. The next process resends whatever is undelivered after `wait` seconds."""
        self._stopped.set()
        self._thread.join(wait)

    def _run(self) -> None:
        while not self._stopped.is_set():
            try:
                batch = self._waiting.get(timeout=0.5)
            except queue.Empty:
                continue
            self._wake.set()  # the queue can take the next batch
            self._has_accepted = False
            if self._deliver(list(batch.records)):
                self._arrived.put(batch)
                self._wake.set()
        self._output.close()

    def _send(self, records: list[Record]) -> None:
        """Send records. Unexpected errors become RetryableError, so that they cannot silently stop the thread."""
        try:
            self._output.send(records)
        except (RetryableError, RefusedError):
            raise
        except Exception as error:
            raise RetryableError(f"{type(error).__name__}: {error}") from error
        self._has_accepted = True

    def _send_or_probe(self, records: list[Record]) -> None:
        """
        Send records. A rejection of a single one is final only if the receiver accepts others.

        A misconfigured receiver, such as a TLS port that gets plain HTTP, rejects everything, and nothing may be lost.
        """
        try:
            self._send(records)
        except RefusedError:
            if len(records) == 1 and not self._has_accepted:
                try:
                    self._send([_probe(records[0])])
                except (RefusedError, RetryableError) as error:
                    raise RetryableError(f"the receiver accepts no line at all: {error}") from error
            raise

    def _deliver(self, records: list[Record]) -> bool:
        """Send until every record is delivered or permanently rejected. Return False if stopped first."""
        backoff = Backoff(FIRST_PAUSE, LONGEST_PAUSE)
        while records:
            try:
                self._send_or_probe(records)
            except RefusedError as error:
                if len(records) == 1 and len(records[0].text) > SMALLEST_PART:
                    records = _halves(records[0])
                if len(records) > 1:
                    middle = len(records) // 2
                    if not self._deliver(records[:middle]):
                        return False
                    records = records[middle:]
                    continue
                series.LOST.inc(series.REFUSED)
                log.warning("the receiver rejected a line of %s: %s", records[0].source.key, error)
                self._record_event("LogLineRefused", f"dropped a line that the log receiver rejected: {error}")
            except RetryableError as error:
                series.FAILURES.inc()
                if error.left is not None:
                    if len(error.left) < len(records):
                        backoff.reset()
                    records = list(error.left)
                if not self.failing_since:
                    self.failing_since = monotonic()
                    log.warning("cannot send to the log receiver, retrying: %s", error)
                if self._stopped.wait(backoff.fail()):
                    return False
                continue
            if self.failing_since:
                log.info("the log receiver recovered after %d s", monotonic() - self.failing_since)
                self.failing_since = 0.0
            return True
        return True


def _probe(rejected: Record) -> Record:
    """Return a short, current line from the log shipper itself, which a working receiver accepts."""
    source = Source(cluster=rejected.source.cluster, node=rejected.source.node, unit="log-shipper")
    text = f"the log receiver rejected a line of {rejected.source.key}"
    return Record(source, utc_now().isoformat(), "stderr", text, f"{rejected.id}.rejected")


def _halves(record: Record) -> list[Record]:
    middle = len(record.text) // 2
    return [
        record._replace(text=record.text[:middle], id=f"{record.id}.0"),
        record._replace(text=record.text[middle:], id=f"{record.id}.1"),
    ]
