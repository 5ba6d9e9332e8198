"""
Reports a workload that runs more replicas than its template asks for in terms of the template. Pure.

An operator runs in each cluster, and so does a duplicated workload. Helm and other tools that wait take a count above
`spec.replicas` for Pods that have not terminated yet, and would wait forever.
"""

from cluster.machinery.objects import Object
from federation.placement.roles.releases import RELEASE
from federation.placement.workloads import JOB, group_kind, is_divided, replicas_of

_COUNTS = ("replicas", "updatedReplicas", "currentReplicas", "readyReplicas", "availableReplicas")


def without_extra_replicas(template: Object, placement: Object, status: Object) -> Object:
    """Subtract the extra replicas from each count, so that a count is complete only if it is in every cluster."""
    spec = placement["spec"]
    if not is_divided(template) or group_kind(template) == JOB:
        return status
    if spec.get("policy") and RELEASE not in (template["metadata"].get("annotations") or {}):
        return status  # a policy asked for the copies, and their total is reported
    extra = sum(entry.get("replicas") or 0 for entry in spec.get("clusters") or ()) - replicas_of(template)
    if extra <= 0 or spec["template"].get("generation") != template["metadata"].get("generation"):
        return status
    return status | {name: max(0, status[name] - extra) for name in _COUNTS if name in status}
