"""
A served resource: its storage prefix, its watch cache and the encoding of its objects.

One storage prefix can be served in several API versions (Events, autoscaling v1 and v2). Objects are then converted on
read and write.
"""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import orjson

from cluster.api.resources import Resource
from cluster.apiserver.registry.strategy import Strategy
from cluster.machinery.objects import Object, copy_object
from cluster.store.encoding import Entry
from cluster.store.watch_cache import WatchCache

Convert = Callable[[Object, str], Object]
"""Converts an object to the given apiVersion. It may modify and return its argument."""


@dataclass(slots=True)
class Kind:
    resource: Resource
    place: str
    cache: WatchCache
    strategy: Strategy
    storage_version: str
    """The apiVersion in which objects are stored."""
    convert: Convert | None = None
    custom: bool = False
    """Whether this is a custom resource, whose list items include kind and apiVersion."""
    ttl: int = 0
    """Seconds after which objects expire; 0 for never."""
    converts: bool = False
    """Whether objects stored in another version need a webhook call (`converted`) before `decode` can read them."""
    id: int = field(init=False, default_factory=itertools.count(1).__next__)
    """The key for what is cached about this kind. When a CRD changes, its kinds are replaced and get new IDs."""
    prefix: bytes = field(init=False)
    list_head: bytes = field(init=False)
    """The encoded start of a list, up to its metadata."""

    def __post_init__(self) -> None:
        self.prefix = orjson.dumps({"kind": self.resource.kind, "apiVersion": self.resource.api_version})[:-1] + b","
        head = {"kind": self.list_kind, "apiVersion": self.resource.api_version}
        self.list_head = orjson.dumps(head)[:-1] + b',"metadata":'

    @property
    def list_kind(self) -> str:
        return f"{self.resource.kind}List"

    def encode(self, entry: Entry) -> bytes:
        """Encode the object in this kind's version, as GET returns it."""
        if entry.api_version == self.resource.api_version:
            return self.prefix + entry.item[1:]
        return orjson.dumps(self.decode(entry))

    def item(self, entry: Entry) -> bytes:
        """Encode the object as a list item."""
        if self.custom:
            return self.encode(entry)
        if entry.api_version == self.resource.api_version:
            return entry.item
        obj = self.decode(entry)
        del obj["kind"], obj["apiVersion"]
        return orjson.dumps(obj)

    def inspect_body(self, obj: Object, body: bytes) -> None:
        """Inspect the raw request body before the object is written. Subclasses override this."""

    def decode(self, entry: Entry) -> Object:
        """Return a mutable copy of the object in this kind's version."""
        obj = entry.decode()
        if self.convert is not None and obj["apiVersion"] != self.resource.api_version:
            obj = self.convert(obj, self.resource.api_version)
        return obj

    def printed(self, entry: Entry) -> Object:
        """Return a copy for Table rows. It is in the storage version, which has the most fields."""
        return self.to_storage(entry.decode()) if self.convert is not None else self.decode(entry)

    def to_storage(self, obj: Object) -> Object:
        if self.convert is not None and obj["apiVersion"] != self.storage_version:
            return self.convert(obj, self.storage_version)
        return obj

    async def to_version(self, obj: Object) -> Object:
        """Return a copy of the object converted to this kind's version."""
        converted = copy_object(obj)
        if self.convert is not None and converted["apiVersion"] != self.resource.api_version:
            converted = self.convert(converted, self.resource.api_version)
        return converted

    # Asynchronous conversion, needed only if `converts` is set.

    async def converted(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return the entries in this kind's version, in the same order. Raises ApiError if a conversion fails."""
        return list(entries)

    async def converted_entry(self, entry: Entry) -> Entry:
        if not self.converts:
            return entry
        [converted] = await self.converted([entry])
        return converted

    async def stored(self, obj: Object) -> Object:
        """Like `to_storage`, but may call a conversion webhook."""
        return self.to_storage(obj)
