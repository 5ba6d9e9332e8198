"""The interface for converting between equivalent resource versions, for webhooks with matchPolicy Equivalent."""

from collections.abc import Sequence
from typing import Protocol

from cluster.api.resources import Resource
from cluster.machinery.objects import Object


class Versions(Protocol):
    def others(self, resource: Resource) -> Sequence[Resource]:
        """Return the equivalent resources: `autoscaling/v1` for `autoscaling/v2`, or the other Event group."""

    async def to_version(self, obj: Object, resource: Resource) -> Object:
        """Return a copy of the object in the version of `resource`. Raises ApiError if conversion fails."""
