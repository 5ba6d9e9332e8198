"""Compares the inventory of the cluster with the data with what the federation knows of the application. Pure."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from cluster.api.storage.replicas import MISSING_WRITES
from cluster.data.applications.contents import Contents, contents_of, is_lost, is_retained
from cluster.data.applications.inventory import Inventory, Owner, Workload, is_ordinary, why_not_ready
from cluster.data.applications.scheduling.expected_pods import reduced
from cluster.data.applications.workloads import mounted_claims, writable_claims
from cluster.data.applications.writers import is_spawned
from cluster.data.backups.history.continuity import Break
from cluster.data.copies.pods.images import Pull, pull_for
from cluster.data.kinds import RESTORED, RESTORING, STANDBY
from cluster.data.leases.fences import owners_of
from cluster.machinery.objects import Object, annotations_of, is_ready, labels_of, name_of
from federation.api.records.state import DataState, DeadNode, DeletedClaim, ReportedBackup
from federation.applications.inventory.dead_nodes import node_losses
from federation.placement.volumes.patterns import Declared, is_excluded, matches


class Pods(NamedTuple):
    """The Pods of a workload that keeps running."""

    workload: str
    owner: str
    """The federated object that it is or belongs to."""
    total: int
    ready: int
    why: str
    """Why one of them is not ready."""
    has_claims: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Needs:
    """What a standby must offer, as far as the federated objects do not show it."""

    storage_classes: frozenset[str] = frozenset()
    pods: tuple[Object, ...] = ()
    """Those that operators have created."""
    pulls: tuple[Pull, ...] = ()
    """Their images."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """What was read in the cluster with the data."""

    origin: str
    """The origin at that time."""
    error: str = ""
    nodes: dict[str, str] = field(default_factory=dict)
    """The application's claims, each with the node of its volume."""
    nodes_without_replicas: frozenset[str] = frozenset()
    """Those of the nodes whose loss the cluster is not expected to repair."""
    replicated: dict[str, str] = field(default_factory=dict)
    """The volume of each claim that has a record as a replicated one."""
    missing_writes: dict[str, str] = field(default_factory=dict)
    """For each claim whose replica was promoted, what its cluster says about the loss."""
    found: tuple[str, ...] = ()
    """Those of operators, which no federated object names."""
    spawned: tuple[str, ...] = ()
    """The claims that programs have added, for Pods without an owner."""
    spawned_pods: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    """The claims that the application needs, and that no longer have the contents of the last backup or copy."""
    intact: tuple[str, ...] = ()
    contents: tuple[Contents, ...] = ()
    """Of the intact claims."""
    present: dict[str, Contents] = field(default_factory=dict)
    """Of all claims in the namespace that have a volume and are not being deleted."""
    usable: frozenset[str] = frozenset()
    """Those of them that are bound, and neither being restored nor known to have lost their files."""
    operated_by: dict[str, Owner] = field(default_factory=dict)
    """The custom resource whose Pods mount each claim."""
    undeleted: tuple[DeletedClaim, ...] = ()
    """Those that were wanted again before this reading began, and still have their files."""
    unused: tuple[str, ...] = ()
    """The claims that have never had a volume or a Pod, such as that of a CronJob which has not run yet."""
    restoring: tuple[str, ...] = ()
    others: tuple[str, ...] = ()
    """Claims in the namespace that belong to no application."""
    unmanaged: tuple[str, ...] = ()
    """Claims of Pods that keep running and belong to no application, such as those of an orphaned StatefulSet."""
    foreign_writers: tuple[str, ...] = ()
    """The Pods and workloads that can write to the application's claims, and that the federation would not stop."""
    has_only_own_claims: bool = False
    pod_owners: tuple[str, ...] = ()
    """What the Pods of the application's operators belong to, as `Fence.owners` names it."""
    pods: tuple[Pods, ...] = ()
    dead_nodes: tuple[DeadNode, ...] = ()
    missing_nodes: tuple[DeadNode, ...] = ()
    needed_nodes: tuple[DeadNode, ...] = ()
    """Each node whose loss alone would take the application down for good, as it would then be recorded."""
    only_master: str = ""
    """The cluster's master, if it has only one. It is not read for a single namespace whose Pods are on one node."""
    outlasts_master: bool = False
    """It has Pods on other nodes than that."""
    is_published: bool = False
    """The namespace has an address that the federation would probe."""
    restored_from: frozenset[str] = frozenset()
    """The names of the backups that the claims were restored from."""
    fresh_replicas: frozenset[str] = frozenset()
    """The standbys whose replica had reported that it is fresh before this reading began."""
    reported_ready: frozenset[str] = frozenset()
    """The workloads that had reported a ready Pod before this reading began."""
    was_withdrawn: bool = False
    """The cluster's lease was withdrawn when this reading began."""
    needs: Needs = Needs()

    def has(self, claim: str, identity: str) -> bool:
        return claim in self.present and self.present[claim].has(identity, 0)

    def without_deleted(self, state: DataState) -> "Source":
        """Return the reading in which a claim is not lost for lacking only files that a user has deleted."""
        deleted = {(each.name, each.contents) for each in state.deleted if each.is_gone}
        if not (excused := {name for name, _ in deleted if name in self.lost}):
            return self
        for name, identity in set(state.saved_contents()) - deleted:
            excused -= set() if name in self.usable and self.has(name, identity) else {name}
        lost, new = tuple(name for name in self.lost if name not in excused), sorted(excused & self.usable)
        contents = (*self.contents, *(self.present[name] for name in new))
        return replace(self, lost=lost, intact=(*self.intact, *new), contents=contents)

    def unsaved(self, backup: ReportedBackup) -> Iterator[str]:
        """Yield the claims whose contents the backup lacks, because they are new or were restored since."""
        for contents in self.contents:
            identity = backup.contents.get(contents.claim) or contents.id
            if contents.claim not in backup.claims or not contents.has(identity, backup.sequence + 1):
                yield contents.claim


