"""Tests that a ControllerRevision records whether its data had whitespace, because upstream compares raw JSON."""

import json
from typing import Any

import orjson
import pytest

from cluster.api import resources
from cluster.api.validation import validate_update
from cluster.apiserver.registry.revisions import RevisionKind
from cluster.apiserver.registry.strategy import Strategy
from cluster.machinery.objects import copy_object
from cluster.store.encoding import Entry, encode_stored
from cluster.store.watch_cache import WatchCache

REVISIONS = resources.named("controllerrevisions.apps")
KIND = RevisionKind(REVISIONS, "controllerrevisions", WatchCache("controllerrevisions"), Strategy(REVISIONS), "apps/v1")


def revision(data: Any) -> dict[str, Any]:
    metadata = {"name": "r", "namespace": "n", "uid": "u", "creationTimestamp": "2026-01-02T03:04:05Z"}
    return {"kind": "ControllerRevision", "apiVersion": "apps/v1", "metadata": metadata, "data": data, "revision": 1}


def stored(obj: dict[str, Any], body: bytes) -> Entry:
    KIND.inspect_body(obj, body)
    return Entry(encode_stored(KIND.to_storage(obj)), 7)


@pytest.mark.parametrize("data", [{"a": 1, "b": {"data": 'x "data": y'}}, {"é": "<b>"}, {}])
@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": ")])
def test_only_data_created_without_whitespace_can_be_patched(data: dict[str, Any], separators: tuple[str, str]) -> None:
    body = json.dumps(revision(data), separators=separators, ensure_ascii=False).encode()
    entry = stored(revision(data), body)
    old = KIND.decode(entry)
    again, patched = revision(data), copy_object(old)
    KIND.inspect_body(again, body)
    again["metadata"] |= {"resourceVersion": "7"}

    rejected = [str(error.field) for error in validate_update(REVISIONS, patched, old)]

    assert orjson.loads(KIND.encode(entry))["data"] == data
    assert validate_update(REVISIONS, again, old) == []
    assert rejected == (["data"] if separators[0] == ", " and data else [])
