"""Watches on etcd versions with unreliable progress notifications."""

import pytest

from cluster.store.etcd_progress import filter_to_range, has_reliable_progress
from cluster.store.generated import etcd_pb2 as pb


@pytest.mark.parametrize(
    ("version", "trusted"),
    [
        ("3.4.23", False),
        ("3.4.31", True),
        ("3.5.12", False),
        ("3.5.16", True),
        ("3.6.13", True),
        ("4.0.0", True),
        ("3.6.0-rc.1", True),
        ("", False),
        ("unknown", False),
    ],
)
def test_versions_that_kube_apiserver_trusts_are_trusted(version: str, trusted: bool) -> None:
    assert has_reliable_progress(version) is trusted


def filtered(*events: tuple[bytes, int], fragment: bool = False) -> list[tuple[int, list[bytes]]]:
    """Return the revision and keys of each filtered response."""
    response = pb.WatchResponse(header=pb.ResponseHeader(revision=99), fragment=fragment)
    for key, revision in events:
        response.events.append(pb.Event(kv=pb.KeyValue(key=key, mod_revision=revision)))
    revisions = []
    for part in filter_to_range(response, b"/b/", b"/b0"):
        keys = [event.kv.key for event in part.events]
        revisions.append((part.events[-1].kv.mod_revision if keys else part.header.revision, keys))
    return revisions


def test_events_of_other_keys_become_progress() -> None:
    assert filtered((b"/a", 5), (b"/c", 6)) == [(6, [])]
    assert filtered((b"/b/x", 5), (b"/b/y", 6)) == [(6, [b"/b/x", b"/b/y"])]
    assert filtered((b"/a", 5), (b"/b/x", 6)) == [(6, [b"/b/x"])]
    assert filtered((b"/b/x", 5), (b"/c", 6)) == [(5, [b"/b/x"]), (6, [])]


def test_the_servers_own_progress_is_not_passed_on() -> None:
    assert filtered() == []


def test_fragment_produces_no_progress_notification() -> None:
    assert filtered((b"/b/x", 5), (b"/c", 6), fragment=True) == [(5, [b"/b/x"])]
