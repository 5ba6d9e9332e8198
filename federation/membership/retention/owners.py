"""Follows owner references in a member, to tell whose an object is. Every function raises ApiError."""

from cluster.api import resources
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.membership.retention.marks import is_managed

MAX_OWNER_DEPTH = 5


async def leads(member: ApiClient, reference: Object, namespace: str, known: dict[str, bool], depth: int = 0) -> bool:
    """Return whether following owner references reaches an object that is true in `known`, which is extended."""
    uid = reference["uid"]
    if uid not in known:
        known[uid] = False
        owner = await _read_owner(member, reference, namespace) if depth < MAX_OWNER_DEPTH else {}
        for above in owner.get("ownerReferences") or ():
            known[uid] = known[uid] or await leads(member, above, namespace, known, depth + 1)
    return known[uid]


async def is_members_own(member: ApiClient, metadata: Object, depth: int = 0) -> bool:
    """Return whether an object neither belongs to the federation nor waits for garbage collection."""
    if metadata.get("deletionTimestamp") or is_managed({"metadata": metadata}):
        return False
    references = (metadata.get("ownerReferences") or ()) if depth < MAX_OWNER_DEPTH else ()
    for reference in references:
        owner = await _read_owner(member, reference, metadata.get("namespace") or "")
        if owner.get("uid") == reference["uid"] and await is_members_own(member, owner, depth + 1):
            return True
    return not references


async def _read_owner(member: ApiClient, reference: Object, namespace: str) -> Object:
    """Return the metadata of the referenced object, or nothing if it does not exist."""
    wanted = (reference["apiVersion"], reference["kind"])
    resource = resources.by_kind(*wanted)
    if resource is None:
        served, _ = await served_resources(member)
        resource = next((candidate for candidate in served if (candidate.api_version, candidate.kind) == wanted), None)
    if resource is None:
        return {}
    try:
        owner = await member.get(resource, reference["name"], namespace=namespace * resource.namespaced)
    except NotFound:
        return {}
    metadata: Object = owner["metadata"]
    return metadata
