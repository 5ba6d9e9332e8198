"""
Requests and limits: a pod's effective requests, its QoS class and a container's cgroup settings. No I/O.

CPU is in millicores; other resources are in bytes or counts.
"""

import math
from collections.abc import Iterable, Mapping
from decimal import Decimal

from cluster.api import qos
from cluster.api.pod_totals import add, containers_total
from cluster.kubelet.pods.accessors import ContainerKind, app_containers, init_containers, is_critical
from cluster.kubelet.runtime.interface import LinuxResources
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

CPU_PERIOD_MICROSECONDS = 100_000
MIN_QUOTA_MICROSECONDS = 1_000
MIN_SHARES, MAX_SHARES = 2, 262_144

# The kernel's oom-killer ranking. Source: upstream pkg/kubelet/qos/policy.go.
GUARANTEED_OOM_SCORE, BEST_EFFORT_OOM_SCORE = -997, 1000
NODE_CRITICAL = "system-node-critical"

Amounts = dict[str, int]
"""Resource name -> amount: cpu in millicores, others in their unit, rounded up."""


def is_extended(name: str) -> bool:
    """Return whether the name is an extended resource, such as `example.com/gpu`."""
    return "/" in name and "kubernetes.io/" not in name and not name.startswith("requests.")


def parse_amount(text: str | int | float) -> Decimal:
    """Parse a quantity such as `1500m`, `2Gi` or `1e3`. Raises QuantityError (a ValueError)."""
    return Quantity.parse(text).decimal


def amounts(quantities: Mapping[str, str] | None) -> Amounts:
    return {
        name: math.ceil(parse_amount(q) * 1000) if name == "cpu" else math.ceil(parse_amount(q))
        for name, q in (quantities or {}).items()
    }


def requests_of(container: Object) -> Amounts:
    resources = container.get("resources") or {}
    # The request defaults to the limit. The apiserver does this too, but not for static pods.
    return {**amounts(resources.get("limits")), **amounts(resources.get("requests"))}


def limits_of(container: Object) -> Amounts:
    return amounts((container.get("resources") or {}).get("limits"))


def pod_requests(pod: Object) -> Amounts:
    """Return the pod's effective requests, including overhead."""
    total = {
        **containers_total(pod["spec"], requests_of),
        **amounts((pod["spec"].get("resources") or {}).get("requests")),
    }
    add(total, amounts(pod["spec"].get("overhead")))
    return total


def stated_limits(pod: Object) -> Amounts:
    """Return the combined limits that are set in the pod."""
    return {**containers_total(pod["spec"], limits_of), **amounts((pod["spec"].get("resources") or {}).get("limits"))}


def qos_class(pod: Object) -> str:
    """Return Guaranteed, Burstable or BestEffort, preferring the value in the pod's status."""
    return str((pod.get("status") or {}).get("qosClass") or qos.qos_class(pod["spec"]))


def cpu_shares(millicores: int) -> int:
    return max(MIN_SHARES, min(MAX_SHARES, millicores * 1024 // 1000))


def cpu_quota(millicores: int) -> int:
    """Microseconds of CPU in each period; 0 for no limit."""
    if not millicores:
        return 0
    return max(MIN_QUOTA_MICROSECONDS, millicores * CPU_PERIOD_MICROSECONDS // 1000)


def oom_score(pod: Object, container: Object, node_memory: int) -> int:
    """Return the container's oom_score_adj, from -997 to 1000. `node_memory` is the machine's memory in bytes."""
    quality = qos_class(pod)
    if quality == "Guaranteed" or (is_critical(pod) and pod["spec"].get("priorityClassName") == NODE_CRITICAL):
        return GUARANTEED_OOM_SCORE
    if quality == "BestEffort":
        return BEST_EFFORT_OOM_SCORE
    requested = _memory(container)
    if any(container is c.spec and c.kind is ContainerKind.SIDECAR for c in init_containers(pod)):
        # A sidecar must not be killed before the containers that it serves.
        requested = max(requested, min((_memory(c.spec) for c in app_containers(pod)), default=0))
    share = 1000 - 1000 * (requested + _memory_left_over(pod)) // max(node_memory, 1)
    # Between Guaranteed's floor (1000 - 997) and just below BestEffort.
    return max(3, min(999, share))


def _memory(container: Object) -> int:
    return requests_of(container).get("memory", 0)


def _memory_left_over(pod: Object) -> int:
    """Return each container's share of the pod-level memory request that no container requests."""
    pod_level = amounts((pod["spec"].get("resources") or {}).get("requests")).get("memory", 0)
    if not pod_level:
        return 0
    return (pod_level - containers_total(pod["spec"], requests_of).get("memory", 0)) // len(
        [*app_containers(pod), *init_containers(pod)]
    )


def effective_limits(pod: Object, container: Object) -> Amounts:
    """Return the container's limits, using the pod-level CPU and memory limits where it has none."""
    pod_level = amounts((pod["spec"].get("resources") or {}).get("limits"))
    own = limits_of(container)
    return {
        **{name: pod_level[name] for name in qos.COMPUTE if pod_level.get(name)},
        **{k: v for k, v in own.items() if v},
    }


def container_resources(pod: Object, container: Object, node_memory: int, *, cgroup_version: int = 1) -> LinuxResources:
    wanted, capped = requests_of(container), effective_limits(pod, container)
    return LinuxResources(
        cpu_period=CPU_PERIOD_MICROSECONDS,
        cpu_quota=cpu_quota(capped.get("cpu", 0)),
        cpu_shares=cpu_shares(wanted.get("cpu", capped.get("cpu", 0))),
        memory_limit=capped.get("memory", 0),
        oom_score_adj=oom_score(pod, container, node_memory),
        # An OOM kill terminates all processes of the container, not just one.
        unified={"memory.oom.group": "1"} if cgroup_version == 2 else {},
    )


def sandbox_resources(pod: Object) -> tuple[LinuxResources, LinuxResources]:
    """Return the resources of the pod's containers, and its overhead. A runtime sizes a virtual machine by them."""

    def resources(request: int, limits: Amounts) -> LinuxResources:
        quota, memory = cpu_quota(limits.get("cpu", 0)), limits.get("memory", 0)
        return LinuxResources(CPU_PERIOD_MICROSECONDS, quota, cpu_shares(request), memory)

    overhead = amounts(pod["spec"].get("overhead"))
    extra = overhead.get("cpu", 0)
    own = resources(pod_requests(pod).get("cpu", 0) - extra, stated_limits(pod))
    return own, resources(extra, overhead) if overhead else LinuxResources()


def pod_limits(pod: Object) -> Amounts:
    """Return the limits of the pod's cgroup: the pod-level ones, and those that every container sets."""
    pod_level = amounts((pod["spec"].get("resources") or {}).get("limits"))
    parts = [limits_of(c.spec) for c in (*app_containers(pod), *init_containers(pod))]
    overhead = amounts(pod["spec"].get("overhead"))
    return {
        name: amount + overhead.get(name, 0)
        for name, amount in stated_limits(pod).items()
        if pod_level.get(name) or (parts and all(part.get(name) for part in parts))
    }


def total_requests(pods: Iterable[Object]) -> Amounts:
    total: Amounts = {}
    for pod in pods:
        add(total, pod_requests(pod))
    return total
