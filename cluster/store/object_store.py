"""
Read and write objects in etcd. Each write is one transaction on one key, conditional on the revision read.

Used by the registry. See `keys` and `encoding` for the stored form, and `cacher` for reads from memory.
"""

import asyncio
import zlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.clock import monotonic
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.store import backend
from cluster.store.backend import Backend, StoreError
from cluster.store.encoding import Entry, encode_stored
from cluster.store.encryption import Encryption, UnreadableError, plain_entry
from cluster.store.keys import collection_prefix, object_key
from cluster.store.own_writes import OwnWrite, OwnWrites


class KeyExistsError(Exception):
    """The key to create already exists."""


class KeyMissingError(Exception):
    """The object does not exist."""


class RevisionConflictError(Exception):
    """The object has changed since it was read. `current` is its current state."""

    def __init__(self, key: str, current: Entry | None, *, stale: bool = False) -> None:
        super().__init__(f"{key} was modified concurrently")
        self.current = current
        self.stale = stale
        """Whether `current` is stored with an outdated encryption key or provider."""


class CompactedError(Exception):
    """The requested revision has been compacted."""


@dataclass(frozen=True, slots=True)
class Page:
    """Part of a collection as of one revision."""

    entries: list[Entry]
    revision: int
    remaining: int
    """The number of objects after this page."""


Change = Callable[[Entry], Awaitable[Object]]


class SharedLeases:
    """
    Leases for expiring objects. Objects written within a minute share one, since a lease costs a write of its own.
    """

    REUSE_SECONDS = 60
    MAX_OBJECTS = 1000

    def __init__(self, client: Backend) -> None:
        self._client = client
        self._lease, self._until, self._used, self._ttl = 0, 0.0, 0, 0
        self._lock = asyncio.Lock()

    async def lease(self, ttl: int) -> int:
        async with self._lock:
            now = monotonic()
            if self._lease == 0 or now > self._until or self._used >= self.MAX_OBJECTS or ttl != self._ttl:
                self._lease = await self._client.grant_lease(ttl + self.REUSE_SECONDS)
                self._until, self._used, self._ttl = now + self.REUSE_SECONDS, 0, ttl
            self._used += 1
            return self._lease


