"""Maps events to the objects that must be replanned, and enqueues them."""

from collections.abc import Callable, Iterable
from dataclasses import replace

from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.caches.fleet import LEAVING, Fleet
from federation.caches.placement_store import PlacementStore
from federation.caches.policy_index import Policy, PolicyIndex
from federation.caches.templates import Change, Templates
from federation.controllers.placement.dependencies import Dependencies
from federation.controllers.placement.related_objects import DEFINITION, NAMESPACE, RelatedObjects
from federation.placement.assignments import clusters_of
from federation.placement.confined_secrets import USER_KINDS, secrets_of
from federation.placement.dropped_fields import has_dropped_fields
from federation.placement.members import READY, UNREACHABLE, Capacity, Member
from federation.placement.tenancy.allowed_clusters import UNRESTRICTED, restriction_of


class Triggers:
    """
    The event handlers of the placement controller.

    Args:
        enqueue: queues an object that a user is waiting for.
        enqueue_slow: queues an object at low priority.
        observed_deletions: called for each template whose deletion was observed.
        changed: called for each template whose creation or update was observed.
        depends_on_status: returns whether member reports can change a Placement's clusters.
        colocation: returns the objects whose placement depends on a given object.
    """

    def __init__(
        self,
        templates: Templates,
        store: PlacementStore,
        dependencies: Dependencies,
        related: RelatedObjects,
        *,
        enqueue: Callable[[Ref], None],
        enqueue_slow: Callable[[Ref], None],
        observed_deletions: Callable[[Ref], None],
        changed: Callable[[Ref], None],
        depends_on_status: Callable[[Object], bool],
        colocation: Callable[[Ref], Iterable[Ref]],
    ) -> None:
        self._changed, self._depends_on_status, self._colocation = changed, depends_on_status, colocation
        self._templates, self._store, self._dependencies, self._related = templates, store, dependencies, related
        self._enqueue, self._enqueue_slow, self._on_deletion = enqueue, enqueue_slow, observed_deletions
        self._namespaces: set[str] = set()
        self._restrictions: dict[str, tuple[str | None, str | None]] = {}

    def start(self, fleet: Fleet, index: PolicyIndex) -> None:
        """Register the handlers. Existing objects are enqueued too."""
        self._templates.listen(self.template_changed)
        self._restriction_changed("default")
        for informer in (self._store.placements, self._store.cluster_placements):
            informer.add_handler(self._placement_added, self.placement_changed, self._placement_gone)
        fleet.listen(self.member_changed)
        index.listen(self.policy_changed)
        self._related.on_scaling = self._enqueue

    def template_changed(self, ref: Ref, change: Change) -> None:
        if change is Change.DELETED:
            self._on_deletion(ref)
        elif change is Change.CHANGED:
            self._changed(ref)
        (self._enqueue if change in (Change.CHANGED, Change.DELETED) else self._enqueue_slow)(ref)
        self._enqueue_secrets_of(ref)
        if (ref.group, ref.kind) == NAMESPACE:
            self._namespace_changed(ref)
            self._restriction_changed(ref.name)

    def _enqueue_secrets_of(self, ref: Ref) -> None:
        """The policy of a user decides which standbys get its Secrets."""
        user = self._templates.get(ref) if (ref.group, ref.kind) in USER_KINDS else None
        for name in secrets_of(user) if user is not None else ():
            self._enqueue_slow(Ref("", "Secret", ref.namespace, name))

    def _restriction_changed(self, name: str) -> None:
        """Enqueue a namespace's templates when its allowed clusters change."""
        restriction = restriction_of(self._templates.namespace(name))
        before = self._restrictions.pop(name, UNRESTRICTED)
        if restriction != UNRESTRICTED:
            self._restrictions[name] = restriction
        for template in self._templates.list(name) if restriction != before else ():
            self._enqueue_slow(ref_of(template))

    def kind_changed(self, kind: tuple[str, str]) -> None:
        """Enqueue all templates of a kind whose effective KindRule changed."""
        for template in self._templates.list_kind(*kind):
            self._enqueue_slow(ref_of(template))

    def _namespace_changed(self, ref: Ref) -> None:
        """Enqueue a namespace's templates and Placements when it starts or stops being propagated."""
        namespace = self._templates.get(ref)
        ending = namespace is None or bool(namespace["metadata"].get("deletionTimestamp"))
        if ending == (ref.name not in self._namespaces):
            return
        (self._namespaces.discard if ending else self._namespaces.add)(ref.name)
        for template in self._templates.list(ref.name):
            self._enqueue_slow(ref_of(template))
        for placement in self._store.placements.list(ref.name):
            self._enqueue_slow(ref_of_template(placement))

    def policy_changed(self, policy: Policy) -> None:
        for ref in self._related.selected_by(policy):
            self._enqueue_slow(ref)
            self._enqueue_secrets_of(ref)
            for dependency in self._dependencies.needed_by(ref):
                if (dependency.group, dependency.kind) not in (NAMESPACE, DEFINITION):
                    self._enqueue_slow(dependency)

    def _placement_added(self, placement: Object) -> None:
        ref = ref_of_template(placement)
        if not self._store.is_echo(placement):
            self._enqueue_slow(ref)
        self._definition_placed(ref)

    def _placement_gone(self, placement: Object) -> None:
        ref = ref_of_template(placement)
        self._enqueue_slow(ref)
        self._definition_placed(ref)

    def placement_changed(self, old: Object, new: Object) -> None:
        """Replan on member reports while copies are being removed, and revert spec changes by other clients."""
        ref, spec = ref_of_template(new), new["spec"]
        if _is_moving(spec) or spec.get("tombstones") or has_dropped_fields(new) or self._depends_on_status(new):
            self._enqueue(ref)
        if not json_equal(old["spec"], spec):
            if not self._store.is_echo(new):
                self._enqueue_slow(ref)
            if old["spec"].get("clusters") != spec.get("clusters"):
                self._definition_placed(ref)
                for related in self._colocation(ref):
                    self._enqueue_slow(related)

    def _definition_placed(self, ref: Ref) -> None:
        if (ref.group, ref.kind) == DEFINITION:
            for related in self._related.defined_by(ref):
                self._enqueue_slow(related)

    # Member clusters.

    def member_changed(self, old: Member | None, new: Member | None) -> None:
        if (
            old is None
            or new is None
            or _configured_fields(old) != _configured_fields(new)
            or _has_nodes(old) != _has_nodes(new)
        ):
            self.everything()
        else:
            for kind in _differing_kinds(old, new):
                for template in self._templates.list_kind(*kind):
                    self._enqueue_slow(ref_of(template))
            if old.phase != new.phase:
                self._phase_changed(new)
            if old.capacity != new.capacity:
                waiting = [
                    ref_of_template(placement) for placement in self._store.all() if placement["spec"].get("unplaced")
                ]
                for ref in sorted(waiting, key=self._related.priority_of, reverse=True):
                    self._enqueue_slow(ref)
            if old.capacity.nodes is None and new.capacity.nodes is not None:
                for template in self._templates.list():
                    if self._store.get(ref := ref_of(template)) is None:
                        self._enqueue_slow(ref)

    def _phase_changed(self, member: Member) -> None:
        """Enqueue the objects affected by a phase change. A Suspect member changes no placement."""
        if member.phase not in (READY, UNREACHABLE, LEAVING):
            return
        for placement in self._store.all():
            spec = placement["spec"]
            assigned = next((entry for entry in spec.get("clusters") or () if entry["name"] == member.name), None)
            owes = any(tombstone["cluster"] == member.name for tombstone in spec.get("tombstones") or ())
            if member.phase == READY:
                concerns = assigned is None or _is_moving(spec)
            else:
                concerns = assigned is not None and (member.phase == LEAVING or _may_move(spec, assigned))
            if owes or concerns or not spec.keys().isdisjoint(("data", "follows", "volumes")):
                self._enqueue_slow(ref_of_template(placement))

    def holders_of(self, phase: str, fleet: Fleet) -> None:
        """Enqueue all objects on members in this phase."""
        names = {member.name for member in fleet.members.values() if member.phase == phase}
        for placement in self._store.all() if names else ():
            if names & clusters_of(placement):
                self._enqueue_slow(ref_of_template(placement))

    def everything(self) -> None:
        for template in self._templates.list():
            self._enqueue_slow(ref_of(template))
        for placement in self._store.all():
            self._enqueue_slow(ref_of_template(placement))


def _may_move(spec: Object, assigned: Object) -> bool:
    """Return whether a copy can fail over. An object that is in every cluster has nowhere to go."""
    return bool(spec.get("policy")) or "replicas" in assigned or "initialReplicas" in assigned


def _is_moving(spec: Object) -> bool:
    """Return whether a copy or replica is being kept until its replacement is ready."""
    surges = any(entry.get("surge") for entry in spec.get("clusters") or ())
    return surges or bool(spec.get("evicting") or spec.get("move"))


def _has_nodes(member: Member) -> bool:
    return member.capacity.nodes != 0


def _configured_fields(member: Member) -> Member:
    """Return the member without its status fields, leaving only what operators change."""
    return replace(member, phase=READY, capacity=Capacity(), kinds=None)


def _differing_kinds(old: Member, new: Member) -> set[tuple[str, str]]:
    """Return the (group, kind) pairs that exactly one of the two serves."""
    return {(version.rpartition("/")[0], kind) for version, kind in _served_kinds(old) ^ _served_kinds(new)}


def _served_kinds(member: Member) -> set[tuple[str, str]]:
    return {(version, kind) for version, kinds in (member.kinds or {}).items() for kind in kinds}
