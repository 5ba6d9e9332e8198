"""Write as another user, so that the API server applies that user's permissions."""

from collections.abc import Mapping
from dataclasses import dataclass

import orjson

from cluster.api.resources import Resource, named
from cluster.client.rest import PATCH_MEDIA_TYPES, ApiClient
from cluster.machinery.objects import Object, key_of

_ACCESS_REVIEWS = named("selfsubjectaccessreviews.authorization.k8s.io")
_IDENTITY_REVIEWS = named("selfsubjectreviews.authentication.k8s.io")


@dataclass(frozen=True, slots=True)
class Author:
    """Every method raises ApiError."""

    client: ApiClient
    user: str = ""
    """Empty for the client's own user."""

    async def create(self, resource: Resource, obj: Object, *, dry_run: bool = False) -> Object:
        path = resource.path(key_of(obj).namespace)
        return await self._send("POST", path, obj, params={"dryRun": "All"} if dry_run else None)

    async def patch(self, resource: Resource, obj: Object) -> Object:
        """Merge `obj` into the object of its name."""
        headers = {"Content-Type": PATCH_MEDIA_TYPES["merge"]}
        return await self._send("PATCH", resource.path(*key_of(obj)), obj, headers=headers)

    async def may(self, verb: str, group: str, plural: str, *, namespace: str = "", name: str = "") -> bool:
        attributes = {"verb": verb, "group": group, "resource": plural, "namespace": namespace, "name": name}
        return bool((await self._review(_ACCESS_REVIEWS, spec={"resourceAttributes": attributes})).get("allowed"))

    async def is_impersonated(self) -> bool:
        """A proxy can drop the header, and the request then has the client's own permissions."""
        seen = (await self._review(_IDENTITY_REVIEWS)).get("userInfo") or {}
        return seen.get("username") == self.user and set(seen.get("groups") or ()) <= {"system:authenticated"}

    async def _review(self, resource: Resource, **fields: Object) -> Object:
        review = {"apiVersion": resource.api_version, "kind": resource.kind, **fields}
        status: Object = (await self._send("POST", resource.path(""), review)).get("status") or {}
        return status

    async def _send(
        self,
        method: str,
        path: str,
        body: Object,
        *,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Object:
        sent = {**(headers or {}), **({self.client.config.user_header: self.user} if self.user else {})}
        content = await self.client.request(method, path, params=params, body=orjson.dumps(body), headers=sent)
        response: Object = orjson.loads(content)
        return response