def is_named(claim: Object, state: DataState, schedule: Object, taken: Collection[str]) -> bool:
    """Return whether the claim counts without an owner or a Pod. `taken` are the other applications' patterns."""
    if is_excluded(claim):
        return False
    if state.claims:
        return matches(name_of(claim), state.claims)
    if name_of(claim) in (*state.found_claims, *(state.backup.claims if state.backup else ())):
        return True
    return is_ordinary(claim) and not schedule["spec"].get("selector") and not matches(name_of(claim), taken)


def has_no_claims(state: DataState, claims: Collection[str]) -> bool:
    """Return whether no federated object, reading of the cluster, last backup, copy or deletion has a claim."""
    has_copy = (state.standby is not None and state.standby.time) or any(point.cluster for point in state.points)
    is_known = state.claim_owners is not None and state.backup is not None and not state.backup.claims
    return is_known and not (claims or state.claim_nodes or state.operated or state.deleted or has_copy)


def assess(
    inventory: Inventory, state: DataState, declared: Declared, schedule: Object, taken: Collection[str]
) -> Source:
    """`schedule` is the member's, or empty. `taken` are the patterns of all applications in the namespace."""
    claims = {name: claim.manifest for name, claim in inventory.claims.items()}
    gone = _gone_claims(claims, state, schedule)
    intact = tuple(name for name, claim in inventory.claims.items() if claim.identity and name not in gone)
    mounted = {name for pod in inventory.pods if not _is_deleted(pod) for name in mounted_claims(pod).values()}

    def is_needed(name: str) -> bool:
        """An operator may retire a claim, but not all of them."""
        is_operated = declared.may_be_operated(name) and (name in claims or name in mounted or not intact)
        return declared.needs(name) or is_operated

    restoring = tuple(name for name, claim in claims.items() if RESTORING in annotations_of(claim))
    # The operation that was restoring them may have been lost with the federation's store.
    is_abandoned = state.takes_over and state.replaces is None
    lost = tuple(sorted({*filter(is_needed, gone), *(restoring if is_abandoned else ())}))
    others = [claim for claim in inventory.other_claims if is_ordinary(claim) and not _is_deleted(claim)]
    unowned = tuple(name_of(claim) for claim in others if state.claims and not matches(name_of(claim), taken))
    spawned = _spawned_claims(inventory, state, declared, unowned)
    unowned = tuple(name for name in unowned if name not in spawned)
    operated, serving = list(_operated_pods(inventory, declared)), _serving(inventory, declared)
    losses = node_losses(inventory, serving, declared)
    bound = [claim for claim in (*claims.values(), *inventory.other_claims) if claim["spec"].get("volumeName")]
    present = {name_of(claim): contents_of(claim) for claim in bound if not _is_deleted(claim)}
    return Source(
        origin=state.origin,
        present=present,
        usable=frozenset(map(name_of, filter(_is_usable, bound))),
        operated_by={
            name: workload.owner
            for workload in serving
            if workload.owner is not None and workload.owner in declared.operated
            for name in _claims_of(workload)
            if not declared.has(name)
        },
        undeleted=tuple(
            each
            for each in state.deleted
            if each.is_wanted and each.name in present and present[each.name].has(each.contents, 0)
        ),
        nodes={name: claim.node for name, claim in inventory.claims.items()},
        nodes_without_replicas=frozenset(
            each.node for each in inventory.claims.values() if not each.outlasts(each.node)
        ),
        replicated={name: claims[name]["spec"]["volumeName"] for name, each in inventory.claims.items() if each.record},
        missing_writes={
            name: text for name, claim in claims.items() if (text := annotations_of(claim).get(MISSING_WRITES))
        },
        found=tuple(
            sorted(name for name in {*claims, *lost} - spawned if declared.operated and not declared.has(name))
        ),
        spawned=tuple(sorted(spawned)),
        spawned_pods=tuple(sorted(_spawned_pods(inventory))),
        lost=lost,
        intact=tuple(name for name in intact if name not in lost),
        contents=tuple(contents_of(claims[name]) for name in intact if name not in lost),
        unused=tuple(
            name for name, each in inventory.claims.items() if not (each.identity or each.pods or name in gone)
        ),
        restoring=() if is_abandoned else restoring,
        others=unowned,
        foreign_writers=() if declared.operated else tuple(_foreign_writers(inventory)),
        unmanaged=_unmanaged_claims(inventory, declared, unowned),
        has_only_own_claims=not others and not any(map(_is_only_excluded, inventory.other_claims)),
        pod_owners=tuple(sorted(set(_pod_owners(inventory, declared)))),
        pods=tuple(_pods(workload, inventory) for workload in serving),
        dead_nodes=losses.dead,
        missing_nodes=losses.missing,
        needed_nodes=needed_nodes(inventory, declared),
        restored_from=frozenset(annotations_of(each).get(RESTORED, "").rpartition("/")[2] for each in claims.values()),
        needs=Needs(
            storage_classes=frozenset(
                filter(None, (claim["spec"].get("storageClassName") for claim in claims.values()))
            ),
            pods=tuple(map(reduced, operated)),
            pulls=tuple(sorted({pull_for(pod["spec"]) for pod in operated})),
        ),
    )


