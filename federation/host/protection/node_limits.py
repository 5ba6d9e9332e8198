"""Says which workloads make the whole application fail over when one node is lost. Pure."""

from collections.abc import Collection, Iterator

from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.classes import REPLICATED_CLASS
from cluster.backups.kinds import CLAIMS, COPY_FIRST
from cluster.machinery.objects import Object, name_of
from federation.failover.inventory.patterns import (
    NEEDED_REPLICAS,
    claims_of,
    is_service_workload,
    needed_replicas_of,
    owner_of,
)
from federation.placement.workloads import STATEFUL_SET, group_kind, is_divided, replicas_of


def single_replica_limits(objects: Collection[Object]) -> Iterator[str]:
    """
    Name the workloads whose only Pod is tied to its node, if the application has others that could keep serving.

    The objects do not show which of them the application needs: a chart gives a database and its read replica the same
    shape. A StatefulSet without claims counts too, because its Pod is not replaced while its node is down.
    """
    tied = {
        str(owner_of(obj)): obj
        for obj in objects
        if is_divided(obj) and is_service_workload(obj) and replicas_of(obj)
        if group_kind(obj) == STATEFUL_SET or any(claims_of(obj))
    }
    single = sorted(title for title, obj in tied.items() if replicas_of(obj) == 1 and needed_replicas_of(obj) is None)
    single = [title for title in single if not _has_only_replicated_claims(tied[title], objects)]
    if single and sum(needed_replicas_of(obj) != 0 for obj in tied.values()) > 1:
        yield (
            f"The whole application fails over if it loses the node of {' or '.join(single)}. If it can run without "
            f"a workload, such as a read replica, annotate that workload with {NEEDED_REPLICAS}=0. Also annotate a "
            f"replica's claims with {COPY_FIRST}=true, so that its copy is not ahead of the primary's."
        )


def _has_only_replicated_claims(workload: Object, objects: Collection[Object]) -> bool:
    """Return whether the workload's Pod restarts on another node of its cluster."""
    classes = {name_of(obj): class_of_claim(obj) for obj in objects if obj["kind"] == CLAIMS.kind}
    for template in workload["spec"].get("volumeClaimTemplates") or ():
        classes[f"{name_of(template)}-{name_of(workload)}-*"] = class_of_claim(template)
    return {classes.get(pattern) for pattern in claims_of(workload)} == {REPLICATED_CLASS}
