"""Reads which applications lack ready Pods. The window and `provision os-update` check that between two hosts."""

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.maintenance.health import Fault, application_faults

_WORKLOADS = ("deployments.apps", "statefulsets.apps", "daemonsets.apps", "poddisruptionbudgets.policy")


async def read_application_faults(client: ApiClient) -> list[Fault]:
    """Raises ApiError."""
    namespaces, faults = (await client.list(resources.NAMESPACES))["items"], list[Fault]()
    for resource in map(resources.named, _WORKLOADS):
        faults += application_faults(resource.kind, (await client.list(resource))["items"], namespaces)
    return faults
