"""
Keeps the volumes of a member's claims through a deletion that can be undone. Every method raises ApiError.

A kept volume has the reclaim policy Retain, and still refers to the UID of its deleted claim, so no other claim gets
it. Its own policy is in an annotation. Applying that policy again does exactly what the deletion would have done.
"""

import contextlib
from collections.abc import Collection, Iterable

from cluster.api.resources import PODS, SECRETS, SERVICE_ACCOUNTS
from cluster.api.storage.claims import is_bound_to
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.rules import is_changed_account
from cluster.data.applications.changes.claims import VOLUMES, volume_of
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.deletions.entries import unpacked
from cluster.data.deletions.volumes import KEPT_FOR, STAYS, holding_patch, release_patch
from cluster.data.kinds import CLAIMS, SESSION, STANDBY
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.retention.kept_objects import packed
from federation.membership.retention.marks import SINCE, is_managed, retain_patch, was_federated
from federation.membership.retention.owners import is_members_own
from federation.membership.retention.unmerged import is_unmerged


class Keeper:
    """
    Call it before the deletion of the copy of the template with this UID. Every method can be repeated.

    Without a UID, nothing is recorded for an undo, and the volumes stay until a person deletes them.
    """

    def __init__(self, member: ApiClient, uid: str = "") -> None:
        self._member, self._uid = member, uid

    async def keep_claim(self, claim: Object, *, stays: bool = False) -> None:
        is_ephemeral = any(owner["kind"] == "Pod" for owner in claim["metadata"].get("ownerReferences") or ())
        volume = await volume_of(self._member, claim)
        if volume is None or not is_bound_to(volume, claim) or is_ephemeral or SESSION in labels_of(claim):
            return
        await self.keep_object({**claim, "apiVersion": CLAIMS.api_version, "kind": CLAIMS.kind})
        patch, metadata = holding_patch(volume), retain_patch(volume, f"claim {key_of(claim)} was deleted")["metadata"]
        metadata["labels"] = {KEPT_FOR: self._uid or None, **({} if is_managed(volume) else metadata["labels"])}
        metadata["annotations"] |= patch["metadata"]["annotations"]
        metadata["annotations"] |= {STAYS: "true"} if stays or is_unmerged(claim) else {}
        await self._member.patch(VOLUMES, name_of(volume), {**patch, "metadata": metadata})

    async def keep_object(self, obj: Object) -> None:
        if not self._uid:
            return
        secret = packed(obj["metadata"]["uid"], obj, {KEPT_FOR: self._uid})
        try:
            await self._member.create(SECRETS, secret)
        except AlreadyExists:
            await self._member.patch(SECRETS, name_of(secret), secret, namespace=SYSTEM_NAMESPACE)

    async def keep_namespace(self, namespace: str) -> None:
        """Keep what the deletion of the namespace would destroy."""
        await self._take_standby_records(namespace)
        for account in filter(is_changed_account, await list_all(self._member, SERVICE_ACCOUNTS, namespace)):
            await self.keep_object(account)
        for claim in await list_all(self._member, CLAIMS, namespace):
            await self.keep_claim(claim)

    async def vacate(self, namespace: str) -> None:
        """Keep the volumes of the federation's claims in a namespace that stays, and delete the claims."""
        await self._take_standby_records(namespace)
        pods = await list_all(self._member, PODS, namespace, f"!{SESSION}")
        for claim in await list_all(self._member, CLAIMS, namespace):
            if _is_deleted(claim) and not self._uid:
                continue
            is_left = was_federated(claim) or is_unmerged(claim)
            if STANDBY in labels_of(claim) or (is_left and not await self._is_used_again(claim, pods)):
                await self.keep_claim(claim, stays=is_left and not _is_deleted(claim))
                await self._delete(claim)

    async def _is_used_again(self, claim: Object, pods: Iterable[Object]) -> bool:
        """Return whether the member's own Pod has started with a claim after it was retained. It may have finished."""
        for pod in pods:
            is_later = pod["metadata"]["creationTimestamp"] > annotations_of(claim).get(SINCE, "")
            is_user = is_later and name_of(claim) in mounted_claims(pod).values()
            if is_user and await is_members_own(self._member, pod["metadata"]):
                return True
        return False

    async def _take_standby_records(self, namespace: str) -> None:
        for record in await list_all(self._member, SECRETS, namespace, STANDBY):
            await self.keep_object(record)
            await self._delete(record)

    async def _delete(self, obj: Object) -> None:
        (namespace, name), options = key_of(obj), {"preconditions": {"uid": obj["metadata"]["uid"]}}
        with contextlib.suppress(NotFound):
            kind = CLAIMS if obj["kind"] == CLAIMS.kind else SECRETS
            await self._member.delete(kind, name, namespace=namespace, options=options)


def _is_deleted(obj: Object) -> bool:
    return bool(obj["metadata"].get("deletionTimestamp"))


def _selector(uids: Collection[str]) -> str:
    return f"{KEPT_FOR} in ({','.join(uids)})" if 0 < len(uids) <= 50 else KEPT_FOR


async def _kept_secrets(member: ApiClient, uids: Collection[str]) -> list[Object]:
    listed = await list_all(member, SECRETS, SYSTEM_NAMESPACE, _selector(uids))
    return [secret for secret in listed if labels_of(secret)[KEPT_FOR] in uids]


async def kept_objects(member: ApiClient, uids: Collection[str]) -> list[Object]:
    """Return the claims and Secrets that the member has kept for the templates with these UIDs."""
    return list(filter(None, map(unpacked, await _kept_secrets(member, uids))))


async def stop_keeping(member: ApiClient, uids: Collection[str], *, reclaims: bool) -> None:
    """End what was kept for these templates. A volume that is not reclaimed stays as an ordinary retained one."""
    for volume in await list_all(member, VOLUMES, selector=_selector(uids)):
        if labels_of(volume)[KEPT_FOR] in uids:
            unlabel: Object = {"metadata": {"uid": volume["metadata"]["uid"], "labels": {KEPT_FOR: None}}}
            patch = release_patch(volume) if reclaims and STAYS not in annotations_of(volume) else unlabel
            patch["metadata"]["resourceVersion"] = volume["metadata"]["resourceVersion"]
            with contextlib.suppress(NotFound):
                await member.patch(VOLUMES, name_of(volume), patch)
    for secret in await _kept_secrets(member, uids):
        with contextlib.suppress(NotFound):
            await member.delete(SECRETS, name_of(secret), namespace=SYSTEM_NAMESPACE)
