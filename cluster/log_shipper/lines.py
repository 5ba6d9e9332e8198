"""
Reassemble application messages from CRI log lines (`TIME stdout|stderr F|P text`). No I/O.

Partial lines, which containerd splits at 16 KiB, are joined, and so are multiline messages that match a pattern. The
caller supplies the time.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

MAX_BYTES = 1024 * 1024
"""Maximum size of one message. Longer ones are split."""
MAX_WAIT = 1.0
"""Seconds to wait for further lines of a message."""


class Point(NamedTuple):
    """A position in a container's log, which is a sequence of files."""

    file: int
    offset: int


class Message(NamedTuple):
    """One reassembled log message."""

    time: str
    """RFC 3339, with the runtime's nanoseconds."""
    stream: str
    text: bytes
    start: Point
    """The position from which the message can be read again."""


class Pattern(Protocol):
    """Matches the first line of a multiline message."""

    def search(self, text: str, /) -> object: ...


@dataclass(slots=True)
class _Pending:
    """The lines of an incomplete message."""

    time: str
    start: Point
    since: float
    """When the last line was added."""
    texts: list[bytes] = field(default_factory=list)
    size: int = 0
    partial: bool = False
    """Whether the last line is partial."""


class Joiner:
    """Joins the lines of one container's log. Call `feed` for each line and `flush` for timed-out messages."""

    def __init__(self, begins: Pattern | None = None) -> None:
        self._begins = begins
        self._pending: dict[str, _Pending] = {}
        self.malformed = 0

    def start(self) -> Point | None:
        """Return the position of the earliest pending message."""
        return min((pending.start for pending in self._pending.values()), default=None)

    def is_due(self, now: float) -> bool:
        """Return whether `flush` would yield a message."""
        return any(now - pending.since >= MAX_WAIT for pending in self._pending.values())

    def feed(self, raw: bytes, start: Point, now: float) -> Iterator[Message]:
        """Add one line, without its newline, and yield any completed messages."""
        parts = raw.split(b" ", 3)
        if len(parts) < 3 or parts[1] not in (b"stdout", b"stderr"):
            self.malformed += 1
            return
        stream, text = parts[1].decode(), parts[3] if len(parts) > 3 else b""
        pending = self._pending.get(stream)
        if pending is None or not pending.partial:
            if pending is not None and not self._is_continuation(text):
                yield self._complete(stream)
                pending = None
            if pending is not None:
                pending.texts.append(b"\n")
                pending.size += 1
        if pending is None:
            pending = self._pending[stream] = _Pending(parts[0].decode("latin-1"), start, now)
        pending.texts.append(text)
        pending.size += len(text)
        pending.since = now
        pending.partial = parts[2].partition(b":")[0] == b"P"
        if pending.size >= MAX_BYTES or not (pending.partial or self._begins):
            yield self._complete(stream)

    def flush(self, now: float) -> Iterator[Message]:
        """Yield the messages that have waited MAX_WAIT, even if they are incomplete."""
        for stream in [stream for stream, pending in self._pending.items() if now - pending.since >= MAX_WAIT]:
            yield self._complete(stream)

    def _is_continuation(self, text: bytes) -> bool:
        return self._begins is not None and not self._begins.search(text.decode(errors="replace"))

    def _complete(self, stream: str) -> Message:
        pending = self._pending.pop(stream)
        return Message(pending.time, stream, b"".join(pending.texts), pending.start)
