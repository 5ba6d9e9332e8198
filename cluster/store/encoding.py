"""
Keep objects as encoded bytes, so that responses are concatenated instead of encoded again.

A stored value is JSON without a resourceVersion and starts with `{"kind":K,"apiVersion":V,"metadata":{…`. An `Entry`
keeps it as `item`: the same bytes without kind and apiVersion and with the resourceVersion added, as a list item of a
built-in kind appears. The complete object is `item` with a fixed prefix per kind.
"""

import sys

import msgspec
import orjson

from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object

_METADATA = b',"metadata":{'


class Metadata(msgspec.Struct, frozen=True):
    """The metadata fields needed for selectors and lookups."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] | None = None


class _Header(msgspec.Struct, frozen=True):
    metadata: Metadata


_NO_LABELS: dict[str, str] = {}
_kinds: Memo[bytes, tuple[str, str]] = Memo("stored_kinds", 1 * MIB)
_label_sets: Memo[tuple[tuple[str, str], ...], dict[str, str]] = Memo("label_sets", 4 * MIB)


def _kind_of(head: bytes) -> tuple[str, str]:
    """Return (kind, apiVersion) from the start of a value."""
    known = _kinds.get(head)
    if known is None:
        first = orjson.loads(head + b"}")
        known = _kinds.put(head, (sys.intern(str(first["kind"])), sys.intern(str(first["apiVersion"]))))
    return known


def _intern_labels(labels: dict[str, str]) -> dict[str, str]:
    """Return a shared dictionary for these labels. The Pods of one controller have identical labels."""
    key = tuple(labels.items())
    known = _label_sets.get(key)
    if known is None:
        known = {sys.intern(name): value for name, value in key}
        _label_sets.put(key, known, 300 + 800 * len(key))  # validation limits the length of a label
    return known


_decode_header = msgspec.json.Decoder(_Header).decode


def encode_stored(obj: Object) -> bytes:
    """Encode an object for etcd: the first three keys in a fixed order, and no resourceVersion."""
    metadata = obj["metadata"]
    if "resourceVersion" in metadata or "selfLink" in metadata:
        metadata = {k: v for k, v in metadata.items() if k not in ("resourceVersion", "selfLink")}
    ordered: Object = {"kind": obj["kind"], "apiVersion": obj["apiVersion"], "metadata": metadata, **obj}
    ordered["metadata"] = metadata
    return orjson.dumps(ordered)


class Entry:
    """One object at one revision, as bytes, with the fields that selectors need. Shared and immutable."""

    __slots__ = (
        "_decoded", "api_version", "fields", "item", "kind", "labels", "name", "namespace", "revision", "row",
        "served_as_stored", "uid",
    )  # fmt: skip

    def __init__(self, value: bytes, revision: int) -> None:
        self.revision = revision
        self._decoded: Object | None = None
        self.fields: dict[str, str] | None = None
        """The values for field selectors, computed on first use."""
        self.row: object = None
        """The object's Table row, computed on first use."""
        self.served_as_stored = 0
        """The `Kind.id` of a custom kind whose schema is known to neither prune nor default this object."""
        head, separator, tail = value.partition(_METADATA)
        if not separator or len(head) > 200 or not head.startswith(b'{"kind":"') or b'"apiVersion"' not in head:
            # Written by another API server with a different key order: re-encode it once.
            obj = orjson.loads(value)
            head, _, tail = encode_stored(obj).partition(_METADATA)
        self.kind, self.api_version = _kind_of(head)
        # Revision 0 marks an object that was never stored, such as a dry-run result. It has no resourceVersion.
        spliced = b'"resourceVersion":"%d",' % revision if revision else b""
        self.item = b'{"metadata":{' + spliced + tail
        metadata = _decode_header(self.item).metadata
        self.name = metadata.name
        self.namespace = sys.intern(metadata.namespace)
        self.uid = metadata.uid
        self.labels = _intern_labels(metadata.labels) if metadata.labels else _NO_LABELS

    @classmethod
    def of(cls, obj: Object, value: bytes, revision: int) -> "Entry":
        """Build an entry from an object and its `encode_stored` value, without parsing the value."""
        entry = cls.__new__(cls)
        entry.revision = revision
        entry._decoded = entry.fields = entry.row = None
        entry.served_as_stored = 0
        entry.kind, entry.api_version = obj["kind"], obj["apiVersion"]
        _, _, tail = value.partition(_METADATA)
        entry.item = b'{"metadata":{"resourceVersion":"%d",%b' % (revision, tail)
        metadata = obj["metadata"]
        entry.name = metadata.get("name") or ""
        entry.namespace = metadata.get("namespace") or ""
        entry.uid = metadata.get("uid") or ""
        entry.labels = dict(metadata.get("labels") or ())
        return entry

    @property
    def object_bytes(self) -> bytes:
        """The complete object, as a GET returns it."""
        return b'{"kind":"%s","apiVersion":"%s",' % (self.kind.encode(), self.api_version.encode()) + self.item[1:]

    @property
    def metadata_bytes(self) -> bytes:
        """The value of `metadata` alone."""
        return bytes(_decode_raw(self.item).metadata)

    def decode(self) -> Object:
        """A copy of the object that the caller may change."""
        obj: Object = orjson.loads(self.item)
        return {"kind": self.kind, "apiVersion": self.api_version, **obj}

    @property
    def shared(self) -> Object:
        """The decoded object, shared by all readers. Do not modify it."""
        if self._decoded is None:
            self._decoded = self.decode()
        return self._decoded

    def drop_derived(self) -> None:
        """Release what was computed from the bytes and is rarely needed again once the object has been replaced."""
        self._decoded = self.row = None

    @property
    def size(self) -> int:
        """The bytes that the object takes, without the entry itself."""
        return len(self.item) + 150 * len(self.labels)

    @property
    def value(self) -> bytes:
        """The stored form, as produced by `encode_stored`."""
        _, _, tail = self.item.partition(b",")
        return b'{"kind":"%s","apiVersion":"%s"%s' % (self.kind.encode(), self.api_version.encode(), _METADATA + tail)

    def at_revision(self, revision: int) -> "Entry":
        """Return the same object at another revision, as a DELETED event carries it."""
        return Entry(self.value, revision)


class _RawMetadata(msgspec.Struct):
    metadata: msgspec.Raw


_decode_raw = msgspec.json.Decoder(_RawMetadata).decode
