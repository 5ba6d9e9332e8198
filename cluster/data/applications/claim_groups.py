"""
Group the claims that one Pod mounts together, with the constraints of that Pod. Pure.

A new volume is created where its first Pod runs. For a restore that is the copy Pod, so it must be scheduled as the
workload's Pod would be.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from cluster.api.quota import is_terminal, pod_amounts
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.data.applications.workloads import mounted_claims, pod_of, replica_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import GROUP, SESSION, STOPPED, USER
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, annotations_of, copy_object, labels_of, name_of

WORKLOAD = f"{GROUP}/workload"
"""Label that stands for a workload's labels. With those, a copy Pod would be adopted and receive traffic."""
SCHEDULING_FIELDS = ("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints")
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


class ClaimGroup(msgspec.Struct, frozen=True):
    claims: tuple[str, ...] = ()
    workload: str = ""
    """The value of the label WORKLOAD. Empty if no Pod uses the claims."""
    scheduling: Object = {}
    requests: dict[str, str] = {}
    user: int | None = None
    group: int | None = None
    fs_group: int | None = None
    supplemental_groups: tuple[int, ...] = ()
    selinux: Object | None = None


def claim_groups(claims: Iterable[Object], pods: Iterable[Object], workloads: Iterable[Object]) -> list[ClaimGroup]:
    """Return groups that contain each claim exactly once, also if nothing mounts it."""
    remaining = {name_of(claim): claim for claim in claims}
    own_pods = [{**pod, "apiVersion": "v1", "kind": "Pod"} for pod in pods if SESSION not in labels_of(pod)]
    users = [*(pod for pod in own_pods if not is_terminal(pod)), *workloads, *filter(is_terminal, own_pods)]
    groups = []
    for user in users:
        for replica in replica_claims(user, remaining):
            if volumes := {volume: claim for volume, claim in replica.items() if claim in remaining}:
                group = _group(pod_of(user) or {}, volumes)
                groups.append(_with_user(group, [remaining.pop(claim) for claim in group.claims]))
    return groups + [_with_user(ClaimGroup((name,)), [claim]) for name, claim in remaining.items()]


def only(groups: Iterable[ClaimGroup], claims: Iterable[str]) -> list[ClaimGroup]:
    """Return the groups reduced to these claims."""
    wanted = set(claims)
    reduced = (msgspec.structs.replace(group, claims=tuple(sorted(wanted & set(group.claims)))) for group in groups)
    return [group for group in reduced if group.claims]


def on_node(group: ClaimGroup, node: str) -> ClaimGroup:
    """Return the group with constraints that only this node meets."""
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    affinity = {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": [term]}}}
    tolerations = group.scheduling.get("tolerations") or []
    return msgspec.structs.replace(group, scheduling={"affinity": affinity, "tolerations": tolerations})


def without_layout(
    groups: Sequence[ClaimGroup], pods: Sequence[Object], on_one_node: Collection[str], bound: Collection[str]
) -> list[ClaimGroup]:
    """
    Return the groups with the rules between their Pods, for a scheduler that has to choose the nodes itself.

    `on_one_node` has the claims whose Pods must all share a node, and `bound` those that already have a volume.
    """
    return _kept_apart(_kept_together(groups, pods, on_one_node, bound), pods)


def _kept_together(
    groups: Sequence[ClaimGroup], pods: Sequence[Object], on_one_node: Collection[str], bound: Collection[str]
) -> list[ClaimGroup]:
    """Put groups on one node if a Pod mounts claims of several. A claim that Pods share is in only one group."""
    numbers = {claim: number for number, group in enumerate(groups) for claim in group.claims if claim in on_one_node}
    sets: list[set[int]] = []
    for pod in pods:
        own = {numbers[claim] for claim in mounted_claims(pod).values() if claim in numbers}
        sets = [*(each for each in sets if not each & own), own.union(*(each for each in sets if each & own))]
    result = list(groups)
    for together in (each for each in sets if len(each) > 1):
        first, *others = sorted(together, key=lambda number: (set(groups[number].claims).isdisjoint(bound), number))
        label = _label(f"{groups[first].claims[0]}/first")
        result[first] = msgspec.structs.replace(groups[first], workload=label)
        for number in others:
            scheduling = copy_object(groups[number].scheduling)
            near = scheduling.setdefault("affinity", {}).setdefault("podAffinity", {})
            near[_REQUIRED] = [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {WORKLOAD: label}}}]
            result[number] = msgspec.structs.replace(groups[number], scheduling=scheduling)
    return result


