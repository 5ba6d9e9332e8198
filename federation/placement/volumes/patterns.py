"""Finds the claims that an application's data is in. A pattern is a claim's name, or ends in `-*` for any ordinal."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace

from cluster.data.applications.inventory import Owner
from cluster.data.applications.operated_claims import instance_counts
from cluster.data.kinds import CLAIMS, EXCLUDE
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from federation.placement.dependencies import dependencies_of
from federation.placement.workloads import (
    CRON_JOB,
    JOB,
    STATEFUL_SET,
    ReadByRule,
    group_kind,
    is_divided,
    replicas_of,
)

NEEDED_REPLICAS = "federation.hanse.io/needed-replicas"
"""On a workload: how many of its replicas the application needs after the loss of a node. It may be 0 or `all`."""
ALL_REPLICAS = -1
_ANY_ORDINAL = "-*"
_KNOWN_GROUPS = (".k8s.io", ".hanse.io", "multicluster.x-k8s.io")


@dataclass(frozen=True, slots=True, kw_only=True)
class Declared:
    """What an application's federated objects say about it. The inventory of its cluster adds the rest."""

    owners: frozenset[Owner] = frozenset()
    """The objects that may have Pods or claims."""
    operated: frozenset[Owner] = frozenset()
    """Those whose operators may create any."""
    instances: frozenset[tuple[str, frozenset[int]]] = frozenset()
    """The name and the `instance_counts` of each of those."""
    claims: frozenset[str] = frozenset()
    """Patterns."""
    required: frozenset[str] = frozenset()
    replicas: frozenset[str] = frozenset()
    """The claims of each Pod of the StatefulSets."""
    served: frozenset[str] = frozenset()
    """Patterns of the claims of the workloads that the application needs all the time."""
    needed_replicas: frozenset[tuple[Owner, int | None]] = frozenset()
    """The value of each annotation NEEDED_REPLICAS, which is None if it is invalid."""
    standalone: frozenset[str] = frozenset()
    """The claims that belong to it without a workload: a program has added them, or the schedule names them."""
    is_whole_namespace: bool = False
    """Its policy selects every object, as that of `federate protect` does."""
    has_serving_peer: bool = False
    """Another namespace of its group has a workload that runs all the time."""

    def replicas_needed(self, workload: str) -> int | None:
        """Return the valid annotation NEEDED_REPLICAS of the workload with this title, such as `StatefulSet db`."""
        return next((count for owner, count in self.needed_replicas if str(owner) == workload), None)

    def has(self, claim: str) -> bool:
        return matches(claim, self.claims)

    def needs(self, claim: str) -> bool:
        return claim in self.required or claim in self.replicas

    def uses(self, claim: str) -> bool:
        """Return False for a claim of the application that a StatefulSet has left behind."""
        return self.needs(claim) or claim in self.claims or claim in self.standalone or self.may_be_operated(claim)

    def may_be_operated(self, claim: str) -> bool:
        return bool(self.operated or not self.claims) and not self.has(claim)


def declared_by(templates: Collection[Object], excluded: Collection[str], unused: Collection[str] = ()) -> Declared:
    return Declared(
        owners=frozenset(map(owner_of, templates)),
        operated=frozenset(owner_of(template) for template in templates if is_opaque(template)),
        instances=frozenset(
            (name_of(each), frozenset(instance_counts(each.get("spec")))) for each in templates if is_opaque(each)
        ),
        claims=frozenset(name for template in templates for name in claims_of(template)).difference(excluded),
        required=required_claims(templates, excluded).difference(unused),
        replicas=replica_claims(templates),
        served=frozenset(name for each in templates if _is_needed(each) for name in claims_of(each)),
        needed_replicas=frozenset(
            (owner_of(each), needed_replicas_of(each)) for each in templates if NEEDED_REPLICAS in annotations_of(each)
        ),
    )


def with_standalone_claims(declared: Declared, named: Iterable[str], spawned: Iterable[str]) -> Declared:
    """Add the claims of programs, and those `named` by the schedule that are neither a workload's nor an operator's."""
    names = {*spawned, *(() if declared.operated else named)}
    return replace(declared, standalone=frozenset(name for name in names if not declared.has(name)))


def _is_needed(template: Object) -> bool:
    return is_service_workload(template) and needed_replicas_of(template) != 0


