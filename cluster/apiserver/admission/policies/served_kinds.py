"""Gives admission policies access to the resources that the apiserver serves."""

from collections.abc import Callable, Sequence

from cluster.api.resources import Resource
from cluster.apiserver.registry.registry import Registry
from cluster.machinery.objects import Object


class ServedKinds:
    """Implements `kinds.Kinds`."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    def by_kind(self, api_version: str, kind: str) -> Resource | None:
        served = (served_kind.resource for served_kind in self._registry.kinds)
        return next(
            (resource for resource in served if (resource.api_version, resource.kind) == (api_version, kind)), None
        )

    def others(self, resource: Resource) -> Sequence[Resource]:
        return self._registry.others(resource)

    async def to_version(self, obj: Object, resource: Resource) -> Object:
        return await self._registry.to_version(obj, resource)

    def on_change(self, resource: Resource, call: Callable[[], None]) -> None:
        self._registry.kind(resource).cache.subscribe(lambda _change: call(), call)
