"""Default a Pod's resource requests from its limits."""

from cluster.api.defaults.filling import child
from cluster.api.quota import pod_amounts
from cluster.machinery.objects import Object

_OVERCOMMITTED = ("cpu", "memory")
_HUGEPAGES = "hugepages-"


def requests_from_limits(container: Object) -> None:
    """Default each missing request of a container to its limit."""
    resources = container.get("resources") or {}
    limits = resources.get("limits")
    if not limits:
        return
    requests = child(resources, "requests")
    for name, limit in limits.items():
        requests.setdefault(name, limit)


def default_pod_level_resources(spec: Object) -> None:
    """Default Pod-level requests, if there are limits, to the containers' total requests or else to the limit."""
    resources = spec.get("resources")
    if not resources or not (resources.get("limits") or resources.get("requests")):
        return
    containers: Object = {field: spec[field] for field in ("containers", "initContainers") if field in spec}
    for name, amount in pod_amounts(containers, "limits").items():
        if name.startswith(_HUGEPAGES) and name not in (resources.get("requests") or {}):
            child(resources, "limits").setdefault(name, str(amount))
    if not resources.get("limits"):
        return
    requests = child(resources, "requests")
    for name, amount in pod_amounts(containers, "requests").items():
        if name in _OVERCOMMITTED:
            requests.setdefault(name, str(amount))
    for name, limit in resources["limits"].items():
        if name in _OVERCOMMITTED or name.startswith(_HUGEPAGES):
            requests.setdefault(name, limit)