def needed_replicas_of(template: Object) -> int | None:
    """Return the value of the annotation NEEDED_REPLICAS, or None if it is missing or invalid."""
    text = annotations_of(template).get(NEEDED_REPLICAS, "")
    return ALL_REPLICAS if text == "all" else int(text) if re.fullmatch("[0-9]{1,6}", text) else None


def owner_of(template: Object) -> Owner:
    return Owner(*group_kind(template), name_of(template))


def claims_of(template: Object) -> Iterator[str]:
    """Yield the patterns of the claims that an object uses or is."""
    if group_kind(template) == (CLAIMS.group, CLAIMS.kind):
        yield name_of(template)
    yield from (needed.name for needed in dependencies_of(template) if needed.kind == CLAIMS.kind)
    for claim in (template["spec"].get("volumeClaimTemplates") or ()) if is_divided(template) else ():
        if not is_excluded(claim):
            yield f"{name_of(claim)}-{name_of(template)}{_ANY_ORDINAL}"


def is_opaque(template: Object) -> bool:
    """Return whether an operator may create claims that the object does not name."""
    group = group_kind(template)[0]
    return ("." in group and not group.endswith(_KNOWN_GROUPS)) or isinstance(template, ReadByRule)


def may_have_data(template: Object) -> bool:
    return is_opaque(template) or (_keeps_running(template) and any(claims_of(template)))


def application_claims(
    templates: Collection[Object], schedule: Object, excluded: Collection[str], found: Iterable[str] = ()
) -> tuple[str, ...]:
    """
    Return the patterns of all claims, with those that the inventory has `found`.

    Return nothing if an operator may have claims and the schedule names none. All that it selects then count.
    """
    spec = schedule["spec"]
    named = {*(spec.get("claims") or ()), *(f"{name}{_ANY_ORDINAL}" for name in spec.get("claimTemplates") or ())}
    if not named and any(map(is_opaque, templates)):
        return ()
    named.update([name for name in found if not matches(name, named)])
    return tuple(sorted(named.union(*map(claims_of, templates)).difference(excluded)))


def replicated_claims(
    templates: Collection[Object], schedule: Object, excluded: Collection[str], found: Iterable[str] = ()
) -> tuple[str, ...]:
    """Return the patterns of these objects' claims. Those that the schedule names count only for an operator's."""
    if any(map(is_opaque, templates)):
        return application_claims(templates, schedule, excluded, found)
    return application_claims(templates, {"spec": {}}, excluded)


def required_claims(templates: Iterable[Object], excluded: Collection[str]) -> frozenset[str]:
    """Return the patterns of the claims without which the workloads must not start."""
    running = (template for template in templates if _keeps_running(template) and replicas_of(template))
    return frozenset(name for template in running for name in claims_of(template)).difference(excluded)


def replica_claims(templates: Iterable[Object]) -> frozenset[str]:
    """Return the claims of each Pod of the StatefulSets."""
    return frozenset(
        f"{pattern.removesuffix('*')}{(template['spec'].get('ordinals') or {}).get('start', 0) + index}"
        for template in templates
        if group_kind(template) == STATEFUL_SET
        for pattern in claims_of(template)
        if pattern.endswith(_ANY_ORDINAL)
        for index in range(replicas_of(template))
    )


def matches(claim: str, patterns: Collection[str]) -> bool:
    return claim in patterns or as_pattern(claim) in patterns


def missing_claims(patterns: Iterable[str], claims: Collection[str]) -> list[str]:
    """Return the patterns that no claim matches."""
    return sorted(set(patterns).difference(claims, map(as_pattern, claims)))


def as_fields(patterns: Collection[str]) -> Object:
    """Return the fields of a BackupSchedule or a VolumeRestore that name the claims."""
    fields = {
        "claims": [name for name in patterns if not name.endswith(_ANY_ORDINAL)],
        "claimTemplates": [name.removesuffix(_ANY_ORDINAL) for name in patterns if name.endswith(_ANY_ORDINAL)],
    }
    return {field: names for field, names in fields.items() if names}


def is_excluded(claim: Object) -> bool:
    return labels_of(claim).get(EXCLUDE) == "true"


def is_service_workload(template: Object) -> bool:
    """Return whether the object's Pods, if it has any, are meant to run all the time."""
    return _keeps_running(template) and group_kind(template) not in (CRON_JOB, ("", "Pod"))


def as_pattern(claim: str) -> str:
    return re.sub("-[0-9]+$", _ANY_ORDINAL, claim)


def _keeps_running(template: Object) -> bool:
    return group_kind(template) not in (JOB, (CLAIMS.group, CLAIMS.kind))
