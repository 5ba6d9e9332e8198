"""
The QoS class of a Pod, which sets its priority when CPU or memory is scarce.

Source: k8s.io/kubernetes, pkg/apis/core/v1/helper/qos.
"""

from collections.abc import Iterable

from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

COMPUTE = ("cpu", "memory")


def qos_class(spec: Object) -> str:
    """
    Return Guaranteed if all CPU and memory limits are set and equal the requests, BestEffort if none are set.

    Pod-level resources take precedence over those of the containers.
    """
    parts = (
        [spec["resources"]]
        if spec.get("resources")
        else [c.get("resources") or {} for c in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))]
    )
    requests = _total(part.get("requests") for part in parts)
    limits = _total(part.get("limits") for part in parts)
    if not requests and not limits:
        return "BestEffort"
    all_limited = all(len(_total([part.get("limits")])) == len(COMPUTE) for part in parts)
    return "Guaranteed" if all_limited and requests == limits else "Burstable"


def _total(lists: Iterable[Object | None]) -> dict[str, int]:
    """Sum CPU and memory in nanounits. Zero counts as unset."""
    total: dict[str, int] = {}
    for amounts in lists:
        for name in COMPUTE if amounts else ():
            amount = (amounts or {}).get(name)
            nanos = Quantity.parse(amount).nanos if amount else 0
            if nanos > 0:
                total[name] = total.get(name, 0) + nanos
    return total