def serving_nodes(inventory: Inventory, declared: Declared) -> set[str]:
    """Return the nodes with Pods of the workloads that keep running."""
    pods = (pod for workload in _serving(inventory, declared) for pod in workload.pods)
    return {node for pod in pods if (node := pod["spec"].get("nodeName"))}


def needed_nodes(inventory: Inventory, declared: Declared) -> tuple[DeadNode, ...]:
    """Return the nodes whose loss would take the application down, because it needs the volumes on them."""
    serving, nodes = _serving(inventory, declared), {claim.node for claim in inventory.claims.values() if claim.node}
    losses = (node_losses(replace(inventory, dead_nodes={node: True}), serving, declared) for node in sorted(nodes))
    return tuple(node for loss in losses for node in loss.dead if node.claims)


def with_only_master(source: Source, inventory: Inventory, declared: Declared, master: str) -> Source:
    """Add what depends on a cluster's only master. Without its API, not even a Pod without claims is replaced."""
    if not master:
        return source
    lost = node_losses(replace(inventory, dead_nodes={master: True}), _serving(inventory, declared), declared).dead
    needed = (*(node for node in source.needed_nodes if node.name != master), *lost)
    outlasts = bool(serving_nodes(inventory, declared) - {master})
    return replace(source, only_master=master, outlasts_master=outlasts, needed_nodes=needed)


def has_lost_data(claim: Object | None, backup: ReportedBackup, schedule: Object) -> bool:
    """Return whether a claim of the backup is certainly gone. That a volume was emptied is only an inference."""
    if claim is None or is_lost(claim):
        return True
    identity, contents = backup.contents.get(name_of(claim)), contents_of(claim)
    if not identity or contents.has(identity, 0) or schedule.get("spec", {}).get("replaces") == backup.name:
        return False
    is_fresh = not contents.ancestors and contents.files is None
    reasons = {entry["reason"] for entry in (schedule.get("status") or {}).get("conditions") or ()}
    return is_fresh or bool(reasons & {Break.REPLACED, Break.MISSING})


def _gone_claims(claims: dict[str, Object], state: DataState, schedule: Object) -> set[str]:
    """A claim that only the standby's copy has is known data too."""
    records = [state.backup] if state.backup else []
    if state.backup and state.replaces == state.backup.name:  # only the deleted claims are meant to be replaced
        schedule = {**schedule, "spec": {}}
    if (standby := state.standby) and standby.origin == state.origin and state.replaces is None:
        records.append(ReportedBackup("", standby.time, tuple(standby.contents), contents=standby.contents))
    return {
        name
        for record in records
        for name in record.claims
        if (not state.claims or matches(name, state.claims)) and has_lost_data(claims.get(name), record, schedule)
    }


