"""
Discovers all API servers of a member from the endpoints of its `kubernetes` Service.

If the kubeconfig uses one of those endpoint addresses, the others are assumed reachable too. If it uses a hostname, a
load balancer or a different port, nothing is added.
"""

import logging
from collections.abc import Iterable, Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

MAX_SERVERS = 16
"""Maximum number of addresses per Cluster. Addresses of removed masters are dropped first."""
_API_SERVICE_SELECTOR = "kubernetes.io/service-name=kubernetes"


async def all_servers(member: ApiClient) -> tuple[str, ...]:
    """Return the base URLs, the responding one first. Falls back to the known servers on error."""
    try:
        listed = await member.list(resources.ENDPOINT_SLICES, namespace="default", label_selector=_API_SERVICE_SELECTOR)
    except ApiError as error:
        log.info("cannot refresh the API server addresses of %s: %s", member.server, error)
        return member.config.servers
    return with_endpoints(member.config.servers, member.server, listed.get("items") or ())


def with_endpoints(known: Sequence[str], answering: str, slices: Iterable[Object]) -> tuple[str, ...]:
    """Add the ready endpoints to the known servers if the two sets overlap."""
    alive = [
        f"https://{f'[{address}]' if ':' in address else address}:{port['port']}"
        for endpoint_slice in slices
        for port in endpoint_slice.get("ports") or ()
        for endpoint in endpoint_slice.get("endpoints") or ()
        if (endpoint.get("conditions") or {}).get("ready") is not False
        for address in endpoint.get("addresses") or ()
    ]
    if not set(alive) & set(known):
        return tuple(known)
    return tuple(dict.fromkeys((answering, *sorted(alive), *known)))[:MAX_SERVERS]
