"""Reassembling application messages from CRI log lines."""

import re

from cluster.log_shipper.lines import MAX_BYTES, MAX_WAIT, Joiner, Point

T = b"2026-12-22T06:00:00.123456789Z"


def feed(joiner: Joiner, *lines: bytes, now: float = 0.0) -> list[tuple[str, bytes, int]]:
    joined = [m for number, line in enumerate(lines) for m in joiner.feed(T + b" " + line, Point(0, number), now)]
    return [(message.stream, message.text, message.start.offset) for message in joined]


def test_partial_lines_are_joined_per_stream() -> None:
    joiner = Joiner()
    assert feed(joiner, b"stdout P one ", b"stderr F other", b"stdout F:tag two", b"stdout F ") == [
        ("stderr", b"other", 1),
        ("stdout", b"one two", 0),
        ("stdout", b"", 3),
    ]
    assert joiner.start() is None


def test_restart_resumes_at_pending_message() -> None:
    joiner = Joiner()
    feed(joiner, b"stdout P one ", b"stderr F other")
    assert joiner.start() == Point(0, 0)
    assert not list(joiner.flush(MAX_WAIT / 2))
    assert [message.text for message in joiner.flush(MAX_WAIT)] == [b"one "]


def test_multiline_message_ends_at_next_match() -> None:
    joiner = Joiner(re.compile(r"^\d{4}-"))
    lines = (b"stdout F 2026-1 failed", b"stdout F   at a", b"stdout P   at ", b"stdout F b", b"stdout F 2026-2 ok")
    assert feed(joiner, *lines) == [("stdout", b"2026-1 failed\n  at a\n  at b", 0)]
    assert [message.text for message in joiner.flush(MAX_WAIT)] == [b"2026-2 ok"]


def test_oversized_message_is_split_without_loss() -> None:
    joiner, part = Joiner(), b"x" * 16384
    texts = [text for _, text, _ in feed(joiner, *[b"stdout P " + part] * 65, b"stdout F end")]
    assert [len(text) for text in texts] == [MAX_BYTES, 16384 + 3]


def test_malformed_lines_are_counted() -> None:
    joiner = Joiner()
    assert not list(joiner.feed(b"{}", Point(0, 0), 0.0))
    assert not feed(joiner, b"stdin F x")
    assert joiner.malformed == 2
