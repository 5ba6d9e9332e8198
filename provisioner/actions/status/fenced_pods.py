"""Finds the Pods that fencing has paused, or does not let start."""

from collections.abc import Iterable, Iterator

from cluster.api import resources
from cluster.api.storage import replicas
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.leases import fences
from cluster.machinery.objects import Object, key_of, name_of
from cluster.wording import printable
from provisioner.actions.status.model import FencedPod


async def read_fenced_pods(client: ApiClient, nodes: Iterable[Object]) -> list[FencedPod]:
    """Return them in order. Raises ApiError, or ValueError if the fences are damaged."""
    config_map = await get_or_none(client, resources.CONFIG_MAPS, fences.NAME, namespace=fences.NAMESPACE)
    records = await get_or_none(client, resources.CONFIG_MAPS, replicas.NAME, namespace=replicas.NAMESPACE)
    federated, terms = list(fences.fences_in(config_map).values()), replicas.terms_in(records)
    by_name, found = {name_of(node): node for node in nodes}, list[FencedPod]()
    for namespace in sorted({fence.namespace for fence in federated} | {term.namespace for term in terms}):
        for pod in (await client.list(resources.PODS, namespace=namespace))["items"]:
            node = by_name.get(pod["spec"].get("nodeName") or "")
            if node is not None and fences.is_paused_on(node, pod):
                # The node does not report which of two leases has ended, and a federation's needs a person.
                claim = "" if any(fence.covers(pod) for fence in federated) else next(_claims(pod, terms), "")
                found.append(FencedPod(str(key_of(pod)), True, "its node has lost the lease", claim))
            elif why := next(_refusals(pod), ""):
                claim = "" if fences.NAME in why else next(_claims(pod, terms), "")
                found.append(FencedPod(str(key_of(pod)), False, printable(why), claim))
    return found


def _claims(pod: Object, terms: Iterable[replicas.Term]) -> Iterator[str]:
    return (f"{term.namespace}/{term.claim}" for term in terms if fences.fence_for(term).covers(pod))


def _refusals(pod: Object) -> Iterator[str]:
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason") == "Fenced":
            yield waiting.get("message") or "its node has no lease"
