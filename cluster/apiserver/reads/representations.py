"""
Encodes objects for responses: in full, as PartialObjectMetadata or as Table rows.

Full objects are spliced from cached bytes; the other two forms are built from decoded objects.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.api import printers
from cluster.apiserver.negotiation import OBJECT, PARTIAL, TABLE, View
from cluster.apiserver.reads.table_rows import encoded_cells, encoded_metadata, is_printed
from cluster.apiserver.registry.kinds import Kind
from cluster.clock import unix_time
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
    encoded = encoded_metadata(entry)
    if entry.kind != "DaemonSet" or _TEMPLATE_GENERATION not in encoded:
        return encoded
    metadata = orjson.loads(encoded)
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


def _rows(kind: Kind, entries: Iterable[Entry], view: View, include: str) -> list[bytes]:
    """Return the encoded rows in parts, so that the large ones are copied only once."""
    now = unix_time()
    shown: Callable[[Entry], bytes] = _metadata
    before = (
        b',"object":{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/%s","metadata":' % view.version.encode()
    )
    after = b"}}"
    if include in ("Object", "None"):
        before, shown, after = b',"object":', kind.encode if include == "Object" else lambda _: b"null", b"}"
    parts: list[bytes] = []
    for entry in entries:
        parts += (b',{"cells":', encoded_cells(kind, entry, now), before, shown(entry), after)
    if parts:
        parts[0] = parts[0].removeprefix(b",")
    return parts


def _table(meta: bytes, view: View, columns: list[dict[str, Any]] | None, rows: list[bytes] | None) -> bytes:
    head = b'{"kind":"Table","apiVersion":"meta.k8s.io/%s","metadata":%s,"columnDefinitions":%s,"rows":' % (
        view.version.encode(),
        meta,
        orjson.dumps(columns),
    )
    return head + b"null}" if rows is None else b"".join([head, b"[", *rows, b"]}"])


def one(kind: Kind, entry: Entry, view: View, include: str = "", *, headers: bool = True) -> bytes:
    """Encode one object. Without `headers`, omit the column definitions, as in a watch's later events."""
    if view.shape == OBJECT:
        return kind.encode(entry)
    if view.shape == PARTIAL:
        return _partial(entry, view.version)
    meta = b'{"resourceVersion":"%d"}' % entry.revision
    columns = printers.columns(kind.resource) if headers else None
    return _table(meta, view, columns, _rows(kind, [entry], view, include))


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
    if order := printers.order(kind.resource):
        entries = sorted(entries, key=lambda entry: order(kind.decode(entry)))
    rows = _rows(kind, entries, view, include)
    shown = rows if rows or printers.has_rows(kind.resource) else None
    return _table(meta.encode(), view, printers.columns(kind.resource), shown)


def is_prepared(kind: Kind, entries: Sequence[Entry], view: View, include: str) -> bool:
    """Return whether `many` only has to join cached Table rows."""
    if view.shape != TABLE or include == "Object" or printers.order(kind.resource):
        return False
    return all(is_printed(kind, entry) for entry in entries)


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
