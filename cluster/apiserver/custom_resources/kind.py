"""Reads custom resources: converts them to the requested version, prunes unknown fields and applies defaults."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import orjson

from cluster.api.custom_resource import CustomResource
from cluster.apiserver.registry.kinds import Kind
from cluster.machinery import typed
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError
from cluster.store.encoding import Entry

if TYPE_CHECKING:
    from cluster.apiserver.custom_resources.conversion import Converter


@dataclass(slots=True)
class CustomKind(Kind):
    converter: "Converter | None" = None
    """Set if the CRD uses a conversion webhook."""

    def encode(self, entry: Entry) -> bytes:
        if entry.served_as_stored == self.id:
            return self.prefix + entry.item[1:]
        obj = self.decode(entry)
        encoded = orjson.dumps(obj)
        if self.converter is not None:
            return encoded  # not cached: a webhook may convert the same revision differently
        if encoded == entry.object_bytes or obj == entry.decode():
            entry.served_as_stored = self.id
        return encoded

    def decode(self, entry: Entry) -> Object:
        resource = self.resource
        obj = entry.decode()
        if obj["apiVersion"] != resource.api_version:
            obj = self._converted(obj, resource.api_version)
        if isinstance(resource, CustomResource):
            typed.normalize(resource.shape, obj)
            resource.complete(obj)
        return obj

    def to_storage(self, obj: Object) -> Object:
        if obj["apiVersion"] != self.storage_version:
            return self._converted({**obj}, self.storage_version)
        return obj

    def _converted(self, obj: Object, version: str) -> Object:
        if self.converter is not None:
            # Request handlers call `converted` first. Internal readers are synchronous and cannot call a webhook.
            description = f"conversion webhook for {obj['apiVersion']}, Kind={obj['kind']}"
            message = f"internal readers cannot call webhooks; use the storage version {obj['apiVersion']}"
            raise ApiError(f"{description} failed: {message}", code=500, reason="")
        obj["apiVersion"] = version
        return obj

    async def to_version(self, obj: Object) -> Object:
        resource, converted = self.resource, copy_object(obj)
        if converted["apiVersion"] != resource.api_version:
            if self.converter is not None:
                [converted] = await self.converter.objects([converted], resource.api_version)
            converted["apiVersion"] = resource.api_version
        if isinstance(resource, CustomResource):
            typed.normalize(resource.shape, converted)
            resource.complete(converted)
        return converted

    async def converted(self, entries: Sequence[Entry]) -> list[Entry]:
        if self.converter is None:
            return list(entries)
        return await self.converter.entries(entries, self.resource.api_version)

    async def stored(self, obj: Object) -> Object:
        if self.converter is None or obj["apiVersion"] == self.storage_version:
            return self.to_storage(obj)
        plain = {**obj, "metadata": {k: v for k, v in obj["metadata"].items() if k != "resourceVersion"}}
        [converted] = await self.converter.objects([plain], self.storage_version)
        return converted
