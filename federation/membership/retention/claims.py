"""Retains, reuses and deletes the claims that a member's controllers created for federated workloads."""

import contextlib
from collections.abc import Collection

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import NotFound
from federation.membership.retention.kept_volumes import Keeper
from federation.membership.retention.marks import (
    CREATED_FOR,
    detach_patch,
    is_managed,
    is_retained,
    retain_patch,
    reuse_patch,
)
from federation.membership.retention.owners import leads
from federation.membership.retention.stateful_sets import ordinal_of_claim, ordinals_of

CLAIMS = resources.named("persistentvolumeclaims")
STATEFUL_SETS = resources.named("statefulsets.apps")


class MemberClaims:
    """The claims in one member. Every method raises ApiError."""

    def __init__(self, member: ApiClient) -> None:
        self._member = member

    async def follow(self, stateful_set: Object) -> None:
        """Mark the claims outside the StatefulSet's ordinals as retained, and unmark those that it uses again."""
        name, is_autoscaled = stateful_set["metadata"]["name"], "replicas" not in stateful_set["spec"]
        for ordinal, claim in await self._of(stateful_set):
            is_used = is_autoscaled or ordinal in ordinals_of(stateful_set)
            if is_used and is_retained(claim):
                await self._patch(claim, reuse_patch(claim))
            elif not is_used and not is_retained(claim):
                await self._patch(claim, retain_patch(claim, f"Pod {name}-{ordinal} no longer runs in this cluster"))

    async def retain_all(self, stateful_set: Object, reason: str) -> None:
        for _, claim in await self._of(stateful_set):
            if not is_retained(claim):
                await self._patch(claim, retain_patch(claim, reason))

    async def delete(self, stateful_set: Object, ordinals: Collection[int], keeper: Keeper | None = None) -> None:
        """Delete the claims of these ordinals. The member keeps each one until its Pod has terminated."""
        for ordinal, claim in await self._of(stateful_set) if ordinals else ():
            if ordinal in ordinals:
                metadata = claim["metadata"]
                options = {"preconditions": {"uid": metadata["uid"]}}
                with contextlib.suppress(NotFound):
                    if keeper is not None:
                        whole = await self._member.get(CLAIMS, metadata["name"], namespace=metadata["namespace"])
                        await keeper.keep_claim(whole)
                    await self._member.delete(
                        CLAIMS, metadata["name"], namespace=metadata["namespace"], options=options
                    )

    async def detach_from(self, owner: Object, reason: str) -> None:
        """Retain the claims that garbage collection would delete after the owner, also through other objects."""
        uid = owner["metadata"]["uid"]
        leads_to_owner = {uid: True}
        for claim in await self._list(owner["metadata"].get("namespace") or ""):
            metadata = claim["metadata"]
            references = metadata.get("ownerReferences") or []
            # A claim that only a Pod owns is an ephemeral volume, which is meant to end with the Pod.
            kept = [
                reference
                for reference in references
                if reference["kind"] == "Pod"
                or not await leads(self._member, reference, metadata["namespace"], leads_to_owner)
            ]
            if kept != references:
                patch = detach_patch(claim, reason, kept)
                patch["metadata"]["resourceVersion"] = metadata["resourceVersion"]
                await self._patch(claim, patch)

    async def keep_owned(self, owner: Object, keeper: Keeper) -> None:
        """Keep the claims that garbage collection deletes after the owner, and the Secrets that their data may need."""
        leads_to_owner = {owner["metadata"]["uid"]: True}
        for kind in (CLAIMS, resources.SECRETS):
            for obj in await list_all(self._member, kind, owner["metadata"].get("namespace") or ""):
                if await self._is_below(obj, leads_to_owner):
                    await (keeper.keep_claim(obj) if kind == CLAIMS else keeper.keep_object(obj))

    async def note_operated(self, owner: Object) -> None:
        """
        Annotate the claims of the StatefulSets that an operator runs for a custom resource.

        They have no owner, so after the resource's deletion nothing else would tell them from the member's own.
        """
        namespace, leads_to_owner = owner["metadata"].get("namespace") or "", {owner["metadata"]["uid"]: True}
        claims = await self._list(namespace)
        patch = {"metadata": {"annotations": {CREATED_FOR: f"{owner['kind']} {name_of(owner)}"}}}
        for stateful_set in await list_all(self._member, STATEFUL_SETS, namespace) if claims else ():
            if await self._is_below(stateful_set, leads_to_owner):
                for _, claim in await self._of(stateful_set):
                    await self._patch(claim, patch)

    async def _is_below(self, obj: Object, known: dict[str, bool]) -> bool:
        for reference in obj["metadata"].get("ownerReferences") or ():
            if await leads(self._member, reference, obj["metadata"]["namespace"], known):
                return True
        return False

    async def _of(self, stateful_set: Object) -> list[tuple[int, Object]]:
        claims = await self._list(stateful_set["metadata"]["namespace"])
        return [(ordinal, claim) for claim in claims if (ordinal := ordinal_of_claim(claim, stateful_set)) is not None]

    async def _list(self, namespace: str) -> list[Object]:
        """List the claims that have no template of their own and are not being deleted."""
        claims = (await self._member.list(CLAIMS, namespace=namespace, metadata_only=True)).get("items") or ()
        return [claim for claim in claims if not is_managed(claim) and not claim["metadata"].get("deletionTimestamp")]

    async def _patch(self, claim: Object, patch: Object) -> None:
        with contextlib.suppress(NotFound):
            await self._member.patch(CLAIMS, claim["metadata"]["name"], patch, namespace=claim["metadata"]["namespace"])