class ObjectStore:
    def __init__(
        self, client: Backend, encryption: Encryption | None = None, own_writes: OwnWrites | None = None
    ) -> None:
        """
        Create a store on a backend.

        Args:
            encryption: The encryption at rest, or None to store plaintext.
            own_writes: The write tracker of this store's cache, or None if there is no cache.
        """
        self._client = client
        self._encryption = encryption
        self._own_writes = own_writes
        self._leases = SharedLeases(client)

    async def get(self, place: str, namespace: str, name: str) -> Entry | None:
        """Get an object with a quorum read. Raises UnreadableError if no key decrypts it."""
        return (await self._read(place, namespace, name))[0]

    async def unreadable_revision(self, place: str, namespace: str, name: str) -> int | None:
        """Return the revision of an unreadable object, or None if it is readable. Raises KeyMissingError."""
        key = object_key(place, namespace, name)
        kvs = (await self._client.range(key.encode())).kvs
        if not kvs:
            raise KeyMissingError(key)
        try:
            self._decrypt(place, kvs[0])
        except UnreadableError:
            return int(kvs[0].mod_revision)
        return None

    async def _read(self, place: str, namespace: str, name: str) -> tuple[Entry | None, bool]:
        """Return the object, and whether its encryption is outdated."""
        response = await self._client.range(object_key(place, namespace, name).encode())
        kvs = response.kvs
        return self._decrypt(place, kvs[0]) if kvs else (None, False)

    def _decrypt(self, location: str, kv: Any) -> tuple[Entry, bool]:
        if self._encryption is None:
            return plain_entry(kv.key, kv.value, kv.mod_revision), False
        opened = self._encryption.open(location, kv.key, kv.value)
        return Entry(opened.plain, kv.mod_revision), opened.stale

    def _conflict(self, location: str, key: bytes, response: Any) -> RevisionConflictError:
        current, stale = self._decrypt(location, response.kvs[0]) if response.kvs else (None, False)
        return RevisionConflictError(key.decode(), current, stale=stale)

    async def create(self, place: str, namespace: str, name: str, obj: Object, ttl: int = 0) -> Entry:
        """Create an object that expires after `ttl` seconds, if set. Raises KeyExistsError."""
        key = object_key(place, namespace, name).encode()
        stored = await self._put(place, key, obj, encode_stored(obj), 0, ttl)
        if isinstance(stored, Entry):
            return stored
        raise KeyExistsError(key.decode())

    async def replace(self, place: str, namespace: str, name: str, obj: Object, revision: int, ttl: int = 0) -> Entry:
        """Replace an object if it is still at `revision`. Raises RevisionConflictError."""
        return await self._replace(place, object_key(place, namespace, name), obj, encode_stored(obj), revision, ttl)

    async def _replace(self, place: str, key: str, obj: Object, value: bytes, revision: int, ttl: int) -> Entry:
        stored = await self._put(place, key.encode(), obj, value, revision, ttl)
        if isinstance(stored, Entry):
            return stored
        raise self._conflict(place, key.encode(), stored)

    async def _put(self, location: str, key: bytes, obj: Object, value: bytes, revision: int, ttl: int) -> Entry | Any:
        """Write the encoded `value`. Return the new entry, or on a conflict etcd's range response for the key."""
        lease = await self._leases.lease(ttl) if ttl else 0
        sealed = value if self._encryption is None else self._encryption.encrypt(location, key, value)
        if self._own_writes is None:
            write = OwnWrite(obj, value, sealed)
            return await self._commit(key, write, revision, lease)
        write = self._own_writes.begin(key, obj, value, sealed)
        written: Entry | Any = None
        try:
            written = await self._commit(key, write, revision, lease)
        finally:
            if not isinstance(written, Entry):
                self._own_writes.forget(key, write)
        if isinstance(written, Entry):
            self._own_writes.answered(key, write)
        return written

    async def _commit(self, key: bytes, write: OwnWrite, revision: int, lease: int) -> Entry | Any:
        response, repeated = await self._client.commit(
            [backend.compare_mod(key, revision)], [backend.put(key, write.stored, lease)], [backend.get(key)]
        )
        if response.succeeded:
            return write.at(response.header.revision)
        current = response.responses[0].response_range
        if not repeated:
            # Even if another writer stored the same bytes: a caller that counts, such as quota usage, must count again.
            return current
        if current.kvs and current.kvs[0].value == write.stored:
            return write.at(current.kvs[0].mod_revision)
        # The attempt whose response was lost may have succeeded before the other write. After a conflict, the caller
        # would apply its change a second time, or tell its client that nothing was written.
        raise StoreError(f"a response was lost, and {key.decode()} has changed since", ambiguous=True)

    async def remove(self, place: str, namespace: str, name: str, revision: int) -> int:
        """Delete an object if it is still at `revision`, and return the new revision. Raises RevisionConflictError."""
        key = object_key(place, namespace, name).encode()
        response, repeated = await self._client.commit(
            [backend.compare_mod(key, revision)], [backend.delete(key)], [backend.get(key)]
        )
        if not response.succeeded:
            current = response.responses[0].response_range
            gone = not current.kvs or current.kvs[0].create_revision > revision
            if not (repeated and gone):
                raise self._conflict(place, key, current)
        return int(response.header.revision)

    async def update(
        self,
        place: str,
        namespace: str,
        name: str,
        change: Change,
        *,
        known: Entry | None = None,
        ttl: int = 0,
        reencrypt: bool = True,
    ) -> tuple[Entry, bool]:
        """
        Read, modify and write an object, retrying on conflicts. An unchanged object is not written.

        Args:
            change: Builds the new object from the current one. May be called several times.
            known: The cached entry, which saves a read. If `change` rejects it, it is retried with the stored object.

        Returns:
            The stored object and whether it was written. Raises KeyMissingError and any error of `change`.
        """
        key = object_key(place, namespace, name)
        current, fresh, stale = known, False, False
        if current is None:
            (current, stale), fresh = await self._read(place, namespace, name), True
        while True:
            if current is None:
                raise KeyMissingError(key)
            try:
                wanted = await change(current)
            except ApiError:
                if fresh:
                    raise
                seen, fresh = current.revision, True
                current, stale = await self._read(place, namespace, name)
                if current is not None and current.revision == seen:
                    raise  # the rejected object was current
                continue
            value = encode_stored(wanted)
            if not (stale and reencrypt) and _objects_equal(value, current.value):
                if fresh:
                    return current, False
                (stored, stale), fresh = await self._read(place, namespace, name), True
                if not (stale and reencrypt) and stored is not None and stored.revision == current.revision:
                    return current, False
                current = stored
                continue
            try:
                return await self._replace(place, key, wanted, value, current.revision, ttl), True
            except RevisionConflictError as conflict:
                current, fresh, stale = conflict.current, True, conflict.stale

    async def reserve(self, place: str, name: str, owner: str) -> bool:
        """Reserve a name. Return False if it is already reserved."""
        key = object_key(place, "", name).encode()
        response = await self._client.txn([backend.compare_mod(key, 0)], [backend.put(key, owner.encode())])
        return bool(response.succeeded)

    async def release(self, location: str, name: str) -> None:
        await self._client.delete(object_key(location, "", name).encode())

    async def keep(self, location: str, name: str, ttl: int) -> None:
        """Record a heartbeat for `name`, which expires unless it is repeated within `ttl` seconds."""
        lease = await self._client.grant_lease(ttl)
        await self._client.txn([], [backend.put(object_key(location, "", name).encode(), b"", lease)])

    async def names(self, place: str) -> list[str]:
        """Return the names that are reserved or have a live heartbeat."""
        prefix = collection_prefix(place).encode()
        response = await self._client.range(prefix, backend.range_end(prefix), keys_only=True)
        return [kv.key[len(prefix) :].decode() for kv in response.kvs]

    async def list_at(self, location: str, namespace: str, revision: int, after: str, limit: int) -> Page:
        """List up to `limit` objects (0: all) after the key `after`, at `revision` (0: now). Raises CompactedError."""
        prefix = collection_prefix(location, namespace).encode()
        start = collection_prefix(location).encode() + after.encode() + b"\0" if after else prefix
        try:
            response = await self._client.range(start, backend.range_end(prefix), limit=limit, revision=revision)
        except StoreError as error:
            if error.compacted:
                raise CompactedError(str(error)) from error
            raise
        entries = [self._decrypt(location, kv)[0] for kv in response.kvs]
        return Page(entries, revision or response.header.revision, response.count - len(entries))


def _objects_equal(wanted: bytes, current: bytes) -> bool:
    """Return whether two encoded objects are equal, ignoring key order."""
    # Reordering keys changes neither the length nor the sum of the bytes, which is the low half of Adler-32.
    if len(wanted) != len(current) or zlib.adler32(wanted) & 0xFFFF != zlib.adler32(current) & 0xFFFF:
        return False
    return wanted == current or json_equal(orjson.loads(wanted), orjson.loads(current))
