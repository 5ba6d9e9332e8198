"""Which controllers a single-process control plane runs, and when they are ready for a client's first request."""

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.copies.instant import default_class
from cluster.machinery.status_errors import NotFound, ServiceUnavailable, Timeout
from cluster.waiting import Wait

_CLUSTER_ROLES = resources.named("clusterroles.rbac.authorization.k8s.io")
_FIRST_OBJECTS = {
    "serviceaccount-controller": (resources.SERVICE_ACCOUNTS, "default", "default", "metadata"),
    "root-ca-certificate-publisher-controller": (resources.CONFIG_MAPS, "default", "kube-root-ca.crt", "data"),
    "local-volume-controller": (resources.CONFIG_MAPS, default_class.NAMESPACE, default_class.MARK, "data"),
    "clusterrole-aggregation-controller": (_CLUSTER_ROLES, "", "admin", "rules"),
}
"""By controller, the resource, namespace, name and field of what it writes at startup."""
READY_SECONDS = 170.0


def enabled_controllers(wanted: str) -> frozenset[str]:
    """Return the controllers that a value of --controllers enables. Raises ValueError for an unknown name."""
    if wanted in ("", "*"):  # avoids importing the controllers before the API server starts
        return frozenset(_FIRST_OBJECTS if wanted else ())
    from cluster.controller_manager.catalogue import ALIASES, CONTROLLERS

    entries = [entry.strip() for entry in wanted.split(",") if entry.strip()]
    names = {entry: ALIASES.get(entry.removeprefix("-"), entry.removeprefix("-")) for entry in entries if entry != "*"}
    if unknown := [entry for entry, name in names.items() if name not in CONTROLLERS]:
        raise ValueError(f"unknown controller {unknown[0].removeprefix('-')}; choose from {', '.join(CONTROLLERS)}")
    disabled = {name for entry, name in names.items() if entry.startswith("-")}
    return frozenset(CONTROLLERS if "*" in entries else names.values()) - disabled


async def until_ready(client: ApiClient, controllers: frozenset[str]) -> None:
    """Wait until the controllers have written what clients rely on. Raises TimeoutError."""
    wait = Wait(READY_SECONDS, 0.02)
    for controller in sorted(controllers & _FIRST_OBJECTS.keys()):
        resource, namespace, name, field = _FIRST_OBJECTS[controller]
        while True:
            try:
                if (await client.get(resource, name, namespace=namespace)).get(field):
                    break
            except (NotFound, ServiceUnavailable, Timeout):
                pass  # not created yet, or the machine is too busy to answer in time
            if not await wait.pause():
                raise TimeoutError(f"{controller} did not write {resource.kind} {name} within {READY_SECONDS:.0f} s")
