"""Record what a claim contains, and free a claim's name without deleting its files. Each step can be repeated."""

import contextlib
from collections.abc import Collection

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS, named
from cluster.client.rest import ApiClient, delete_if_present, get_or_none
from cluster.clock import utc_now
from cluster.data import kinds
from cluster.data.applications.changes.rebinding import rebind, rebindable_volume
from cluster.data.applications.contents import ClaimSet, Contents, contents_of, contents_patch, copy_of
from cluster.data.applications.objects import cleaned
from cluster.data.applications.operated_claims import stale_claims
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import is_using, mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.machinery.timestamps import format_time

VOLUMES = named("persistentvolumes")


async def set_contents(client: ApiClient, claim: Object, contents: Contents) -> None:
    namespace, name = key_of(claim)
    await client.patch(CLAIMS, name, contents_patch(claim, contents), namespace=namespace)


async def record_copy(client: ApiClient, target: Object, source: Object) -> None:
    """Record that the claim `target` has all files of `source`, which is stopped and may be in another cluster."""
    namespace, name = key_of(target)
    current = await client.get(CLAIMS, name, namespace=namespace)
    if current["metadata"]["uid"] != target["metadata"]["uid"] or not current["spec"].get("volumeName"):
        raise BackupError(f"claim {name} is not the one that the files were copied to")
    copy = copy_of(contents_of(source))
    if contents_of(current).ancestors != copy.ancestors:
        patch = contents_patch(current, copy)
        patch["metadata"]["annotations"] |= {kinds.RESTORING: None, kinds.RESTORED: None}
        await client.patch(CLAIMS, name, patch, namespace=namespace)


def former_name(obj: Object) -> str:
    """Return the name under which an object's data is kept when another one takes its name."""
    return f"{name_of(obj)[:230].rstrip('.')}-before-{obj['metadata']['uid'][:8]}"


async def volume_of(client: ApiClient, claim: Object) -> Object | None:
    with contextlib.suppress(NotFound):
        if name := claim["spec"].get("volumeName"):
            return await client.get(VOLUMES, name)
    return None


async def find_stale_claims(
    client: ApiClient, present: Collection[Object], point: Collection[Object], chosen: ClaimSet
) -> list[Object]:
    """Return those of a namespace's claims that must be set aside, because the claims of a point take their place."""
    if not (candidates := stale_claims(present, point, chosen)):
        return []
    listed = await list_all(client, PODS, candidates[0]["metadata"]["namespace"])
    pods = [pod for pod in listed if not pod["metadata"].get("deletionTimestamp")]
    used = [name for name in map(name_of, candidates) if any(is_using(pod, [name]) for pod in pods)]
    return stale_claims(present, point, chosen, used)


async def set_aside(client: ApiClient, claim: Object, why: str, seconds: float, name: str = "") -> str:
    """Bind a claim's volume to a new retained claim, and delete the claim. Return the new name, if it had a volume."""
    kept = await retain_volume(client, claim, why, seconds, name)
    await delete_claim(client, claim, seconds)
    return kept


async def retain_volume(client: ApiClient, claim: Object, why: str, seconds: float, name: str = "") -> str:
    """Bind a claim's volume to a new retained claim. Return that claim's name, or "" if there is no such volume."""
    name = name or former_name(claim)
    kept = await get_or_none(client, CLAIMS, name, claim["metadata"]["namespace"])
    if await rebindable_volume(client, claim, kept) is None:
        return ""
    await rebind(client, claim, kept or await client.create(CLAIMS, retained_copy(claim, name, why)), seconds)
    return name


async def delete_claim(client: ApiClient, claim: Object, seconds: float) -> None:
    """Return once its name is free. The caller has seen to it that this deletes no files."""
    namespace, uid = claim["metadata"]["namespace"], claim["metadata"]["uid"]
    with contextlib.suppress(NotFound, Conflict):
        await client.delete(CLAIMS, name_of(claim), namespace=namespace, options={"preconditions": {"uid": uid}})
    await _delete_finished_pods(client, claim)

    async def obstacle() -> str:
        current = await get_or_none(client, CLAIMS, name_of(claim), namespace)
        return f"claim {name_of(claim)} is still being deleted" if current and current["metadata"]["uid"] == uid else ""

    await wait_until(obstacle, seconds)


async def _delete_finished_pods(client: ApiClient, claim: Object) -> None:
    """Even the Pod of a completed Job keeps a claim from being deleted."""
    namespace, name = key_of(claim)
    for pod in await list_all(client, PODS, namespace):
        if is_terminal(pod) and name in mounted_claims(pod).values():
            await delete_if_present(client, PODS, pod)


def retained_copy(claim: Object, name: str, why: str) -> Object:
    """It keeps what a federation has recorded about the data, but no label by which a workload could find it."""
    copy = cleaned({**claim, "apiVersion": CLAIMS.api_version, "kind": CLAIMS.kind}, claim["metadata"]["namespace"])
    labels, annotations = (
        {key: value for key, value in values.items() if key.startswith((kinds.FEDERATION, kinds.RESTORING))}
        for values in (labels_of(claim), annotations_of(claim))
    )
    labels.pop(kinds.MANAGED, None)
    annotations |= {kinds.RETAINED_REASON: why, kinds.RETAINED_SINCE: format_time(utc_now())}
    copy["metadata"] = {"name": name, "namespace": claim["metadata"]["namespace"], "annotations": annotations}
    copy["metadata"]["labels"] = {**labels, kinds.RETAINED: "true"}
    copy["spec"]["volumeName"] = claim["spec"]["volumeName"]
    return copy
