"""
The storage backend interface: keys with revisions, transactions, leases and watches, as in etcd's v3 API.

`etcd_client` implements it over the network, and `embedded` in process for the single-process control plane. Callers
get a backend from `opening.open_backend` and do not depend on which one it is.

Responses and transaction parts are etcd's own protobuf messages. Converting them to dataclasses would add work for
every key on every write and event, and etcd's wire contract is already documented, tested and stable. The embedded
store builds the same messages cheaply in C. The Protocols below list the fields that callers may rely on.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from cluster.store.errors import StoreError as StoreError
from cluster.store.generated import etcd_pb2 as pb


@dataclass(frozen=True, slots=True)
class WatchControl:
    """The operations available on an open watch."""

    ask_progress: Callable[[], Awaitable[None]]
    """Requests a progress notification: a response without events that carries the watch's revision."""
    abandon: Callable[[], None]
    """Ends the watch with a StoreError, for use when the member seems unresponsive."""


class Header(Protocol):
    cluster_id: int
    """A changed cluster ID means a different history: the store was restored or replaced."""
    revision: int
    """The store's revision at the time of the response. For a write, the revision of that write."""


class KeyValue(Protocol):
    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    """The number of writes to the key since its creation, starting at 1."""
    lease: int


class RangeResponse(Protocol):
    header: Header
    kvs: Sequence[KeyValue]
    more: bool
    """Whether the limit truncated the result."""
    count: int
    """The number of keys in the range, ignoring the limit."""


class TxnResponse(Protocol):
    header: Header
    succeeded: bool
    responses: Sequence[Any]
    """One response per request of the executed branch, in order: `response_range`, `response_put`, …"""


class Event(Protocol):
    type: int
    """pb.Event.PUT or pb.Event.DELETE; the `kv` of the latter has a key and a mod_revision only."""
    kv: KeyValue


class WatchResponse(Protocol):
    header: Header
    created: bool
    """True in the first response, which confirms the watch."""
    fragment: bool
    """Whether more events of the same revision follow in the next response."""
    events: Sequence[Event]
    """The events in revision order. A response without events, other than the first, is a progress notification."""


class Backend(Protocol):
    """
    A key-value store. Use it from one event loop and `close` it when done.

    Every call may raise StoreError. Ranges exclude `end`. An empty `end` selects one key, and an `end` of one zero byte
    selects all keys from `key` on.
    """

    async def close(self) -> None: ...

    async def use_new_certificate(self) -> None:
        """Reload the client certificate after its files changed."""

    def use_endpoints(self, endpoints: Sequence[str]) -> None:
        """Replace the list of member endpoints. Raises ValueError if the list is not usable."""

    @property
    def endpoints(self) -> int:
        """The number of members that can serve a watch."""

    async def range(
        self,
        key: bytes,
        end: bytes = b"",
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
    ) -> RangeResponse:
        """Read keys in order, linearizably or at `revision`. A compacted revision raises with `compacted` set."""

    async def txn(self, compare: Sequence[Any], success: Sequence[Any], failure: Sequence[Any] = ()) -> TxnResponse:
        """
        Atomically run `success` if all comparisons are true, otherwise `failure`, in one revision.

        Build the parts with `compare_mod`, `put` and so on. After an `ambiguous` error the write may have been applied.
        """

    async def commit(
        self, compare: Sequence[Any], success: Sequence[Any], failure: Sequence[Any]
    ) -> tuple[TxnResponse, bool]:
        """
        Run a transaction and retry it if its outcome is unknown. Its comparisons must fail once it has been applied.

        Returns the last attempt's response, and whether an earlier attempt may have been applied.
        """

    async def delete(self, key: bytes, end: bytes = b"") -> Any:
        """Delete a key or range. The response's `deleted` is the number of deleted keys."""

    async def compact(self, revision: int) -> None:
        """Discard the history before `revision`."""

    async def grant_lease(self, seconds: int) -> int:
        """Create a lease. When it expires, its keys are deleted, with watch events."""

    async def status(self) -> Any:
        """`version` and `db_size` (bytes)."""

    async def current_revision(self) -> int:
        """The store's revision at some moment after the call: a quorum read that carries no data."""

    def watch(
        self, key: bytes, end: bytes, start_revision: int, on_open: Callable[[WatchControl], None]
    ) -> AsyncIterator[WatchResponse]:
        """
        Yield every change from `start_revision` on, until the watch fails (StoreError) or the caller stops.

        `on_open` is called once the watch is established. The changes of one revision arrive together; if they span
        several responses, all but the last have `fragment` set. A compacted start revision raises with `compacted` set.
        """


def range_end(prefix: bytes) -> bytes:
    """The first key after all that begin with `prefix`."""
    for at in range(len(prefix) - 1, -1, -1):
        if prefix[at] < 0xFF:
            return prefix[:at] + bytes([prefix[at] + 1])
    return b"\0"


def compare_mod(key: bytes, revision: int) -> Any:
    """True when the key was last written at `revision`; 0 means it does not exist."""
    return pb.Compare(key=key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=revision)


def compare_version(key: bytes, version: int) -> Any:
    return pb.Compare(key=key, target=pb.Compare.VERSION, result=pb.Compare.EQUAL, version=version)


def put(key: bytes, value: bytes, lease: int = 0) -> Any:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))


def get(key: bytes) -> Any:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))


def delete(key: bytes) -> Any:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
