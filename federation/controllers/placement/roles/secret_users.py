"""Finds the clusters that need a Secret which no policy selects: those of the objects that name it or may read it."""

from collections.abc import Callable, Iterator

from cluster.data.kinds import WORKLOADS
from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.caches.effective_policy import EffectivePolicies
from federation.caches.fleet import Fleet
from federation.caches.placement_store import PlacementStore
from federation.caches.policy_index import PolicyIndex
from federation.caches.templates import Change, Templates
from federation.controllers.placement.roles.extension_index import ExtensionIndex, Links
from federation.placement.assignments import clusters_of
from federation.placement.dependencies import dependencies_of
from federation.placement.roles import extensions
from federation.placement.roles.role import NO_ROLE, Role
from federation.placement.secret_uses import (
    FOLLOWS_USERS,
    NEEDED_IN,
    SECRET,
    is_cluster_token,
    named_secrets,
    needed_in,
)
from federation.placement.template_info import TemplateInfo

_UNUSED = f"nothing in the federation uses it there; if a member's own object does, annotate it with {NEEDED_IN}"
_WORKLOADS = frozenset((resource.group, resource.kind) for resource in WORKLOADS)


class SecretUsers:
    def __init__(
        self,
        templates: Templates,
        store: PlacementStore,
        fleet: Fleet,
        index: PolicyIndex,
        policies: EffectivePolicies,
        roles: ExtensionIndex,
    ) -> None:
        self._templates, self._store, self._fleet, self._roles = templates, store, fleet, roles
        self._index, self._policies = index, policies
        self._needed, self._named = Links(), Links()
        self._enqueue: Callable[[Ref], None] = lambda _: None

    def start(self, enqueue: Callable[[Ref], None]) -> None:
        """Enqueue Secrets whenever their users or the clusters of those may have changed."""
        self._enqueue = enqueue
        self._templates.listen(self._template_changed)
        self._roles.listen(self._account_changed)
        for informer in (self._store.placements, self._store.cluster_placements):
            informer.add_handler(self._placed, self._placement_changed, self._placed)

    def role(self, info: TemplateInfo, version: int) -> Role:
        """Without a user, it stays where it is. So does one that `federate upgrade` has yet to check."""
        ref, template = info.ref, info.template
        if info.policy.key or is_cluster_token(template):
            return NO_ROLE
        if self._policies.confined(ref, template, info.policy, info.before) is not None:
            return NO_ROLE
        users = {*self._needed.sources(ref), *self._named.sources(ref), *self._readers(ref)}
        used = needed_in(template).union(*map(self._clusters_of, users), *map(self._standbys_of, users))
        if info.before is not None and (not used or version < FOLLOWS_USERS):
            used |= {assignment.cluster for assignment in info.before.clusters}
        return Role(None, used, _UNUSED)

    def awaited_in(self, secret: Ref) -> frozenset[str]:
        """Return the clusters in which an object is not created before the Secret."""
        return frozenset[str]().union(*map(self._clusters_of, self._needed.sources(secret)))

    def _clusters_of(self, user: Ref) -> set[str]:
        stored = self._store.get(user)
        return clusters_of(stored) if stored is not None else set()

    def _standbys_of(self, user: Ref) -> Iterator[str]:
        """The standbys of a protected application need its Secrets for their checks and drills."""
        template = self._templates.get(user)
        if template is not None and (policy := self._index.policy_for(template)).failover.backup_schedule:
            members = self._fleet.members.values()
            yield from (member.name for member in members if any(group.matches(member) for group in policy.affinities))

    def _readers(self, secret: Ref) -> Iterator[Ref]:
        for account in self._roles.readers_of(secret):
            for kind in _WORKLOADS:
                workloads = self._templates.list_kind(*kind, account.namespace)
                yield from (ref_of(each) for each in workloads if extensions.account_of(each) == account)

    # Events.

    def _template_changed(self, ref: Ref, _change: Change) -> None:
        template = self._templates.get(ref)
        references = dependencies_of(template) if template is not None else ()
        needed = (Ref(*SECRET, each.namespace, each.name) for each in references if each.kind == SECRET[1])
        named = named_secrets(template) if template is not None else ()
        for secret in self._needed.put(ref, needed) | self._named.put(ref, named):
            self._enqueue_existing(secret)
        self._workload_changed(ref)

    def _placement_changed(self, old: Object, new: Object) -> None:
        if clusters_of(old) != clusters_of(new) or old["spec"].get("policy") != new["spec"].get("policy"):
            self._placed(new)

    def _placed(self, placement: Object) -> None:
        ref = ref_of_template(placement)
        for links in (self._needed, self._named):
            for secret in links.targets.get(ref, ()):
                self._enqueue_existing(secret)
        self._workload_changed(ref)

    def _workload_changed(self, ref: Ref) -> None:
        if ref[:2] in _WORKLOADS and (workload := self._templates.get(ref)) is not None:
            self._enqueue_namespaces(self._roles.bound_namespaces(extensions.account_of(workload)))

    def _account_changed(self, account: Ref) -> None:
        if account.kind == "ServiceAccount":
            self._enqueue_namespaces({account.namespace, *self._roles.bound_namespaces(account)})

    def _enqueue_namespaces(self, namespaces: set[str]) -> None:
        for namespace in namespaces:
            for secret in self._templates.list_kind(*SECRET, namespace):
                self._enqueue(ref_of(secret))

    def _enqueue_existing(self, secret: Ref) -> None:
        if self._templates.get(secret) is not None:
            self._enqueue(secret)
