"""Ranks the members for a Pod that is created at the federation, and applies its overrides. Reads only the cache."""

from collections import Counter
from collections.abc import Sequence

from cluster.api import resources
from cluster.apiserver.requests import ObjectReader
from cluster.data.kinds import SESSION
from cluster.machinery.objects import Object, labels_of
from cluster.machinery.status_errors import forbidden
from federation.api import resources as own
from federation.api.refs import Ref, placement_key, ref_of_template
from federation.apiserver.views.view_request import CLUSTER_LABEL
from federation.placement.dependencies import dependencies_of
from federation.placement.members import Member, member_of
from federation.placement.policies import CURRENT, override_policy_of, overrides_for, policy_for, propagation_policy_of
from federation.placement.record import record_of
from federation.placement.rendering.overrides import override
from federation.placement.roles.releases import is_same_release
from federation.placement.select import SelectionRequest, select
from federation.placement.tenancy.allowed_clusters import restricted
from federation.placement.volumes.homes import clusters_of
from federation.placement.workloads import demand_of


def candidates(reader: ObjectReader, pod: Object) -> list[Member]:
    """
    Return the eligible members, best first. Raises Forbidden if there is none.

    Members are ranked by the objects that the Pod references, then by the workloads of its Helm release, then by all
    workloads of its namespace.
    """
    namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
    stored = (*reader.list(own.PROPAGATION_POLICIES, namespace), *reader.list(own.CLUSTER_PROPAGATION_POLICIES))
    policy = policy_for(pod, map(propagation_policy_of, stored))
    known = {member.name: member for member in map(member_of, reader.list(own.CLUSTERS))}
    policy = restricted(policy, reader.get(resources.NAMESPACES, "", namespace), known)
    if policy.fault:
        raise forbidden("", "pods", name, policy.fault)
    wanted = (pod["metadata"].get("labels") or {}).get(CLUSTER_LABEL)
    members = [member for member in known.values() if wanted in (None, member.name)]
    barred = _without_data(reader, pod, members) if policy.volumes == CURRENT else {}
    request = SelectionRequest("v1", "Pod", f"Pod/{namespace}/{name}", barred=barred, demand=demand_of(pod))
    reasons: dict[str, str] = {}
    for group in policy.affinities:
        selection = select(request, members, policy, group)
        if selection.members:
            return _ranked(reader, pod, selection.members)
        reasons = {**selection.passed_over, **reasons}
    why = "; ".join(f"{cluster}: {reason}" for cluster, reason in sorted(reasons.items()))
    absent = f"{wanted} is not a member" if wanted else "the federation has no members"
    raise forbidden("", "pods", name, f"no member cluster can run it ({why or absent})")


def overridden(reader: ObjectReader, pod: Object, member: Member) -> Object:
    """Return the Pod with the member's overrides. Raises Forbidden if one of them fails."""
    metadata = pod["metadata"]
    stored = (*reader.list(own.OVERRIDE_POLICIES, metadata["namespace"]), *reader.list(own.CLUSTER_OVERRIDE_POLICIES))
    result = override(pod, member, overrides_for(pod, map(override_policy_of, stored)))
    if result.fault:
        raise forbidden("", "pods", metadata["name"], result.fault)
    if labels_of(result.obj).get(SESSION) != labels_of(pod).get(SESSION):  # admission has seen only the original
        raise forbidden("", "pods", metadata["name"], f"an override cannot set the label {SESSION}")
    return result.obj


def _without_data(reader: ObjectReader, pod: Object, members: Sequence[Member]) -> dict[str, str]:
    """Return the members in which one of the Pod's claims would be empty or older, each with the reason."""
    reasons: dict[str, str] = {}
    for claim in (each for each in dependencies_of(pod) if each.kind == "PersistentVolumeClaim"):
        key = placement_key(Ref("", claim.kind, claim.namespace, claim.name))
        placement = reader.get(own.PLACEMENTS, key.namespace, key.name)
        if placement is not None and (volumes := record_of(placement).volumes) is not None:
            homes = clusters_of(volumes.homes)
            why = f"the data of claim {claim.name} is in {', '.join(sorted(homes))}"
            reasons |= {member.name: why for member in members if member.name not in homes}
    return reasons


def _ranked(reader: ObjectReader, pod: Object, members: Sequence[Member]) -> list[Member]:
    namespace = pod["metadata"]["namespace"]
    referenced, release, workloads = Counter[str](), Counter[str](), Counter[str]()
    for dependency in dependencies_of(pod):
        placement = reader.get(
            own.PLACEMENTS, namespace, placement_key(Ref("", dependency.kind, namespace, dependency.name)).name
        )
        referenced.update(entry["name"] for entry in ((placement or {}).get("spec") or {}).get("clusters") or ())
    for placement in reader.list(own.PLACEMENTS, namespace):
        entries = placement["spec"].get("clusters") or ()
        running = [entry["name"] for entry in entries if entry.get("replicas") or entry.get("initialReplicas")]
        workloads.update(running)
        if running and _is_same_release(reader, pod, placement):
            release.update(running)
    return sorted(
        members,
        key=lambda member: (-referenced[member.name], -release[member.name], -workloads[member.name], member.name),
    )


def _is_same_release(reader: ObjectReader, pod: Object, placement: Object) -> bool:
    ref = ref_of_template(placement)
    resource = resources.by_kind(placement["spec"]["template"]["apiVersion"], ref.kind)
    workload = reader.get(resource, ref.namespace, ref.name) if resource is not None else None
    return workload is not None and is_same_release(pod, workload)
