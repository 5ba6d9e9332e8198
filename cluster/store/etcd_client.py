"""
A minimal etcd client for the object store, with endpoint failover and TLS.

A read moves to the next endpoint when one does not respond. A write is retried elsewhere only if it was certainly not
applied, because a retried create would conflict with its own first attempt. Watches use a separate channel, so that a
burst of events does not delay requests.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import DecodeError

from cluster.net.grpc.channel import Channel, TlsFiles
from cluster.net.grpc.errors import GrpcError
from cluster.store.backend import StoreError, WatchControl
from cluster.store.etcd_progress import filter_to_range, has_reliable_progress
from cluster.store.generated import etcd_pb2 as pb

REQUEST_TIMEOUT = 10.0
"""Seconds for one write on one endpoint."""
READ_TIMEOUT = 2.0
"""The timeout in seconds for a read on one endpoint while others remain to be tried."""
COMMIT_TIMEOUT = 3.0
"""The timeout in seconds for a retryable write. etcd itself waits 7 s for a proposal lost with a dead leader."""
WATCH_OPEN_TIMEOUT = 2.0
"""The timeout in seconds for a member to confirm a watch."""
_REQUIRE_LEADER = (("hasleader", "true"),)
"""Makes a member without a leader end the watch instead of going silent."""
_ASK_PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()

KEEPALIVE = 6.0
"""Idle seconds before a keepalive ping. etcd allows one ping every 5 s."""
MAX_MESSAGE = 2**31
"""The maximum message size in bytes. A page has up to 2,000 objects, each possibly over a megabyte."""

_UNARY = {
    "Range": ("/etcdserverpb.KV/Range", pb.RangeResponse.FromString),
    "Txn": ("/etcdserverpb.KV/Txn", pb.TxnResponse.FromString),
    "DeleteRange": ("/etcdserverpb.KV/DeleteRange", pb.DeleteRangeResponse.FromString),
    "Compact": ("/etcdserverpb.KV/Compact", pb.CompactionResponse.FromString),
    "LeaseGrant": ("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantResponse.FromString),
    "LeaseRevoke": ("/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeResponse.FromString),
    "Status": ("/etcdserverpb.Maintenance/Status", pb.StatusResponse.FromString),
}
_READS = frozenset({"Range", "Status"})

# etcd errors that mean a request was rejected before anything was written.
_SURELY_NOT_EXECUTED = ("etcdserver: no leader", "not leader", "etcdserver: too many requests")
_FAILOVER_CODES = frozenset({"UNAVAILABLE", "DEADLINE_EXCEEDED"})
_OUTCOME_UNKNOWN = _FAILOVER_CODES | {"CANCELLED", "UNKNOWN", "INTERNAL", "ABORTED", "DATA_LOSS"}
"""Any other code is a definite rejection by etcd."""


class EtcdError(StoreError):
    """etcd rejected a request or did not respond."""


@dataclass(frozen=True, slots=True)
class EtcdTLS:
    """The client's TLS files. If all are empty, connections are plaintext."""

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""


def _target(url: str) -> str:
    return url if url.startswith("unix:") else url.split("://", 1)[-1].rstrip("/")


