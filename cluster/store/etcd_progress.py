"""
Detect etcd versions with unreliable watch progress notifications, and work around them.

Old servers may send a progress notification before the events it covers, so a reader would miss those events. On such
servers the entire keyspace is watched: each revision then produces an event, which reports progress in order. Source:
etcd issue 15220; the versions are those that kube-apiserver requires (k8s.io/apiserver, pkg/storage/feature).
"""

import copy
from collections.abc import Iterator
from typing import Any

_SINCE_3_4, _SINCE_3_5 = (3, 4, 31), (3, 5, 13)


def has_reliable_progress(version: str) -> bool:
    """Return whether an etcd version such as 3.5.16 reports progress reliably. False if it cannot be parsed."""
    try:
        numbers = tuple(int(part) for part in version.partition("-")[0].split("."))
    except ValueError:
        return False
    return numbers >= _SINCE_3_5 or _SINCE_3_4 <= numbers < (3, 5)


def filter_to_range(response: Any, key: bytes, end: bytes) -> Iterator[Any]:
    """
    Filter a response of a watch on all keys down to what a watch on [key, end) would have delivered.

    Trailing events of other keys become one progress notification. The server's own notifications are dropped.
    """
    if not response.events:
        return
    newest = response.events[-1].kv.mod_revision
    in_range = [event for event in response.events if event.kv.key == key or (end and key <= event.kv.key < end)]
    if in_range:
        reported = copy.copy(response)
        reported.ClearField("events")
        reported.events.extend(in_range)
        yield reported
    if not response.fragment and (not in_range or in_range[-1].kv.mod_revision < newest):
        progress = copy.copy(response)
        progress.ClearField("events")
        progress.header.revision = newest
        yield progress
