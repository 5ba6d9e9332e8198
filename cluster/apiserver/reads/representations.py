"""
Encodes objects for responses: in full, as PartialObjectMetadata or as Table rows.

Full objects are spliced from cached bytes; the other two forms are built from decoded objects.
"""

import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.api import printers
from cluster.apiserver.negotiation import OBJECT, PARTIAL, View
from cluster.apiserver.reads.table_rows import encoded_cells
from cluster.apiserver.registry.kinds import Kind
from cluster.machinery.objects import Object
from cluster.store.encoding import Entry


@dataclass(frozen=True, slots=True)
class ListMeta:
    revision: int
    continue_token: str = ""
    remaining: int = 0
    """Omitted if 0. The count is known only for lists without selectors."""

    def encode(self, *, custom: bool = False) -> bytes:
        """Encode the metadata. Lists of custom resources always include `continue`."""
        meta: Object = {"resourceVersion": str(self.revision)}
        if self.continue_token or custom:
            meta["continue"] = self.continue_token
        if self.remaining > 0:
            meta["remainingItemCount"] = self.remaining
        return orjson.dumps(meta)


_TEMPLATE_GENERATION = b"deprecated.daemonset.template.generation"
"""An upstream annotation that appears in an encoded DaemonSet, but not in its PartialObjectMetadata."""


def _metadata(entry: Entry) -> bytes:
    found = entry.metadata_bytes
    if _TEMPLATE_GENERATION not in found:
        return found
    metadata = orjson.loads(found)
    annotations = metadata.get("annotations") or {}
    annotations.pop(_TEMPLATE_GENERATION.decode(), None)
    if not annotations:
        metadata.pop("annotations", None)
    return orjson.dumps(metadata)


def _partial(entry: Entry, version: str) -> bytes:
    return b'{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/%s","metadata":%s}' % (
        version.encode(),
        _metadata(entry),
    )


def _row(kind: Kind, entry: Entry, view: View, include: str, now: float) -> bytes:
    cells = encoded_cells(kind, entry, now)
    if include == "Object":
        shown = kind.encode(entry)
    elif include == "None":
        return b'{"cells":%s,"object":null}' % cells
    else:
        shown = _partial(entry, view.version)
    return b'{"cells":%s,"object":%s}' % (cells, shown)


def _table(meta: bytes, view: View, columns: list[dict[str, Any]] | None, rows: list[bytes] | None) -> bytes:
    return b'{"kind":"Table","apiVersion":"meta.k8s.io/%s","metadata":%s,"columnDefinitions":%s,"rows":%s}' % (
        view.version.encode(),
        meta,
        orjson.dumps(columns),
        b"null" if rows is None else b"[%s]" % b",".join(rows),
    )


def one(kind: Kind, entry: Entry, view: View, include: str = "", *, headers: bool = True) -> bytes:
    """Encode one object. Without `headers`, omit the column definitions, as in a watch's later events."""
    if view.shape == OBJECT:
        return kind.encode(entry)
    if view.shape == PARTIAL:
        return _partial(entry, view.version)
    meta = b'{"resourceVersion":"%d"}' % entry.revision
    columns = printers.columns(kind.resource) if headers else None
    return _table(meta, view, columns, [_row(kind, entry, view, include, time.time())])


def join(kind: Kind, entries: Iterable[Entry]) -> bytes:
    """Join the encoded items of a list."""
    if not kind.custom and kind.convert is None:
        return b",".join([entry.item for entry in entries])
    return b",".join([kind.item(entry) for entry in entries])


def many(kind: Kind, entries: Iterable[Entry], meta: ListMeta, view: View, include: str = "") -> bytes:
    """Encode a list of objects."""
    if view.shape == OBJECT:
        return b'%s%s,"items":[%s]}' % (kind.list_head, meta.encode(custom=kind.custom), join(kind, entries))
    if view.shape == PARTIAL:
        items = [
            b'{"metadata":%s}' % _metadata(entry) if view.bare_items else _partial(entry, view.version)
            for entry in entries
        ]
        return b'{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/%s","metadata":%s,"items":%s}' % (
            view.version.encode(),
            meta.encode(),
            b"[%s]" % b",".join(items) if items else b"null",
        )
    now = time.time()
    if order := printers.order(kind.resource):
        entries = sorted(entries, key=lambda entry: order(kind.decode(entry)))
    rows = [_row(kind, entry, view, include, now) for entry in entries]
    shown = rows if rows or printers.has_rows(kind.resource) else None
    return _table(meta.encode(), view, printers.columns(kind.resource), shown)


def bookmark(kind: Kind, revision: int, view: View, *, initial_end: bool = False) -> bytes:
    """Encode the object of a BOOKMARK event, which contains only the resourceVersion."""
    metadata: Object = {"resourceVersion": str(revision)}
    if initial_end:
        metadata["annotations"] = {"k8s.io/initial-events-end": "true"}
    if view.shape == OBJECT:
        api_version, name = kind.resource.api_version, kind.resource.kind
    elif view.shape == PARTIAL:
        api_version, name = f"meta.k8s.io/{view.version}", "PartialObjectMetadata"
    else:
        shown = {"kind": "PartialObjectMetadata", "apiVersion": f"meta.k8s.io/{view.version}", "metadata": metadata}
        row = orjson.dumps({"cells": [], "object": shown})
        return _table(orjson.dumps({"resourceVersion": str(revision)}), view, None, [row])
    return orjson.dumps({"kind": name, "apiVersion": api_version, "metadata": metadata})
