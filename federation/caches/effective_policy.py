"""
Selects the policy that applies to an already placed object, which may differ from the one for a new object.

A policy with `preemption: Never` does not take over objects from another policy. A lazy policy, or a change to it,
applies only when the object changes. Until then the policy recorded in the Placement applies.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.caches.policy_index import PolicyIndex
from federation.caches.templates import Templates
from federation.placement.confined_secrets import confined, secrets_of, user_kinds
from federation.placement.members import Member
from federation.placement.policies import DEFAULT_POLICY, PropagationPolicy, propagation_policy_of
from federation.placement.record import Record
from federation.placement.standby_objects import policy_with_standbys
from federation.placement.tenancy.allowed_clusters import restricted
from federation.placement.tenancy.quota_shares import is_federation_wide
from federation.placement.workloads import QUOTA

REBALANCE = "federation.hanse.io/rebalance"
"""Template annotation. Each new value reschedules the template once, as if it were new."""
LEAVE_DATA = "leave-data:"
"""A request that begins with this lets a workload start on empty or older claims."""
_MAX_REQUEST_LENGTH = 1024


class EffectivePolicies:
    def __init__(
        self,
        index: PolicyIndex,
        templates: Templates,
        members: Callable[[], Mapping[str, Member]],
        record: Callable[[Ref], Record | None],
    ) -> None:
        self._index, self._templates, self._members, self._record = index, templates, members, record
        self._changed: set[Ref] = set()
        """Templates that changed since they were last placed."""

    def template_changed(self, ref: Ref) -> None:
        self._changed.add(ref)

    def placed(self, ref: Ref) -> None:
        self._changed.discard(ref)

    def of(self, ref: Ref, template: Object, before: Record | None) -> PropagationPolicy:
        """Return the effective policy, within the clusters that the namespace allows. `before` is the Placement."""
        namespace = self._templates.namespace(ref.name if (ref.group, ref.kind) == ("", "Namespace") else ref.namespace)
        holders = before.holders() if before is not None else ()
        policy = self._selected(ref, template, before)
        if (ref.group, ref.kind) == QUOTA and is_federation_wide(template):
            # A tenant's workloads may tolerate any taint, and must not run without their quota.
            policy = replace(policy, tolerations=({"operator": "Exists"},))
        own = self.confined(ref, template, policy, before)
        policy = own or policy_with_standbys(
            template, policy, self._members().values(), self._data_cluster(ref, policy)
        )
        return restricted(policy, namespace, self._members(), holders)

    def _data_cluster(self, ref: Ref, policy: PropagationPolicy) -> str:
        name = policy.failover.backup_schedule
        record = self._record(Ref(SCHEDULES.group, SCHEDULES.kind, ref.namespace, name)) if name else None
        return record.data.cluster if record and record.data else ""

    def confined(
        self, ref: Ref, template: Object, policy: PropagationPolicy, before: Record | None
    ) -> PropagationPolicy | None:
        """Return the policy of a Secret that only the clusters of its users get, and otherwise None."""
        if (ref.group, ref.kind) != ("", "Secret"):
            return None
        candidates = (obj for kind in user_kinds(template) for obj in self._templates.list_kind(*kind, ref.namespace))
        users = [(obj, self._index.policy_for(obj)) for obj in candidates if ref.name in secrets_of(obj)]
        assigned = [assignment.cluster for assignment in before.clusters] if before is not None else []
        return confined(template, policy, users, self._members().values(), assigned)

    def _selected(self, ref: Ref, template: Object, before: Record | None) -> PropagationPolicy:
        metadata = template["metadata"]
        if before is None or before.uid != metadata.get("uid"):
            return self._index.policy_for(template)
        selected = self._index.policy_for(template, before.policy)
        changed = ref in self._changed or before.generation != metadata.get("generation")
        if selected.lazy_spec is None or changed:
            return selected
        return self._as_placed(before) or selected

    def strongest_overwrites(self, templates: Iterable[Object]) -> bool:
        """Return whether the highest-ranking policy of these objects overwrites conflicting objects in members."""
        policies = [policy for policy in map(self._index.policy_for, templates) if policy.key]
        decisive = min(
            policies,
            key=lambda policy: (-policy.priority, not policy.namespace, policy.created, policy.name),
            default=DEFAULT_POLICY,
        )
        return decisive.overwrite

    def _as_placed(self, before: Record) -> PropagationPolicy | None:
        """Return the policy as it was when the object was placed, or None if it has been deleted."""
        if not before.policy:
            return DEFAULT_POLICY
        known = self._index.get(before.policy)
        if known is None or before.lazy_policy is None:
            return known
        namespace, _, name = before.policy.rpartition("/")
        metadata = {"name": name, "namespace": namespace, "creationTimestamp": known.created}
        return propagation_policy_of({"kind": known.kind, "metadata": metadata, "spec": before.lazy_policy})


def leaves_data(request: str) -> bool:
    return request.startswith(LEAVE_DATA)


def rebalance_request(template: Object) -> str:
    """Return the value of the rebalance annotation, or an empty string."""
    return str((template["metadata"].get("annotations") or {}).get(REBALANCE) or "")[:_MAX_REQUEST_LENGTH]
