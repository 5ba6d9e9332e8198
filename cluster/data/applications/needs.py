"""What keeps a restored workload from running, although the cluster has accepted it."""

import contextlib
from collections.abc import Iterable, Iterator

from cluster.api.pod_references import optional_names, references_of
from cluster.api.resources import CONFIG_MAPS, SECRETS, SERVICE_ACCOUNTS, Resource, named
from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import IN_EVERY_NAMESPACE
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.workloads import effective_pod, ephemeral_claims
from cluster.data.kinds import CLAIMS, kind_of, title_of
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import Forbidden

POD_CLASSES = {
    "priorityClassName": named("priorityclasses.scheduling.k8s.io"),
    "runtimeClassName": named("runtimeclasses.node.k8s.io"),
}
"""The fields of a Pod that name a class, which the API server requires to exist."""


def is_paused(obj: Object) -> bool:
    """A paused Deployment creates no ReplicaSet, and none is copied with it."""
    return kind_of(obj) == "Deployment.apps" and bool(obj["spec"].get("paused"))


async def unmet_needs(client: ApiClient, copies: Iterable[Object]) -> list[str]:
    """Describe what the workloads among the objects lack, as far as the client may read it. Raises ApiError."""
    found = []
    for workload in filter(runs_pods, copies):
        title, namespace = title_of(workload), key_of(workload).namespace
        if is_paused(workload):
            found.append(f"{title} is paused, so it has no Pods until you run `kubectl rollout resume`")
        for kind, name in dict.fromkeys(_needs(workload)):
            if (kind.kind, name) not in IN_EVERY_NAMESPACE and not dns_subdomain(name):
                with contextlib.suppress(Forbidden):
                    if await get_or_none(client, kind, name, namespace * kind.namespaced) is None:
                        found.append(f"{title} needs {kind.kind} {name}, which is not in the backup or the cluster")
    return found


def _needs(workload: Object) -> Iterator[tuple[Resource, str]]:
    spec = effective_pod(workload)["spec"]
    references, optional = references_of({"spec": spec}), optional_names(spec)
    for kind in (CLAIMS, CONFIG_MAPS, SECRETS, SERVICE_ACCOUNTS):
        yield from ((kind, name) for _, name in sorted(references.names(kind.plural)) if name not in optional)
    yield from ((kind, spec[field]) for field, kind in POD_CLASSES.items() if spec.get(field))
    yield from ((STORAGE_CLASSES, name) for name in map(class_of_claim, ephemeral_claims(workload).values()) if name)
