"""Reads the store and the held members, and pairs each template with its copies. Changes nothing."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.api.resources import Resource
from cluster.client.discovery import preferred_resources, served_resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError
from cluster.waiting import Wait
from federation.api import resources as own
from federation.api.refs import Ref, group_of, ref_of, ref_of_template
from federation.controllers.member_sync.guards import write_guard
from federation.controllers.member_sync.served_kinds import NO_OBJECT_CODES
from federation.member_copies.copies import copy_of
from federation.membership.agents import is_pull
from federation.membership.ownership.mark import federation_id, hold_of, is_behind, read_mark
from federation.membership.retention.marks import NAMESPACE
from federation.placement.dependencies import dependencies_of
from federation.placement.kind_rules import NO_RULE, effective_rules, kind_rule_of
from federation.placement.members import Member, member_of
from federation.placement.not_propagated import is_propagated, is_propagated_kind
from federation.placement.policies import override_policy_of, propagation_policy_of
from federation.placement.rendering.render import MANAGED
from federation.placement.rollout.revisions import snapshot_source
from federation.recovery.compare import Comparison, Surroundings
from federation.recovery.differences import Difference, differences_of

PAGE, CONCURRENCY = 500, 8
MEMBER_SECONDS = 15.0
"""Timeout for a member's first response, and for the federation's first check of a member that has just joined."""
POLL_SECONDS = 0.3


@dataclass
class Survey:
    held: dict[str, ApiClient] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    """The members that could not be compared, with the reason. Writes to them stay held, if they are."""
    objects: list[Comparison] = field(default_factory=list)
    members: dict[str, Member] = field(default_factory=dict)
    """All members, held or not."""
    namespaces: dict[str, Object] = field(default_factory=dict)
    """The Namespaces in the store."""

    def unknown_but_used(self) -> set[Ref]:
        """Return the objects without a template that a running copy of a stored workload refers to."""
        used = {
            Ref(group_of(dependency.api_version), dependency.kind, dependency.namespace, dependency.name)
            for obj in self.objects
            if obj.template is not None
            for live in obj.copies.values()
            for dependency in dependencies_of(live)
        }
        return used & {obj.ref for obj in self.objects if obj.template is None}

    def differences(self) -> list[Difference]:
        return sorted(
            (difference for obj in self.objects for difference in differences_of(obj)),
            key=lambda difference: (difference.ref, difference.cluster),
        )


async def survey(federation: ApiClient, members: Mapping[str, ApiClient]) -> Survey:
    """Compare the store with the held members. Raises ApiError if the federation cannot be read."""
    surveyed, own_id = Survey(), await federation_id(federation)
    kinds = [resource for resource in (await preferred_resources(federation))[0] if is_propagated_kind(resource)]
    copies: dict[str, list[tuple[Resource, Object]]] = {}

    async def read(name: str, member: ApiClient) -> None:
        try:
            if await _is_held(federation, name, member, own_id):
                copies[name] = await _copies(member, kinds)
                surveyed.held[name] = member
        except (ApiError, TimeoutError) as error:
            surveyed.skipped[name] = str(error) or "the request timed out"

    await asyncio.gather(*(read(name, member) for name, member in members.items()))
    if surveyed.held:
        stored = await _list_kinds(federation, kinds)
        clusters = await _list_kinds(federation, [own.CLUSTERS])
        surveyed.members = {key_of(cluster).name: member_of(cluster) for _, cluster in clusters}
        surveyed.namespaces = {key_of(obj).name: obj for _, obj in stored if ref_of(obj)[:2] == NAMESPACE}
        surveyed.objects = await _compare(federation, stored, {name: surveyed.members[name] for name in copies}, copies)
    return surveyed


async def _is_held(federation: ApiClient, name: str, member: ApiClient, own_id: str) -> bool:
    wait = Wait(MEMBER_SECONDS, POLL_SECONDS)
    while True:
        async with asyncio.timeout(MEMBER_SECONDS):
            mark = await read_mark(member)
        cluster = await federation.get(own.CLUSTERS, name)
        if mark is not None and mark.is_foreign(own_id):
            raise ApiError(f"it is a member of {mark.title}")
        if is_behind(cluster, mark):
            await _wait_for_agent(federation, cluster)
            return True
        if mark is None or mark.is_of(cluster):
            return False
        if not await wait.pause():
            raise ApiError("the federation has not checked it yet; see `federate status`")


async def _wait_for_agent(federation: ApiClient, cluster: Object) -> None:
    """Let a running agent notice the restore. Until then, it reverts changes to its copies from its outdated caches."""
    wait = Wait(write_guard.POLL + MEMBER_SECONDS, POLL_SECONDS)
    while is_pull(cluster) and member_of(cluster).reachable and not hold_of(cluster) and await wait.pause():
        cluster = await federation.get(own.CLUSTERS, key_of(cluster).name)


async def _copies(member: ApiClient, kinds: list[Resource]) -> list[tuple[Resource, Object]]:
    """Return the member's copies, each in the version that the federation reads if the member serves that."""
    served, _ = await served_resources(member)
    versions = {(kind.group, kind.kind, kind.version) for kind in kinds}
    chosen: dict[tuple[str, str], Resource] = {}
    for served_kind in filter(is_propagated_kind, served):
        if (served_kind.group, served_kind.kind) not in chosen or (
            served_kind.group,
            served_kind.kind,
            served_kind.version,
        ) in versions:
            chosen[served_kind.group, served_kind.kind] = served_kind
    listed = await _list_kinds(member, list(chosen.values()), f"{MANAGED}=true")
    return [(resource, obj) for resource, obj in listed if (copy := copy_of(obj)).owned and not copy.deleting]


