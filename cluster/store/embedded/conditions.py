"""Evaluate transaction comparisons, and reject invalid transactions with etcd's error messages."""

from collections.abc import Container, Sequence
from typing import Any

from cluster.store.backend import StoreError
from cluster.store.generated import etcd_pb2 as pb

MAX_REQUEST_BYTES = 1_572_864
"""etcd's request size limit, enforced here so that both backends accept the same writes."""
_LARGER_AS_JSON = (b"/registry/configmaps/", b"/registry/secrets/")
"""The kinds whose 1 MiB of data can exceed that limit once it is escaped or in base64. Upstream stores protobuf."""

COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FUTURE = "etcdserver: mvcc: required revision is a future revision"
NO_SPACE = "etcdserver: mvcc: database space exceeded"
_DUPLICATE = "etcdserver: duplicate key given in txn request"

_COMPARED = {
    pb.Compare.VERSION: "version",
    pb.Compare.CREATE: "create_revision",
    pb.Compare.MOD: "mod_revision",
    pb.Compare.VALUE: "value",
    pb.Compare.LEASE: "lease",
}


def holds(compare: Any, current: Any | None) -> bool:
    """Evaluate a comparison. `current` is None for a missing key: its numbers are 0 and value comparisons fail."""
    if compare.target == pb.Compare.VALUE and current is None:
        return False
    name = _COMPARED[compare.target]
    actual = 0 if current is None else getattr(current, name)
    wanted = getattr(compare, name)
    if compare.result == pb.Compare.EQUAL:
        return bool(actual == wanted)
    if compare.result == pb.Compare.NOT_EQUAL:
        return bool(actual != wanted)
    return bool(actual > wanted) if compare.result == pb.Compare.GREATER else bool(actual < wanted)


def check(operations: Sequence[Any], leases: Container[int], *, accepts_puts: bool) -> list[int]:
    """Validate a transaction before anything is written, and return the revisions it reads at. Raises StoreError."""
    puts = [operation.request_put for operation in operations if operation.HasField("request_put")]
    spans = [o.request_delete_range for o in operations if o.HasField("request_delete_range")]
    keys = {put.key for put in puts}
    if b"" in keys:
        raise StoreError("etcdserver: key is not provided")
    if len(keys) < len(puts) or any(_covers(span, key) for span in spans for key in keys):
        raise StoreError(_DUPLICATE)
    if any(put.lease and put.lease not in leases for put in puts):
        raise StoreError("etcdserver: requested lease not found")
    limit = MAX_REQUEST_BYTES * (2 if any(put.key.startswith(_LARGER_AS_JSON) for put in puts) else 1)
    if sum(len(put.key) + len(put.value) for put in puts) > limit:
        raise StoreError("etcdserver: request is too large")
    if puts and not accepts_puts:
        raise StoreError(NO_SPACE, full=True)
    return [operation.request_range.revision for operation in operations if operation.HasField("request_range")]


def _covers(span: Any, key: bytes) -> bool:
    if not span.range_end:
        return bool(span.key == key)
    return bool(span.key <= key and (span.range_end == b"\0" or key < span.range_end))
