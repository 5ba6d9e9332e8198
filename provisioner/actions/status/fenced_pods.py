"""Finds the Pods that fencing has paused, or does not let start."""

from collections.abc import Iterable, Iterator

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.fencing import fences
from cluster.machinery.objects import Object, key_of, name_of
from cluster.wording import printable
from provisioner.actions.status.model import FencedPod


async def read_fenced_pods(client: ApiClient, nodes: Iterable[Object]) -> list[FencedPod]:
    """Return them in order. Raises ApiError, or ValueError if the fences are damaged."""
    config_map = await get_or_none(client, resources.CONFIG_MAPS, fences.NAME, namespace=fences.NAMESPACE)
    by_name, found = {name_of(node): node for node in nodes}, list[FencedPod]()
    for namespace in sorted({key.namespace for key in fences.fences_in(config_map)}):
        for pod in (await client.list(resources.PODS, namespace=namespace))["items"]:
            node = by_name.get(pod["spec"].get("nodeName") or "")
            if node is not None and fences.is_paused_on(node, pod):
                found.append(FencedPod(str(key_of(pod)), is_paused=True, reason="its node has lost the lease"))
            elif why := next(_refusals(pod), ""):
                found.append(FencedPod(str(key_of(pod)), is_paused=False, reason=printable(why)))
    return found


def _refusals(pod: Object) -> Iterator[str]:
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason") == "Fenced":
            yield waiting.get("message") or "its node has no lease"
