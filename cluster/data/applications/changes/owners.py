"""Gives restored claims back to the custom resources that owned them."""

import contextlib
from collections.abc import Mapping

import msgspec

from cluster.api.resources import by_kind
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.data.applications.operated_claims import CustomOwner
from cluster.data.kinds import CLAIMS
from cluster.machinery.names import path_segment
from cluster.machinery.status_errors import Forbidden, NotFound


async def return_to_owners(client: ApiClient, namespace: str, former: Mapping[str, CustomOwner | None]) -> None:
    """
    Give each named claim a reference to its former controller, if that exists.

    An operator such as CloudNativePG adopts claims only for a new resource, and an existing one ignores them.
    A built-in owner is left out, because a reference to a Pod or a StatefulSet can get the claim deleted.
    """
    owners = {
        name: owner
        for name, owner in former.items()
        if owner and owner.controller and not (by_kind(owner.api_version, owner.kind) or path_segment(owner.name))
    }
    served = (await served_resources(client))[0] if owners else ()
    kinds = {(resource.api_version, resource.kind): resource for resource in served if resource.namespaced}
    for name, owner in owners.items():
        if (kind := kinds.get((owner.api_version, owner.kind))) is None:
            continue
        with contextlib.suppress(NotFound, Forbidden):  # in a standby, the owner is created afterwards
            live = (await client.get(kind, owner.name, namespace=namespace))["metadata"]
            claim = (await client.get(CLAIMS, name, namespace=namespace))["metadata"]
            if not (live.get("deletionTimestamp") or claim.get("ownerReferences")):
                reference = msgspec.to_builtins(owner)
                patch = {"uid": claim["uid"], "ownerReferences": [{**reference, "uid": live["uid"]}]}
                await client.patch(CLAIMS, name, {"metadata": patch}, namespace=namespace)