async def _compare(
    federation: ApiClient,
    stored: list[tuple[Resource, Object]],
    held: Mapping[str, Member],
    copies: Mapping[str, list[tuple[Resource, Object]]],
) -> list[Comparison]:
    async def read(*resources: Resource) -> list[Object]:
        return [obj for _, obj in await _list_kinds(federation, list(resources))]

    surroundings = Surroundings(
        held,
        [
            propagation_policy_of(policy)
            for policy in await read(own.PROPAGATION_POLICIES, own.CLUSTER_PROPAGATION_POLICIES)
        ],
        [override_policy_of(policy) for policy in await read(own.OVERRIDE_POLICIES, own.CLUSTER_OVERRIDE_POLICIES)],
        {ref_of(obj): obj for _, obj in stored if snapshot_source(obj)},
    )
    rules = effective_rules(map(kind_rule_of, await read(own.KIND_RULES)))
    placements = {
        ref_of_template(placement): placement for placement in await read(own.CLUSTER_PLACEMENTS, own.PLACEMENTS)
    }
    comparisons: dict[Ref, Comparison] = {}

    def comparison(resource: Resource, obj: Object) -> Comparison:
        ref = ref_of(obj)
        if ref not in comparisons:
            paths = rules.get((ref.group, ref.kind), NO_RULE).paths
            comparisons[ref] = Comparison(ref, resource, surroundings, placement=placements.get(ref), paths=paths)
        return comparisons[ref]

    for resource, template in stored:
        if is_propagated(template):
            comparison(resource, template).template = template
    for name, member_copies in copies.items():
        for resource, live in member_copies:
            comparison(resource, live).copies[name] = live
    return [candidate for candidate in comparisons.values() if not candidate.is_being_deleted()]


async def _list_kinds(client: ApiClient, kinds: list[Resource], selector: str = "") -> list[tuple[Resource, Object]]:
    slots = asyncio.Semaphore(CONCURRENCY)

    async def list_kind(resource: Resource) -> list[tuple[Resource, Object]]:
        objects: list[tuple[Resource, Object]] = []
        continue_, head = "", {"apiVersion": resource.api_version, "kind": resource.kind}
        while True:
            try:
                async with slots:
                    page = await client.list(resource, label_selector=selector, limit=PAGE, continue_=continue_)
            except ApiError as error:
                if selector and error.http_code in NO_OBJECT_CODES:
                    return objects  # the federation cannot have written this kind to the member
                raise
            objects += [(resource, {**head, **item}) for item in page.get("items") or ()]
            if not (continue_ := (page.get("metadata") or {}).get("continue") or ""):
                return objects

    return [item for objects in await asyncio.gather(*map(list_kind, kinds)) for item in objects]
