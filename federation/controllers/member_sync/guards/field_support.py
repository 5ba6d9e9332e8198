"""Checks with a dry run that a member supports every field of a workload, before any Pod runs without one."""

from cluster.api.resources import Resource
from cluster.machinery.memo import KIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.member_copies.member_api import MemberApi
from federation.placement.dropped_fields import dropped_fields, field_paths, undeclared_fields


class FieldSupport:
    """Remembers the sets of fields that one member supports, so that scaling or a new image needs no dry run."""

    def __init__(self, api: MemberApi) -> None:
        self._api = api
        self._supported: Memo[int, None] = Memo("supported_fields", 256 * KIB)

    async def unsupported(self, resource: Resource, obj: Object, version: str) -> list[str]:
        """Return the fields that the member, which runs Kubernetes `version`, would drop. Raises ApiError."""
        key = hash((resource.qualified, version, frozenset(field_paths(obj))))
        if key in self._supported or not self._api.applies:
            return []
        try:
            fields = dropped_fields(obj, await self._api.apply(resource, obj, dry_run=True))
        except ApiError as error:
            fields = undeclared_fields(error.message)
            if not fields:
                raise
        if not fields:
            self._supported.put(key, None)
        return fields
