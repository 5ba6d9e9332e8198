"""Which Nodes are drained, which Pods are evicted, and how a cordon is marked, for commands and for the window."""

from collections.abc import Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound, TooManyRequests

CORDONED_FOR = "hanse.io/closed-for"
"""Marks a Node that Hanse has cordoned for a reboot, and will uncordon. Other cordons are kept."""
FOR_COMMAND, FOR_WINDOW = "os-update", "maintenance-window"
UNDO_CORDON = {"metadata": {"annotations": {CORDONED_FOR: None}}, "spec": {"unschedulable": None}}
DRAIN_SECONDS = 300.0
REBOOT_SECONDS = 600.0
"""How long a host may take to return. Servers test their memory for minutes."""
_MIRROR = "kubernetes.io/config.mirror"


def is_only_node(nodes: Sequence[Object]) -> bool:
    """Return whether a reboot needs no drain, because Pods have nowhere to go and a budget could never be met."""
    return len(nodes) == 1


async def cordon_for(client: ApiClient, node: str, purpose: str) -> None:
    change = {"metadata": {"annotations": {CORDONED_FOR: purpose}}, "spec": {"unschedulable": True}}
    await client.patch(resources.NODES, node, change)


async def undo_cordon(client: ApiClient, node: str) -> None:
    await client.patch(resources.NODES, node, UNDO_CORDON)


async def pods_to_evict(client: ApiClient, node: str) -> list[Object]:
    """Return the Pods that must be evicted before the Node is removed."""
    pods = (await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"]
    return [pod for pod in pods if not is_skipped(pod)]


def is_skipped(pod: Object) -> bool:
    """Return whether draining skips the Pod: a DaemonSet Pod, a mirror Pod or a finished Pod. Pure."""
    metadata = pod["metadata"]
    if _MIRROR in (metadata.get("annotations") or {}):
        return True
    if (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed"):
        return True
    owners = metadata.get("ownerReferences") or ()
    return any(owner.get("kind") == "DaemonSet" and owner.get("controller") for owner in owners)


async def evict(client: ApiClient, pod: Object, *, dry_run: bool = False) -> str:
    """Evict a Pod. Return the reason if the eviction is rejected, otherwise ""."""
    namespace, name = key_of(pod)
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": namespace, "name": name}}
    try:
        await client.create(
            resources.PODS, body, name=name, subresource="eviction", params={"dryRun": "All"} if dry_run else None
        )
    except NotFound:
        return ""
    except TooManyRequests as rejection:
        return str(rejection)
    return ""


async def why_not_evictable(client: ApiClient, node: str) -> str:
    """
    Return which Pod cannot be evicted, without evicting any, so that a drain which would fail stops nothing.

    Cordon the Node first. Some database operators protect their primary with a budget, and switch over at a cordon.
    """
    return await _first_refusal(client, await pods_to_evict(client, node), dry_run=True)


async def evict_all(client: ApiClient, node: str) -> str:
    """Evict Pods until one is refused, and return which is left. Those with claims may need this node, and go last."""
    pods = sorted(await pods_to_evict(client, node), key=_has_claim)
    refusal = await _first_refusal(client, pods, dry_run=False)
    return refusal or (f"Pod {key_of(pods[0])} is still terminating" if pods else "")


async def _first_refusal(client: ApiClient, pods: Sequence[Object], *, dry_run: bool) -> str:
    for pod in (pod for pod in pods if not pod["metadata"].get("deletionTimestamp")):
        try:
            why = await evict(client, pod, dry_run=dry_run)
        except ApiError as error:  # for example, the Pod has two budgets, or a webhook denies its eviction
            why = str(error)
        if why:
            return f"Pod {key_of(pod)} cannot be evicted: {why}"
    return ""


def _has_claim(pod: Object) -> bool:
    return any("persistentVolumeClaim" in volume for volume in pod["spec"].get("volumes") or ())
