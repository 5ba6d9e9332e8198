"""
Check against etcd's log that every watch delivered all events, once and in order.

The properties are etcd's own: ordered, unique, reliable, resumable and bookmarkable. With a selector, an object that
starts to match is ADDED and one that stops matching is DELETED.
"""

import bisect
from collections.abc import Iterator

from tests.histories.operations import Event, Stored, WatchSession
from tests.histories.timeline import Timeline


def check(sessions: list[WatchSession], timeline: Timeline) -> Iterator[str]:
    reported = {color: list(_expected_events(timeline, color)) for color in {session.color for session in sessions}}
    for session in sessions:
        yield from _session(session, timeline, reported[session.color])


ExpectedEvent = tuple[int, str, str, str]
"""revision, type, name, mark"""


def last_revision(timeline: Timeline, color: str) -> int:
    """Return the revision of the last event that a watch for one color must deliver."""
    return max((event[0] for event in _expected_events(timeline, color)), default=0)


def _expected_events(timeline: Timeline, color: str) -> Iterator[ExpectedEvent]:
    """Yield all events that a watch for one color must deliver, from the first revision."""

    def matches(stored: Stored | None) -> bool:
        return stored is not None and not stored.deleted and color in ("", stored.color)

    for stored in timeline.log:
        before = timeline.before(stored)
        now, was = matches(stored), matches(before)
        if now:
            yield stored.revision, "MODIFIED" if was else "ADDED", stored.name, stored.mark
        elif was and before is not None:
            yield stored.revision, "DELETED", stored.name, before.mark


def _session(session: WatchSession, timeline: Timeline, reported: list[ExpectedEvent]) -> Iterator[str]:
    events = list(session.events)
    if events and events[0].kind == "ERROR":
        if events[0].revision != 410 or len(events) > 1:
            yield f"an error in place of events ({events[0].revision}): {session}"
        return
    since = session.since
    if not since:
        ended = next((at for at, event in enumerate(events) if event.initial_end), None)
        if ended is None:
            return  # the watch broke during the initial state, which is allowed
        since = events[ended].revision
        yield from _initial_state(session, timeline, events[:ended], since)
        events = events[ended + 1 :]
    yield from _changes(session, events, reported, since)


def _initial_state(session: WatchSession, timeline: Timeline, events: list[Event], revision: int) -> Iterator[str]:
    state = timeline.state(revision)
    expected = {(name, s.revision, s.mark) for name, s in state.items() if session.color in ("", s.color)}
    actual = [(e.seen.name, e.seen.revision, e.seen.mark) for e in events if e.seen is not None]
    if any(event.kind != "ADDED" for event in events):
        yield f"the initial state contains {sorted({event.kind for event in events})}: {session}"
    if set(actual) != expected or len(actual) != len(expected):
        yield f"the initial state at {revision} differs in {sorted(expected ^ set(actual))[:4]}: {session}"


def _changes(session: WatchSession, events: list[Event], reported: list[ExpectedEvent], since: int) -> Iterator[str]:
    revisions = [entry[0] for entry in reported]
    at = bisect.bisect_right(revisions, since)
    for event in events:
        if event.kind == "ERROR":
            return
        if event.kind == "BOOKMARK":
            if at < len(reported) and reported[at][0] <= event.revision:
                yield f"a bookmark at {event.revision} before the change {reported[at]}: {session}"
                return
            continue
        seen = event.seen
        got = (seen.revision, event.kind, seen.name, seen.mark) if seen is not None else None
        if at >= len(reported) or got != reported[at]:
            yield f"received {got} where {reported[at] if at < len(reported) else 'nothing'} was next: {session}"
            return
        at += 1
    if session.live_at_end and at < len(reported):
        yield f"{len(reported) - at} changes were never delivered, the first is {reported[at]}: {session}"
