"""Records on an application's Namespace which StorageClasses its claims were converted from."""

import asyncio
import contextlib
from collections.abc import Iterable, Mapping

from cluster.api.resources import NAMESPACES
from cluster.api.storage.claims import annotation, class_of_claim, has_chosen_class
from cluster.api.storage.classes import INSTANT_CLASS, STORAGE_CLASSES, default_class
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import contents_of
from cluster.data.applications.conversion import CONVERTED_CLASSES, REPLACED_CLASS, converted_classes
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.machinery.status_errors import NotFound
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Situation
from federation.applications.members.access import READ_TIMEOUT
from federation.applications.upkeep.job import STANDBY_SECONDS, Job
from federation.placement.not_propagated import is_propagated
from federation.placement.rendering.overrides import override
from federation.placement.volumes.patterns import as_pattern, matches


class RecordConversions(Job):
    """Every member gets that Namespace, and then gives the class `instant` to the application's new claims."""

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        classes = situation.checks.needs.storage_classes
        return [(state.cluster, (state.origin, classes))] if INSTANT_CLASS in classes else []

    async def run(self, state: DataState, situation: Situation) -> float:
        async with asyncio.timeout(READ_TIMEOUT):
            listed = await list_all(self.member, CLAIMS, self.key.namespace)
            claims = {name_of(claim): claim for claim in listed if class_of_claim(claim) == INSTANT_CLASS}
            classes = {annotation(claim, REPLACED_CLASS) or "" for claim in claims.values()}
            classes |= await self._unmarked_classes(claims, situation)
            if classes := classes - {"", INSTANT_CLASS}:
                await self._record(classes, situation)
        return STANDBY_SECONDS

    async def _record(self, classes: set[str], situation: Situation) -> None:
        namespace = await _add_classes(self.data.store.client, self.key.namespace, classes)
        if not is_propagated({"apiVersion": "v1", "kind": NAMESPACES.kind, **namespace}):  # such as `default`
            for cluster in filter(situation.reachable.__contains__, situation.selected):
                if not self.tools.members.why_read_only(cluster):
                    with contextlib.suppress(NotFound):
                        member = self.tools.members.client(cluster)
                        await _add_classes(member, self.key.namespace, converted_classes(namespace))

    @for_releases_until("0.4.0")
    async def _unmarked_classes(self, claims: Mapping[str, Object], situation: Situation) -> set[str]:
        """Return what the manifests of these claims name. A conversion by 0.4.0 has left no other trace."""
        manifests = self._manifests()
        claims = {name: claim for name, claim in claims.items() if annotation(claim, REPLACED_CLASS) is None}
        own = [manifests.get(name) or manifests[as_pattern(name)] for name in claims if matches(name, manifests)]
        classes = set(map(class_of_claim, own))
        # The takeover gave a template the class of its converted claim, and an operator's claim has no template.
        was_copied = any(contents_of(claim).ancestors for claim in claims.values())
        if not all(map(has_chosen_class, own)) or (was_copied and _is_from_earlier_protect(situation.schedule)):
            classes.add(name_of(default_class(await list_all(self.member, STORAGE_CLASSES)) or {}))
        return classes

    def _manifests(self) -> dict[str, Object]:
        """Return the manifest of each pattern of claims, with the overrides for this cluster."""
        data, manifests = self.data, {}
        for group, kind in (("apps", "StatefulSet"), ("", CLAIMS.kind)):
            for template in data.templates.list_kind(group, kind, self.key.namespace):
                policies = data.index.overrides_for(template)
                result = override(template, data.fleet.members[self.cluster], policies, self.cluster)
                if kind == CLAIMS.kind and not result.fault:
                    manifests[name_of(template)] = result.obj
                for claim in () if result.fault else result.obj["spec"].get("volumeClaimTemplates") or ():
                    manifests[f"{name_of(claim)}-{name_of(template)}-*"] = claim
        return manifests


@for_releases_until("0.4.0")
def _is_from_earlier_protect(schedule: Object) -> bool:
    is_own = "federation.hanse.io/protection" in labels_of(schedule)
    return is_own and "federation.hanse.io/protection-basis" not in annotations_of(schedule)


async def _add_classes(client: ApiClient, name: str, classes: set[str]) -> Object:
    """Add the classes to the annotation of a Namespace, and return that. Raises ApiError."""
    namespace = await client.get(NAMESPACES, name)
    if classes <= (recorded := converted_classes(namespace)):
        return namespace
    annotations = {CONVERTED_CLASSES: ",".join(sorted(classes | recorded))}
    metadata = {"resourceVersion": namespace["metadata"]["resourceVersion"], "annotations": annotations}
    return await client.patch(NAMESPACES, name, {"metadata": metadata})