def _label(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _kept_apart(groups: Sequence[ClaimGroup], pods: Sequence[Object]) -> list[ClaimGroup]:
    """Apply the required anti-affinity between different workloads to their copy Pods."""
    users = [[pod for pod in pods if set(group.claims) & set(mounted_claims(pod).values())][:1] for group in groups]
    labels = {group.workload: labels_of(pod) for group, own in zip(groups, users, strict=True) for pod in own}
    result = []
    for group, own in zip(groups, users, strict=True):
        scheduling = copy_object(group.scheduling)
        for term in (term for pod in own for term in _anti_affinity(pod["spec"]).get(_REQUIRED) or ()):
            selector = selector_of(term.get("labelSelector"))
            if others := [name for name in labels if name != group.workload and selector.matches(labels[name])]:
                among = {"matchExpressions": [{"key": WORKLOAD, "operator": "In", "values": others}]}
                apart = scheduling.setdefault("affinity", {}).setdefault("podAntiAffinity", {})
                apart.setdefault(_REQUIRED, []).append({"topologyKey": term["topologyKey"], "labelSelector": among})
        result.append(msgspec.structs.replace(group, scheduling=scheduling))
    return result


def _anti_affinity(spec: Object) -> Object:
    return (spec.get("affinity") or {}).get("podAntiAffinity") or {}


def _group(pod: Object, volumes: Mapping[str, str]) -> ClaimGroup:
    spec = pod["spec"]
    container = max(
        spec["containers"],
        key=lambda container: any(mount["name"] in volumes for mount in container.get("volumeMounts") or ()),
    )
    security = (spec.get("securityContext") or {}) | (container.get("securityContext") or {})
    statuses = {status["name"]: status for status in (pod.get("status") or {}).get("containerStatuses") or ()}
    image_user = (statuses.get(container["name"], {}).get("user") or {}).get("linux") or {}
    claims = tuple(sorted(set(volumes.values())))
    workload = _label(claims[0].rstrip("0123456789"))
    return ClaimGroup(
        claims=claims,
        workload=workload,
        scheduling=_scheduling(pod, workload),
        requests={name: str(amount) for name, amount in pod_amounts(spec, "requests").items()},
        user=security.get("runAsUser", image_user.get("uid")),
        group=security.get("runAsGroup", image_user.get("gid")),
        fs_group=security.get("fsGroup"),
        supplemental_groups=tuple(security.get("supplementalGroups") or ()),
        selinux=security.get("seLinuxOptions"),
    )


def _with_user(group: ClaimGroup, claims: Iterable[Object]) -> ClaimGroup:
    for claim in claims:
        if text := annotations_of(claim).get(USER):
            if (ids := re.fullmatch(r"([0-9]{1,10})(?::([0-9]{1,10}))?", text)) is None:
                raise BackupError(f"the annotation {USER} of claim {name_of(claim)} must be UID or UID:GID")
            return msgspec.structs.replace(group, user=int(ids[1]), group=int(ids[2] or ids[1]))
    return group


def _scheduling(pod: Object, workload: str) -> Object:
    """Return the Pod's constraints, with those between its replicas applied to their copy Pods."""
    scheduling = copy_object({name: pod["spec"][name] for name in SCHEDULING_FIELDS if pod["spec"].get(name)})
    scheduling.get("nodeSelector", {}).pop(STOPPED, None)
    affinity = scheduling.get("affinity", {})
    # The Pods that the workload must be near may not be restored yet.
    if near := (affinity.get("podAffinity") or {}).pop(_REQUIRED, None):
        affinity["podAffinity"][_PREFERRED] = [{"weight": 100, "podAffinityTerm": term} for term in near]
    apart = _anti_affinity(scheduling)
    terms = [*(apart.get(_REQUIRED) or ()), *(entry["podAffinityTerm"] for entry in apart.get(_PREFERRED) or ())]
    for term in (*terms, *scheduling.get("topologySpreadConstraints", ())):
        if selector_of(term.get("labelSelector")).matches(labels_of(pod)):
            term["labelSelector"] = {"matchLabels": {WORKLOAD: workload}}
            term.pop("namespaces", None)
    return scheduling
