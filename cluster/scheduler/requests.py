"""
Compute a Pod's effective resource requests.

Pure. As upstream: the sum of containers and sidecars, or the largest init container if that is more, plus overhead.
Source: k8s.io/component-helpers, resource/helpers.go.
"""

from collections.abc import Mapping
from typing import Any

from cluster.api.pod_totals import add, containers_total, raise_to
from cluster.machinery.memo import KIB, MIB, memoized
from cluster.machinery.objects import Object
from cluster.machinery.quantity import parse_quantity

DEFAULT_MILLI_CPU = 100
DEFAULT_MEMORY = 200 * 1024 * 1024
"""The requests assumed for scoring when a container has none, so that such Pods are also spread."""
_DEFAULTS = {"cpu": DEFAULT_MILLI_CPU, "memory": DEFAULT_MEMORY}

Requests = dict[str, int]
"""Amounts by resource: CPU in millicores, everything else in its own unit, rounded up."""


@memoized("requested_amounts", 1 * MIB, entry_limit=KIB)
def amount(resource: str, quantity: str) -> int:
    """Convert a quantity to an integer amount. Raises QuantityError."""
    value = parse_quantity(quantity)
    scaled = value * 1000 if resource == "cpu" else value
    base = int(scaled)
    return base if base == scaled else base + 1


def amounts(quantities: Mapping[str, Any] | None) -> Requests:
    return {name: amount(name, str(quantity)) for name, quantity in (quantities or {}).items()}


def pod_requests(pod: Object) -> Requests:
    """Return the Pod's peak resource requests."""
    return _requests(pod, {})


def counted_requests(pod: Object) -> Requests:
    """Return the requests used for scoring, with defaults for missing CPU and memory."""
    return {"cpu": 0, "memory": 0} | _requests(pod, _DEFAULTS)


def _requests(pod: Object, defaults: Mapping[str, int]) -> Requests:
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    resized = _allocated_by_container(status)
    total = containers_total(spec, lambda container: _container_requests(container, resized, defaults))
    base = amounts((spec.get("resources") or {}).get("requests"))
    if base and status.get("resources"):  # a resize frees nothing until it is done
        in_force = {} if resize_is_infeasible(status) else dict(base)
        raise_to(in_force, amounts(status["resources"].get("requests")))
        raise_to(in_force, amounts(status.get("allocatedResources")))
        base = {name: in_force.get(name, 0) for name in base}
    total |= {name: value for name, value in base.items() if _is_pod_level_resource(name)}
    add(total, amounts(spec.get("overhead")))
    return total


def _is_pod_level_resource(resource: str) -> bool:
    return resource in ("cpu", "memory") or resource.startswith("hugepages-")


def _container_requests(container: Object, resized: Mapping[str, Requests], defaults: Mapping[str, int]) -> Requests:
    requests = amounts((container.get("resources") or {}).get("requests"))
    in_force = resized.get(container.get("name") or "")
    if in_force:
        requests = dict(in_force) if "" in resized else requests
        raise_to(requests, in_force)
    for name, value in defaults.items():
        requests.setdefault(name, value)
    return requests


def _allocated_by_container(status: Object) -> dict[str, Requests]:
    """
    Return the resources that the kubelet has allocated to each container. A resize frees none until it is done.

    The key "" marks an infeasible resize, in which case the spec's requests are ignored.
    """
    by_container: dict[str, Requests] = {"": {}} if resize_is_infeasible(status) else {}
    for state in (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())):
        in_force = amounts((state.get("resources") or {}).get("requests"))
        raise_to(in_force, amounts(state.get("allocatedResources")))
        if in_force:
            by_container[state.get("name") or ""] = in_force
    return by_container


def resize_is_infeasible(status: Object) -> bool:
    pending = next((c for c in status.get("conditions") or () if c.get("type") == "PodResizePending"), None)
    return pending is not None and pending.get("reason") == "Infeasible"
