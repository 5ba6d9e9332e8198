"""Gives restored claims back to the custom resources that owned them."""

import contextlib
from collections.abc import Iterable

from cluster.api.resources import by_kind
from cluster.backups.kinds import CLAIMS
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.machinery.names import path_segment
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import Forbidden, NotFound


async def return_to_owners(client: ApiClient, namespace: str, saved_claims: Iterable[Object]) -> None:
    """
    An operator such as CloudNativePG adopts claims only for a new resource, and an existing one ignores them.

    A built-in owner is left out, because a reference to a Pod or a StatefulSet can get the claim deleted.
    """
    owners = {
        name_of(claim): owner
        for claim in saved_claims
        for owner in claim["metadata"].get("ownerReferences") or ()
        if owner.get("controller") and not (by_kind(owner["apiVersion"], owner["kind"]) or path_segment(owner["name"]))
    }
    served = (await served_resources(client))[0] if owners else ()
    kinds = {(resource.api_version, resource.kind): resource for resource in served if resource.namespaced}
    for name, owner in owners.items():
        if (kind := kinds.get((owner["apiVersion"], owner["kind"]))) is None:
            continue
        with contextlib.suppress(NotFound, Forbidden):  # in a standby, the owner is created afterwards
            live = (await client.get(kind, owner["name"], namespace=namespace))["metadata"]
            claim = (await client.get(CLAIMS, name, namespace=namespace))["metadata"]
            if not (live.get("deletionTimestamp") or claim.get("ownerReferences")):
                reference = {key: owner[key] for key in ("apiVersion", "kind", "name", "controller")}
                patch = {"uid": claim["uid"], "ownerReferences": [{**reference, "uid": live["uid"]}]}
                await client.patch(CLAIMS, name, {"metadata": patch}, namespace=namespace)
