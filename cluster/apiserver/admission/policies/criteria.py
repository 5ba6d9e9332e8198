"""
Matches requests against the criteria of a policy or binding, and converts them to the matched version.

Source: k8s.io/apiserver, pkg/admission/plugin/policy/matching/matching.go.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cluster.api.resources import Resource
from cluster.apiserver.admission.policies.kinds import Kinds
from cluster.apiserver.matching.rules import Rule, Selectors
from cluster.apiserver.requests import AdmissionRequest, ObjectReader
from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Criteria:
    """`matchConstraints` of a policy or `matchResources` of a binding."""

    rules: tuple[Rule, ...]
    excluded: tuple[Rule, ...]
    equivalent: bool
    selectors: Selectors

    @classmethod
    def of(cls, resources: Object) -> "Criteria":
        return cls(
            tuple(Rule.of(rule) for rule in resources.get("resourceRules") or ()),
            tuple(Rule.of(rule) for rule in resources.get("excludeResourceRules") or ()),
            resources.get("matchPolicy") != "Exact",
            Selectors.of(resources),
        )

    async def match(
        self, request: AdmissionRequest, reader: ObjectReader, kinds: Kinds, *, all_when_empty: bool = False
    ) -> Resource | None:
        """
        Return the resource version in which the request matches, or None.

        With `all_when_empty`, an empty rule list matches everything, as in bindings. Raises NotFound if the namespace
        does not exist.
        """
        versions: Sequence[Resource] = (request.resource,)
        if self.equivalent:
            versions = (*versions, *kinds.others(request.resource))
        if any(rule.matches(request, version) for rule in self.excluded for version in versions):
            return None
        matched = next(
            (version for version in versions if any(rule.matches(request, version) for rule in self.rules)), None
        )
        if matched is None and not self.rules and all_when_empty:
            matched = request.resource
        if matched is None or not self.selectors.match_object(request):
            return None
        return matched if await self.selectors.match_namespace(request, reader) else None


async def convert_request(request: AdmissionRequest, resource: Resource, kinds: Kinds) -> AdmissionRequest:
    """
    Return the request with its objects converted to the version of `resource`, or unchanged if it has that version.
    """
    if resource is request.resource or request.subresource not in ("", "status"):
        return request
    obj, old = request.obj, request.old
    return replace(
        request,
        obj=None if obj is None else await kinds.to_version(obj, resource),
        old=None if old is None else await kinds.to_version(old, resource),
    )
