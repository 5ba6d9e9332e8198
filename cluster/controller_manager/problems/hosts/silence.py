"""
Whether the holder of a Lease has stopped renewing it. Pure.

The node lifecycle controller waits 50 seconds, and a new leader starts them again. That is too late for a message.
"""

from cluster.api.resources import LEASES, NODE_LEASE_NAMESPACE, NODES
from cluster.controller_manager.heartbeats import RENEW_SECONDS, Heartbeat
from cluster.controller_manager.nodes.node_lifecycle import readiness
from cluster.controller_manager.pods import condition
from cluster.controller_manager.problems.observed import Observed
from cluster.machinery.objects import Object, key_of, name_of

KINDS = (NODES, LEASES)
"""A check that calls `is_silent` reads these."""
_MISSED = 3.0


def heartbeat_of(observed: Observed, lease: Object) -> Heartbeat:
    return observed.signs.heartbeats.get(key_of(lease), Heartbeat(0.0))


def is_lapsed(observed: Observed, lease: Object, interval: float = RENEW_SECONDS) -> bool:
    """Return whether three renewals are missing."""
    return heartbeat_of(observed, lease).age(lease, observed.now, interval) >= _MISSED * interval


def silent_nodes(observed: Observed) -> dict[str, float]:
    """Return for how many seconds, at least, each silent Node has not been heard."""
    silent = {}
    for node in observed.all(NODES):
        lease = observed.get(LEASES, name_of(node), NODE_LEASE_NAMESPACE)
        duration = (lease["spec"].get("leaseDurationSeconds") or 0) if lease else 0
        is_unknown = readiness(node) == "Unknown" and condition(node, "Ready") is not None
        if is_unknown or (lease and is_lapsed(observed, lease, max(RENEW_SECONDS, duration / 4))):
            silent[name_of(node)] = heartbeat_of(observed, lease).unheard if lease else 0.0
    return silent


def is_silent(observed: Observed, node: str) -> bool:
    """Return whether the Node's kubelet has stopped reporting, so that the status of its Pods is outdated."""
    return node in observed.shared(silent_nodes)
