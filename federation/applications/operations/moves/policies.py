"""
Plans and changes the policies of a move.

First, Services and Pod dependencies are placed in both clusters. Then workloads are assigned to the target, and the
federation keeps running replicas until the new ones are ready. The remaining objects leave the source last.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.data.kinds import WORKLOADS
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref, ref_of
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, CLUSTERS, PROPAGATION_POLICIES
from federation.migration.pinned_policies import (
    MIGRATION,
    application_name,
    clusters_of,
    derive_policy,
    is_pin,
    is_probe,
    retarget_policy,
    title_of,
)
from federation.migration.progress import Placed, read_placement
from federation.migration.promote import Refused
from federation.migration.templates import keeps_data
from federation.placement.members import member_of
from federation.placement.policies import propagation_policy_of
from federation.placement.rollout.stages import REMAINING
from federation.placement.workloads import pod_template

WORKLOAD_KINDS = {(resource.group, resource.kind): resource for resource in WORKLOADS}
CHOOSE_DATA = "copy the data with --with-data, or start without it with --leave-data"


@dataclass(frozen=True, slots=True)
class PolicyChange:
    """One policy that the move changes or creates."""

    before: Object | None
    """The stored policy, or None if the move creates it."""
    pinned: Object
    """The policy with its original clusters."""
    refs: tuple[Ref, ...]
    handed_over: bool
    """Whether its objects are workloads."""


@dataclass(frozen=True, slots=True)
class Move:
    source: str
    target: str
    policies: tuple[PolicyChange, ...]

    @property
    def workloads(self) -> list[PolicyChange]:
        return [change for change in self.policies if change.handed_over]

    @property
    def others(self) -> list[PolicyChange]:
        return [change for change in self.policies if not change.handed_over]

    def lines(self) -> list[str]:
        workloads, others = refs_of(self.workloads), refs_of(self.others)
        return [
            *(f"{other}: in both clusters until workloads have moved" for other in others),
            *(f"{workload}: ready in {self.target}, then removed from {self.source}" for workload in workloads),
            *(
                f"PropagationPolicy {_key(change.pinned)}: {'changed' if change.before else 'created'}"
                for change in self.policies
            ),
        ]


@dataclass(frozen=True, slots=True)
class Mover:
    federation: ApiClient
    field_manager: str = "federate"

    async def plan(
        self, wanted: Sequence[tuple[Resource, str]], namespace: str, source: str, target: str, *, leave_data: bool
    ) -> Move:
        """Plan the move without changing anything. Raises Refused or ApiError."""
        if any(not resource.namespaced for resource, _ in wanted):
            raise Refused("to move a cluster-scoped object, change the cluster in its ClusterPropagationPolicy")
        templates = [await self._template(resource, name, namespace) for resource, name in wanted]
        application = application_name(ref_of(templates[0]))
        changes: dict[str, PolicyChange] = {}
        for template in templates:
            for change in await self._policies(template, application):
                changes.setdefault(_key(change.pinned), change)
        refs = [ref for planned in changes.values() for ref in planned.refs]
        # After an interrupted move, the workloads may already be in the target.
        if not any([(await read_placement(self.federation, ref)).holds(source) for ref in refs]):
            raise Refused(f"{', '.join(map(str, refs))} {'is' if len(refs) == 1 else 'are'} not in {source}")
        # Workloads that were promoted with the named objects move too.
        workloads = filter(is_workload, refs)
        templates += [
            await self._template(WORKLOAD_KINDS[ref.group, ref.kind], ref.name, namespace) for ref in workloads
        ]
        for template in templates:
            if keeps_data(template) and not leave_data:
                raise Refused(f"{ref_of(template)} keeps data in PersistentVolumeClaims: {CHOOSE_DATA}")
        for ref in () if leave_data else refs:
            if why := why_operated_data_stays(await read_placement(self.federation, ref), target):
                raise Refused(why)
        for change in changes.values():
            await self._check_stages(change.pinned, source, target)
        return Move(source, target, tuple(changes.values()))

    async def _check_stages(self, policy: Object, source: str, target: str) -> None:
        """Raise Refused if the move would leave a stage without a cluster, so that rollouts would skip it."""
        stages = propagation_policy_of(policy).rollout
        if not stages or source not in clusters_of(policy):
            return
        members = map(member_of, (await self.federation.list(CLUSTERS)).get("items") or ())
        stage_of = {member.name: stages.stage_of(member).name for member in members}
        kept = {stage_of.get(name) for name in (*clusters_of(policy), target) if name != source}
        if (stage := stage_of.get(source, REMAINING)) not in (*kept, REMAINING):
            raise Refused(
                f"{source} has the only copy in stage {stage}, which rollouts would skip after the move: "
                f"add {target} to that stage in the policy, or remove the stage"
            )

    async def _template(self, resource: Resource, name: str, namespace: str) -> Object:
        try:
            obj = await self.federation.get(resource, name, namespace=namespace)
        except NotFound:
            raise Refused(f'the federation has no {resource.qualified} "{name}" in namespace {namespace}') from None
        return {"apiVersion": resource.api_version, "kind": resource.kind, **obj}

    async def _policies(self, template: Object, application: str) -> list[PolicyChange]:
        """Return the policies of the object's migration, or a new policy for this object only."""
        ref = ref_of(template)
        placed = await read_placement(self.federation, ref)
        if placed.record is None:
            raise Refused(f"{ref} is not placed: see `kubectl get placements -n {ref.namespace}`")
        if placed.schedule:
            raise Refused(f"{ref} runs where the data of BackupSchedule {placed.schedule} is: use --with-data")
        policy = await self.policy(placed.record.policy)
        if policy is not None and is_pin(policy):
            label = f"{MIGRATION}={policy['metadata']['labels'][MIGRATION]}"
            all_of_it = await self.federation.list(PROPAGATION_POLICIES, namespace=ref.namespace, label_selector=label)
            return [await self._policy_change(item) for item in all_of_it.get("items") or ()]
        if placed.record.evicting:
            raise Refused(f"{ref} is already moving: wait until its Placement has no evictions")
        clusters = {assignment.cluster for assignment in placed.record.clusters}
        if keeps_data(template):  # its replicas must not go to a third cluster
            clusters = placed.running or clusters
        name = f"{application_name(ref)}-moved"
        derived = derive_policy(policy, name, application, template, clusters)
        return [PolicyChange(None, derived, (ref,), pod_template(template) is not None)]

    async def _policy_change(self, policy: Object) -> PolicyChange:
        namespace = policy["metadata"]["namespace"]
        if not all(selector.get("name") for selector in policy["spec"]["resourceSelectors"]):
            raise Refused(f"{title_of(policy)} has the label {MIGRATION}, so each of its selectors needs a name")
        refs = tuple(
            ref_of({**selector, "metadata": {"name": selector["name"], "namespace": namespace}})
            for selector in policy["spec"]["resourceSelectors"]
            if not is_probe(selector)
        )
        placed = [await read_placement(self.federation, ref) for ref in refs]
        refs = tuple(entry.ref for entry in placed if entry.record is not None)
        typed = {"apiVersion": PROPAGATION_POLICIES.api_version, "kind": PROPAGATION_POLICIES.kind, **policy}
        typed["metadata"] = {key: policy["metadata"][key] for key in ("name", "namespace", "labels")}
        # Both promotion and move keep workloads and other objects in separate policies.
        return PolicyChange(typed, typed, refs, any(map(is_workload, refs)))

    async def policy(self, key: str) -> Object | None:
        if not key:
            return None
        namespace, _, name = key.rpartition("/")
        resource = PROPAGATION_POLICIES if namespace else CLUSTER_PROPAGATION_POLICIES
        return await self.federation.get(resource, name, namespace=namespace)

    async def put(self, move: Move, policies: Sequence[PolicyChange], seconds: float, *, both: bool) -> list[str]:
        """Point the policies to the target instead of the source, or to `both`. Describe each change."""
        lines = []
        for change in policies:
            wanted = retarget_policy(change.pinned, move.source, move.target, both=both)
            spec = wanted["spec"]
            failover = spec.get("failover") or {}
            # Keep the objects in the source for the entire wait, plus time for a rollback.
            grace = max(int(failover.get("gracePeriodSeconds") or 600), int(seconds) + 60)
            metadata = {name: wanted["metadata"][name] for name in ("name", "namespace", "labels")}
            body = {
                "apiVersion": wanted["apiVersion"],
                "kind": wanted["kind"],
                "metadata": metadata,
                "spec": {**spec, "failover": {**failover, "gracePeriodSeconds": grace}},
            }
            await self.federation.apply(PROPAGATION_POLICIES, body, field_manager=self.field_manager)
            lines.append(f"PropagationPolicy {_key(change.pinned)}: {', '.join(clusters_of(wanted))}.")
        return lines

    async def restore_policies(self, move: Move) -> None:
        for change in move.policies:
            namespace, name = key_of(change.pinned)
            with contextlib.suppress(NotFound):
                if change.before is None:
                    await self.federation.delete(PROPAGATION_POLICIES, name, namespace=namespace)
                else:
                    before = {field: change.before["spec"].get(field) for field in ("placement", "failover")}
                    await self.federation.patch(
                        PROPAGATION_POLICIES,
                        name,
                        {"spec": before},
                        namespace=namespace,
                        field_manager=self.field_manager,
                    )


def why_operated_data_stays(placed: Placed, target: str) -> str:
    """Return why a custom resource would start empty in the target, or an empty string."""
    volumes = placed.record.volumes if placed.record is not None else None
    if volumes is None or not volumes.claims or is_workload(placed.ref) or target in placed.assigned:
        return ""
    return (
        f"an operator keeps the data of {placed.ref} in claims that a move does not copy: protect it and use "
        "`federate data restore --cluster`, or start without the data with --leave-data"
    )


def refs_of(policies: Sequence[PolicyChange]) -> list[Ref]:
    return [ref for change in policies for ref in change.refs]


def is_workload(ref: Ref) -> bool:
    return (ref.group, ref.kind) in WORKLOAD_KINDS


def subject_of(policies: Sequence[PolicyChange]) -> str:
    refs = [str(ref) for change in policies for ref in change.refs]
    return f"{', '.join(refs)} {'is' if len(refs) == 1 else 'are'}"


def _key(policy: Object) -> str:
    return f"{policy['metadata']['namespace']}/{policy['metadata']['name']}"