class EtcdClient:
    """An etcd backend. Use it from one event loop and `close` it when done."""

    def __init__(self, endpoints: Sequence[str], tls: EtcdTLS | None = None) -> None:
        if not endpoints:
            raise ValueError("no etcd endpoint given; pass --etcd-servers=https://HOST:2379,…")
        files = tls or EtcdTLS()
        self._tls = TlsFiles(files.ca_file, files.cert_file, files.key_file)
        self._urls = list(endpoints)
        self._channels = [self._channel(url) for url in endpoints]
        self._closing: set[asyncio.Task[None]] = set()
        """Tasks that close the channels to removed etcd members after their calls have finished."""
        self._current = 0
        self._watching: dict[str, Callable[[], None]] = {}
        """For each member with an open watch, a function that ends the watch."""

    def _channel(self, url: str) -> Channel:
        tls = self._tls if url.startswith("https://") else None
        return Channel(_target(url), tls, max_message=MAX_MESSAGE, keepalive=KEEPALIVE)

    async def close(self) -> None:
        for leaving in self._closing:
            leaving.cancel()
        await asyncio.gather(*self._closing, return_exceptions=True)
        for channel in self._channels:
            await channel.close()

    def use_endpoints(self, endpoints: Sequence[str]) -> None:
        """
        Replace the endpoints. Raises ValueError if the list is empty.

        Connections to remaining members are kept. Calls to removed members finish normally, and their watches move.
        """
        if not endpoints:
            raise ValueError("the list of etcd endpoints is empty")
        existing = dict(zip(self._urls, self._channels, strict=True))
        current = self._urls[self._current]
        self._urls = list(endpoints)
        self._channels = [existing.pop(url) if url in existing else self._channel(url) for url in self._urls]
        self._current = self._urls.index(current) if current in self._urls else 0
        for url, channel in existing.items():
            if abandon := self._watching.get(url):
                abandon()
            task = asyncio.get_running_loop().create_task(_close_later(channel), name=f"leave {url}")
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    async def use_new_certificate(self) -> None:
        """Reload the client certificate. New connections use it; running calls finish on the old connections."""
        for channel in self._channels:
            channel.renew(REQUEST_TIMEOUT)

    @property
    def endpoints(self) -> int:
        return len(self._urls)

    async def _call(self, method: str, request: Any) -> Any:
        return (await self._call_with_failover(method, request, READ_TIMEOUT if method in _READS else 0.0))[0]

    async def _call_with_failover(self, method: str, request: Any, repeat_after: float) -> tuple[Any, bool]:
        """
        Make a unary call, starting with the endpoint that responded last. Raises EtcdError.

        `repeat_after` is the timeout in seconds after which a retryable call moves to the next endpoint, or 0 if the
        call must not run twice. Returns the response, and whether an earlier attempt may have been applied.
        """
        path, decode = _UNARY[method]
        message = request.SerializeToString()
        repeated = False
        last_try = len(self._urls) - 1
        for attempt in range(last_try + 1):
            at = self._current
            url, channel = self._urls[at], self._channels[at]
            timeout = repeat_after if repeat_after and attempt < last_try else REQUEST_TIMEOUT
            try:
                return decode(await channel.unary(path, message, timeout)), repeated
            except GrpcError as error:
                rejection = _translate(error, url, method)
                rejected = error.code in _FAILOVER_CODES
                if rejected:
                    self._fail_over(url)
                repeated = repeated or rejection.ambiguous
                if not rejected or attempt == last_try or (rejection.ambiguous and not repeat_after):
                    # Whatever this attempt's outcome, an earlier one may have been applied.
                    rejection.ambiguous = repeated
                    raise rejection from error
            except DecodeError as error:
                detail = f"etcd at {url}, {method}: cannot decode the response: {error}"
                raise EtcdError(detail, ambiguous=True) from error
        raise AssertionError("unreachable")

    def _fail_over(self, url: str) -> None:
        """Fail over from an unresponsive member: send requests to the next one and end its watch."""
        self._next_endpoint(url)
        abandon = self._watching.get(url)
        if abandon is not None:
            abandon()

    def _next_endpoint(self, url: str) -> None:
        """Switch to the next endpoint, unless that has already happened."""
        if self._urls[self._current] == url:
            self._current = (self._current + 1) % len(self._urls)

    async def range(
        self,
        key: bytes,
        end: bytes = b"",
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
    ) -> Any:
        """A linearizable read of one key, or of [key, end), now or as of `revision`."""
        return await self._call(
            "Range",
            pb.RangeRequest(
                key=key, range_end=end, limit=limit, revision=revision, keys_only=keys_only, count_only=count_only
            ),
        )

    async def txn(self, compare: Sequence[Any], success: Sequence[Any], failure: Sequence[Any] = ()) -> Any:
        return await self._call("Txn", pb.TxnRequest(compare=compare, success=success, failure=failure))

    async def commit(self, compare: Sequence[Any], success: Sequence[Any], failure: Sequence[Any]) -> tuple[Any, bool]:
        """
        Run a transaction and retry it if its outcome is unknown. Its comparisons must fail once it has been applied.

        Returns the last attempt's response, and whether an earlier attempt may have been applied.
        """
        request = pb.TxnRequest(compare=compare, success=success, failure=failure)
        return await self._call_with_failover("Txn", request, COMMIT_TIMEOUT)

    async def delete(self, key: bytes, end: bytes = b"") -> Any:
        return await self._call("DeleteRange", pb.DeleteRangeRequest(key=key, range_end=end))

    async def compact(self, revision: int) -> None:
        await self._call("Compact", pb.CompactionRequest(revision=revision))

    async def grant_lease(self, seconds: int) -> int:
        response = await self._call("LeaseGrant", pb.LeaseGrantRequest(ttl=seconds))
        return int(response.id)

    async def status(self) -> Any:
        return await self._call("Status", pb.StatusRequest())

    async def current_revision(self) -> int:
        """The store's revision at some moment after the call: a quorum read that carries no data."""
        response = await self._call("Range", pb.RangeRequest(key=b"\0", count_only=True))
        return int(response.header.revision)

    async def watch(
        self, key: bytes, end: bytes, start_revision: int, on_open: Callable[[WatchControl], None]
    ) -> AsyncIterator[Any]:
        """
        Yields WatchResponses from `start_revision` on, until the stream breaks (EtcdError) or the caller stops.

        After a break the next watch goes to another member.
        """
        url = self._urls[self._current]
        channel = self._channel(url)
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(WATCH_OPEN_TIMEOUT) as deadline:

                def abandon() -> None:
                    if self._watching.get(url) is abandon and not deadline.expired():
                        deadline.reschedule(loop.time())

                path, decode = _UNARY["Status"]
                status = decode(await channel.unary(path, b"", WATCH_OPEN_TIMEOUT))
                watch_all_keys = not has_reliable_progress(status.version)
                create = pb.WatchCreateRequest(
                    key=b"\0" if watch_all_keys else key,
                    range_end=b"\0" if watch_all_keys else end,
                    start_revision=start_revision,
                    progress_notify=not watch_all_keys,
                    fragment=True,
                )
                stream = await channel.stream(
                    "/etcdserverpb.Watch/Watch",
                    pb.WatchRequest(create_request=create).SerializeToString(),
                    WATCH_OPEN_TIMEOUT,
                    metadata=_REQUIRE_LEADER,
                )

                async def ask_progress() -> None:
                    stream.send(_ASK_PROGRESS)

                self._watching[url] = abandon
                async for message in stream:
                    response = pb.WatchResponse.FromString(message)
                    if response.canceled:
                        raise EtcdError(
                            f"etcd ended the watch at revision {response.compact_revision}: {response.cancel_reason}",
                            compacted=response.compact_revision > 0,
                        )
                    if response.created:
                        deadline.reschedule(None)
                        on_open(WatchControl(ask_progress, abandon))
                    if not watch_all_keys or response.created:
                        yield response
                    else:
                        for part in filter_to_range(response, key, end):
                            yield part
                raise EtcdError(f"etcd at {url} closed the watch")
        except TimeoutError:
            raise EtcdError(f"etcd at {url} is not responding on the watch") from None
        except GrpcError as error:
            raise _translate(error, url, "Watch") from error
        except DecodeError as error:
            raise EtcdError(f"etcd at {url} sent an invalid watch response: {error}") from error
        finally:
            self._watching.pop(url, None)
            # The next watch starts immediately and is more likely to succeed on another member.
            self._next_endpoint(url)
            await channel.close()


async def _close_later(channel: Channel) -> None:
    """Close a channel after its longest possible call has finished."""
    try:
        await asyncio.sleep(REQUEST_TIMEOUT)
    finally:
        await channel.close()


def _translate(error: GrpcError, url: str, method: str) -> EtcdError:
    lowered = error.details.lower()
    rejected = not error.processed or any(mark in lowered for mark in _SURELY_NOT_EXECUTED)
    return EtcdError(
        f"etcd at {url}, {method}: {error}",
        ambiguous=error.code in _OUTCOME_UNKNOWN and not rejected,
        compacted="required revision has been compacted" in lowered,
        full="database space exceeded" in lowered,
    )
