"""Events are counted, combined and limited, as client-go does."""

from typing import Any

from cluster.client.events import AGGREGATE_AFTER, BURST, Correlator


def event(message: str, name: str = "e") -> dict[str, Any]:
    return {
        "metadata": {"name": name},
        "involvedObject": {"kind": "Pod", "namespace": "ns", "name": "web", "uid": "u"},
        "source": {"component": "test"},
        "type": "Warning",
        "reason": "Failed",
        "message": message,
        "firstTimestamp": "2026-01-01T00:00:00Z",
    }


def test_repeated_event_increments_count_of_first() -> None:
    correlator = Correlator(lambda: 0.0)
    correlator.correlate(event("disk full", "first"))

    again = correlator.correlate(event("disk full", "second"))

    assert again is not None
    assert (again[1].name, again[1].count) == ("first", 2)


def test_events_differing_only_in_message_are_combined() -> None:
    correlator = Correlator(lambda: 0.0)
    for number in range(AGGREGATE_AFTER - 1):
        correlator.correlate(event(f"try {number}"))

    combined = [correlator.correlate(event(f"try {number}")) for number in (100, 101)]

    assert [c and c[0]["message"][:32] for c in combined] == ["(combined from similar events): "] * 2
    assert [c and c[1].count for c in combined] == [2, 2]


def test_events_are_rate_limited_per_object_and_resume_later() -> None:
    now = [0.0]
    correlator = Correlator(lambda: now[0])
    sent = [correlator.correlate(event("again")) for _ in range(BURST + 5)]
    assert sum(s is not None for s in sent) == BURST

    now[0] = 301.0

    assert correlator.correlate(event("again")) is not None


def test_normal_events_do_not_rate_limit_warnings() -> None:
    correlator = Correlator(lambda: 0.0)
    for _ in range(BURST):
        correlator.correlate({**event("pulled"), "type": "Normal"})

    assert correlator.correlate(event("it crashes")) is not None
