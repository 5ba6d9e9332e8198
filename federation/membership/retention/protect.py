"""The step before every deletion of a copy in a member, which keeps the data that no user asked to delete."""

import contextlib

from cluster.api.resources import NAMESPACES, Resource, by_kind
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.saved_objects import unmanaged_keys
from cluster.data.kinds import KEYED_KINDS
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.retention.claims import MemberClaims
from federation.membership.retention.contents import definition_content, namespace_content
from federation.membership.retention.kept_volumes import Keeper
from federation.membership.retention.marks import (
    CLAIM,
    DATA_KINDS,
    DEFINITION,
    NAMESPACE,
    RETAINABLE_KINDS,
    is_managed,
    is_retained,
    retain_patch,
)
from federation.membership.retention.stateful_sets import (
    DELETE,
    POLICY_FIELD,
    RETAIN,
    has_claims,
    ordinals_of,
    recorded_policy,
    scaled_away,
)

REQUESTED = "was deleted"
"""The `cause` of a deletion that a user requested."""


async def protect_data(
    member: ApiClient,
    resource: Resource,
    namespace: str,
    name: str,
    *,
    uid: str,
    cause: str,
    template: Object | None = None,
    kept_for: str = "",
) -> bool:
    """
    Prepare the deletion of a copy. Return True if the copy was retained and must not be deleted. Raises ApiError.

    Args:
        uid: UID of the copy.
        cause: completes the sentence "The object …", such as "was evicted". REQUESTED if a user deleted the template.
        template: the copy's template, if it still exists.
        kept_for: the UID of the deleted template, if the deletion can be undone. The volumes then outlast their claims.
    """
    kind = (resource.group, resource.kind)
    may_own_claims = kind == ("apps", "StatefulSet") or by_kind(resource.api_version, resource.kind) is None
    has_keys = bool(kept_for) and not resource.group and resource.kind in KEYED_KINDS
    if kind not in RETAINABLE_KINDS and not may_own_claims and not has_keys:
        return False
    try:
        live = await member.get(resource, name, namespace=namespace)
    except NotFound:
        return False
    if live["metadata"]["uid"] != uid:
        return False  # the precondition of the deletion fails too
    if is_retained(live) and not is_managed(live):
        return True
    is_deleted, keeper = cause == REQUESTED, await _keeper(member, kept_for)
    if kept_for and keeper is None:
        cause = f"was deleted, and the cluster has no namespace {SYSTEM_NAMESPACE} for its record"
    if has_keys:
        live = {**live, "apiVersion": resource.api_version, "kind": resource.kind}
        if keeper is not None and unmanaged_keys(live):
            await keeper.keep_object(live)
        return False
    if kind not in RETAINABLE_KINDS:
        await _protect_claims(member, resource, live, cause, template, keeper)
        return False
    reason = await _reason_to_retain(member, kind, live, cause, is_kept=keeper is not None)
    if keeper is not None and kind == CLAIM:
        await keeper.keep_claim(live)
    elif kind == NAMESPACE and is_deleted and reason:
        await (keeper or Keeper(member)).vacate(name)
    elif keeper is not None and kind == NAMESPACE:
        await keeper.keep_namespace(name)
    if reason:
        await member.patch(resource, name, retain_patch(live, reason), namespace=namespace)
    return bool(reason)


async def vacate(member: ApiClient, namespace: str, kept_for: str) -> None:
    """Take the claims out of a deleted namespace that stays, so that its next tenant gets none. Raises ApiError."""
    await (await _keeper(member, kept_for) or Keeper(member)).vacate(namespace)


async def _keeper(member: ApiClient, kept_for: str) -> Keeper | None:
    """Return the Keeper of a deletion that can be undone, if the member has a place for its records."""
    return Keeper(member, kept_for) if kept_for and await get_or_none(member, NAMESPACES, SYSTEM_NAMESPACE) else None


async def remove_copy(member: ApiClient, resource: Resource, metadata: Object, cause: str) -> None:
    """Delete a copy, or retain it if it holds data. Raises ApiError."""
    namespace, name, uid = metadata.get("namespace") or "", metadata["name"], metadata["uid"]
    if not await protect_data(member, resource, namespace, name, uid=uid, cause=cause):
        options = {"propagationPolicy": "Background", "preconditions": {"uid": uid}}
        with contextlib.suppress(NotFound):
            await member.delete(resource, name, namespace=namespace, options=options)


async def _reason_to_retain(
    member: ApiClient, kind: tuple[str, str], live: Object, cause: str, *, is_kept: bool
) -> str:
    requested = cause == REQUESTED
    if kind == NAMESPACE:
        return await namespace_content(member, live["metadata"]["name"], requested=requested, is_kept=is_kept)
    if kind == DEFINITION:
        return await definition_content(member, live, requested=requested)
    return f"it {cause}" if kind in DATA_KINDS and not requested else ""


async def _set_retain_policy(member: ApiClient, resource: Resource, live: Object) -> None:
    """Replace `whenDeleted: Delete`, as in a copy that 0.1.0 wrote. It would restore the claims' owners."""
    if has_claims(live) and (live["spec"].get(POLICY_FIELD) or {}).get("whenDeleted") == DELETE:
        change = {"spec": {POLICY_FIELD: {"whenDeleted": RETAIN}}}
        await member.patch(resource, live["metadata"]["name"], change, namespace=live["metadata"]["namespace"])


async def _protect_claims(
    member: ApiClient, resource: Resource, live: Object, cause: str, template: Object | None, keeper: Keeper | None
) -> None:
    claims, metadata = MemberClaims(member), live["metadata"]
    reason = f"{resource.kind} {metadata['name']} {cause}"
    if cause != REQUESTED:
        await _set_retain_policy(member, resource, live)
        await claims.detach_from(live, reason)
    elif keeper is not None:
        await claims.keep_owned(live, keeper)
    if not has_claims(live):
        await claims.note_operated(live)
        return
    await claims.retain_all(live, reason)
    if cause == REQUESTED and recorded_policy(live).get("whenDeleted") == DELETE:
        await claims.delete(live, ordinals_of(live), keeper)
    elif template is not None:
        await claims.delete(live, scaled_away(live, template))
