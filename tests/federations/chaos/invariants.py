"""
Checks the invariants after recovery: every template is where it belongs, nothing else exists, and unmanaged objects are
untouched.

No object may be lost, resurrected or duplicated.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

import orjson

from cluster.api.resources import CONFIG_MAPS, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.api.resources import PROPAGATION_POLICIES
from federation.placement.rendering.render import MANAGED, TEMPLATE_UID
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.store import DELETED, Change
from tests.federations.chaos.schedule import NAMESPACE, TAKEN, TAKEN_IN
from tests.federations.chaos.user import GROUP_LABEL, RESOURCES, value_of
from tests.federations.chaos.workloads import SCALED, replica_violations
from tests.federations.world import FakeFleet


@dataclass
class InvariantChecker:
    world: FakeFleet
    foreign: dict[tuple[str, str, str], Object] = field(default_factory=dict)
    """Unmanaged objects by member, plural and name, in the state that they must keep."""
    deleted: list[tuple[str, str, str]] = field(default_factory=list)
    """Member, plural/name and template UID of every copy deleted in this round."""
    stolen: set[tuple[str, str]] = field(default_factory=set)
    """Member and name of the copies that a client in the member deleted."""

    def settle(self) -> None:
        """Create unmanaged objects in the members before the federation starts."""
        for name, member in self.world.members.items():
            member.api.create_namespace(NAMESPACE)
            for of, data in (("theirs", "theirs"), *([(TAKEN, "taken")] if name == TAKEN_IN else [])):
                metadata = {"name": of, "namespace": NAMESPACE}
                obj: Object = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": data}}
                member.put(CONFIG_MAPS, obj)
                stored = member.get(CONFIG_MAPS, of, NAMESPACE)
                assert stored is not None
                self.foreign[name, "configmaps", of] = stored
            member.api.store.listeners.append(lambda change, name=name: self._changed(name, change))  # type: ignore[misc]

    def _changed(self, member: str, change: Change) -> None:
        if change.type != DELETED or change.stored.labels.get(MANAGED) != "true":
            return
        metadata = orjson.loads(change.stored.body)["metadata"]
        uid = (metadata.get("annotations") or {}).get(TEMPLATE_UID, "")
        self.deleted.append((member, f"{change.place[1]}/{change.stored.key.name}", uid))

    async def violations(self) -> list[str]:
        """Return the invariant violations. Raises ApiError while the federation API is down."""
        groups = await self._groups()
        wrong: list[str] = []
        for kind, resource in RESOURCES.items():
            templates = await _templates(self.world.api, resource)
            for name, template in templates.items():
                wrong += self._copies(kind, resource, name, template, groups)
            wrong += self._left_over(resource, templates)
        return [*wrong, *self._foreign_violations()]

    async def _groups(self) -> Mapping[str, list[str]]:
        """Return the members of each group according to the current policies."""
        found = (await self.world.api.list(PROPAGATION_POLICIES, namespace=NAMESPACE))["items"]
        return {
            policy["metadata"]["name"].removeprefix("group-"): policy["spec"]["placement"]["clusterAffinity"][
                "clusterNames"
            ]
            for policy in found
        }

    def _copies(
        self, kind: str, resource: Resource, name: str, template: Object, groups: Mapping[str, list[str]]
    ) -> Iterable[str]:
        group = template["metadata"]["labels"].get(GROUP_LABEL, "")
        chosen = groups.get(group, list(self.world.members))
        copies = {of: member.get(resource, name, NAMESPACE) for of, member in self.world.members.items()}
        copies = {of: copy for of, copy in copies.items() if (of, resource.plural, name) not in self.foreign}
        chosen = [of for of in chosen if of in copies]
        for of, copy in copies.items():
            if copy is None:
                if of in chosen and kind != "Deployment":
                    yield f"lost: {kind} {name} is not in {of}"
                continue
            if of not in chosen:
                yield f"left over: {kind} {name} is in {of}, and belongs to {chosen}"
            if value_of(copy) != value_of(template):
                yield f"stale: {kind} {name} has {value_of(copy)} in {of} and {value_of(template)} at the federation"
            uid = (copy["metadata"].get("annotations") or {}).get(TEMPLATE_UID)
            if uid != template["metadata"]["uid"]:
                yield f"resurrected: {kind} {name} in {of} is of template {uid}, not {template['metadata']['uid']}"
        if kind == "Deployment":
            existing = {of: copy["spec"]["replicas"] for of, copy in copies.items() if copy is not None}
            yield from replica_violations(name, existing, template["spec"]["replicas"])

    def _left_over(self, resource: Resource, templates: Mapping[str, Object]) -> Iterable[str]:
        for of, member in self.world.members.items():
            for copy in member.objects(resource, NAMESPACE):
                name = copy["metadata"]["name"]
                managed = (copy["metadata"].get("labels") or {}).get(MANAGED) == "true"
                if managed and name not in templates and name != SCALED:  # checked separately
                    yield f"resurrected: {copy['kind']} {name} is in {of}, and has no template"

    def _foreign_violations(self) -> Iterable[str]:
        for (of, plural, name), before in self.foreign.items():
            if self.world.members[of].get(CONFIG_MAPS, name, NAMESPACE) != before:
                yield f"touched: {plural}/{name} in {of} is an unmanaged object"

    async def needless_deletions(self, touched: Collection[str], drained: Collection[str] = ()) -> list[str]:
        """
        Return copies deleted in this round although their template was unchanged, has no policy, and their cluster was
        not drained.
        """
        templates = await _templates(self.world.api, CONFIG_MAPS)
        quiet = {
            template["metadata"]["uid"]: name
            for name, template in templates.items()
            if name not in touched and not template["metadata"]["labels"].get(GROUP_LABEL)
        }
        return [
            f"deleted without need: {what} in {of}"
            for of, what, uid in self.deleted
            if uid in quiet and (of, quiet[uid]) not in self.stolen and of not in drained
        ]

    def begin_round(self) -> None:
        self.deleted.clear()
        self.stolen.clear()


async def _templates(api: ApiClient, resource: Resource) -> dict[str, Object]:
    found = (await api.list(resource, namespace=NAMESPACE, label_selector="chaos/name"))["items"]
    for one in found:
        one["kind"], one["apiVersion"] = resource.kind, resource.api_version
    return {one["metadata"]["name"]: one for one in found}


def meddle(member: FakeMember, name: str, value: int, *, steal: bool) -> bool:
    """Modify or delete a copy as a client in the member would. Return whether the copy existed."""
    existing = member.get(CONFIG_MAPS, name, NAMESPACE)
    if existing is None or (existing["metadata"].get("labels") or {}).get(MANAGED) != "true":
        return False
    if steal:
        member.remove(CONFIG_MAPS, name, NAMESPACE)
    else:
        member.put(CONFIG_MAPS, {**existing, "data": {"value": str(value)}})
    return True