def _is_deleted(obj: Object) -> bool:
    return bool(obj["metadata"].get("deletionTimestamp"))


def _is_usable(claim: Object) -> bool:
    is_bound = (claim.get("status") or {}).get("phase") == "Bound"
    return is_bound and not (_is_deleted(claim) or is_lost(claim) or RESTORING in annotations_of(claim))


def _is_only_excluded(claim: Object) -> bool:
    return is_excluded(claim) and not (is_retained(claim) or STANDBY in labels_of(claim))


def _serving(inventory: Inventory, declared: Declared) -> list[Workload]:
    """Return the workloads that keep running. An operator that sets no owner is known by the claims that it mounts."""
    owned = {name for each in inventory.workloads if each.owner for name in _claims_of(each)}
    serving = []
    for workload in inventory.workloads:
        is_operated = any(declared.may_be_operated(name) and name not in owned for name in _claims_of(workload))
        owner = workload.owner or (min(declared.operated, default=None) if is_operated else None)
        restarts = any(pod["spec"].get("restartPolicy", "Always") == "Always" for pod in workload.pods)
        if owner and restarts and not workload.is_batch:
            serving.append(replace(workload, owner=owner))
    return serving


def _spawned_claims(inventory: Inventory, state: DataState, declared: Declared, unowned: Collection[str]) -> set[str]:
    """
    Return the claims that the application's own programs have added, if it is a whole namespace.

    An `unowned` claim joins when such a program's Pod mounts it, and stays until it is deleted. A restore that replaces
    the claims removes each name for a moment, which is no deletion.
    """
    if not declared.is_whole_namespace:
        return set()
    known = {name for name in state.spawned_claims if not declared.has(name)}
    staying = known if state.is_incomplete else known & {*inventory.claims, *unowned}
    return staying | inventory.spawned_claims.intersection(unowned)


def _spawned_pods(inventory: Inventory) -> Iterator[str]:
    return (name_of(pod) for pod in inventory.pods if is_spawned(pod) and not _is_deleted(pod))


def _foreign_writers(inventory: Inventory) -> Iterator[str]:
    for workload in (each for each in inventory.workloads if each.owner is None and not each.is_batch):
        pods = (pod for pod in workload.pods if not (is_spawned(pod) or _is_deleted(pod)))
        if any(name in inventory.claims for pod in pods for name in writable_claims(pod)):
            yield str(workload.id)


def _unmanaged_claims(inventory: Inventory, declared: Declared, unowned: Collection[str]) -> tuple[str, ...]:
    """An application that declares no claim has all claims of its namespace, but not the StatefulSets that use them."""
    orphans = (each for each in inventory.workloads if each.owner is None and each.id.kind == "StatefulSet")
    undeclared = (
        name for each in orphans if not declared.operated for name in _claims_of(each) if not declared.has(name)
    )
    return tuple(sorted({*unowned, *(inventory.claims.keys() & undeclared)} & inventory.claims_in_service))


def _claims_of(workload: Workload) -> set[str]:
    return {name for pod in workload.pods for name in mounted_claims(pod).values()}


def _pods(workload: Workload, inventory: Inventory) -> Pods:
    unready = [pod for pod in workload.pods if _is_deleted(pod) or not is_ready(pod)]
    pod = min(unready, key=lambda pod: (_is_deleted(pod), name_of(pod)), default=None)
    return Pods(
        str(workload.id),
        str(workload.owner),
        sum(not _is_deleted(pod) for pod in workload.pods),
        workload.ready,
        f"Pod {name_of(pod)} {why_not_ready(pod, inventory.dead_nodes)}" if pod else "",
        not _claims_of(workload).isdisjoint(inventory.claims),
    )


def _pod_owners(inventory: Inventory, declared: Declared) -> Iterator[str]:
    """Yield an owner of each operated Pod. If possible it is the workload, which also owns the next Pods."""
    for workload in (each for each in inventory.workloads if each.owner in declared.operated):
        for owners in (list(owners_of(pod)) for pod in workload.pods):
            yield from [str(workload.id)] if str(workload.id) in owners else owners[:1]


def _operated_pods(inventory: Inventory, declared: Declared) -> Iterator[Object]:
    """Yield the Pods with claims, and one Pod of each other workload."""
    for workload in _serving(inventory, declared):
        pods = [pod for pod in workload.pods if workload.owner in declared.operated]
        yield from [pod for pod in pods if mounted_claims(pod)] or pods[:1]
