"""
Admission plugin that lets a user write a policy only if they may change the objects that it acts on.

Controllers act with the federation's own credentials, so the check happens here. It is made by kind, which also covers
objects that are created later. Decision record: federation/decisions/0012-tenants.md
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.admission.backup_authors import missing_permission
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest, Attributes, refuse
from cluster.data.backups.permissions import TO_STOP_AND_BACK_UP
from cluster.data.kinds import SCHEDULES
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, kind_name
from federation.api import resources as own
from federation.api.refs import group_of
from federation.apiserver.admission.annotations import annotation_of, set_annotation
from federation.membership import agents
from federation.placement.not_propagated import is_propagated_kind
from federation.placement.policies import is_any_kind
from federation.placement.tenancy.author_rights import (
    AUTHORIZED,
    EVERY_KIND,
    FOR_TENANT,
    RBAC,
    UNDOING_DELETION,
    AuthorRights,
)

_DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
_OVERRIDES = frozenset({own.OVERRIDE_POLICIES.qualified, own.CLUSTER_OVERRIDE_POLICIES.qualified})
_SELECTING = _OVERRIDES | {own.PROPAGATION_POLICIES.qualified, own.CLUSTER_PROPAGATION_POLICIES.qualified}
_DNS = frozenset({own.DNS_POLICIES.qualified, own.CLUSTER_DNS_POLICIES.qualified})
_OUTPUTS = frozenset({own.PLACEMENTS.qualified, own.DNS_RECORD_SETS.qualified})
_ESCALATIONS = {
    "Role": (("escalate", "roles"),),
    "ClusterRole": (("escalate", "clusterroles"),),
    "RoleBinding": (("bind", "roles"), ("bind", "clusterroles")),
    "ClusterRoleBinding": (("bind", "clusterroles"),),
}
"""An override can put any rule in a role and any role in a binding, so it needs these verbs too."""


@dataclass(frozen=True, slots=True)
class _Target:
    """The objects that a policy acts on. An empty name or namespace means all."""

    group: str
    kind: str
    namespace: str
    name: str = ""


class PolicyAuthors(Plugin):
    name = "PolicyAuthors"
    operations = frozenset({CREATE, UPDATE, DELETE})
    resources = _SELECTING | _DNS | _OUTPUTS | {own.SCALING_SCHEDULES.qualified}

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.resource.qualified in _SELECTING and request.obj is not None and _changes_effect(request):
            if request.options.get("fieldManager") == UNDOING_DELETION and await self._may(request, "*", "*", "*", ""):
                return
            set_annotation(request.obj, AUTHORIZED, (await self._rights(request, request.obj)).text())

    async def validate(self, request: AdmissionRequest) -> None:
        if request.resource.qualified in _OUTPUTS:
            await self._check_output(request)
            return
        if request.subresource or not _changes_effect(request):
            return
        # Removing a policy from an object changes the object as much as applying one does.
        targets = [
            candidate for policy in (request.obj, request.old) if policy for candidate in _targets(request, policy)
        ]
        for target in dict.fromkeys(targets):
            if lacking := await self._missing_permission(request, target):
                scope = f' in the namespace "{target.namespace}"' if target.namespace else " in all namespaces"
                raise refuse(
                    request,
                    f"it acts on {kind_name(target.group, target.kind)}, and user "
                    f'"{request.user.name}" cannot {lacking}{scope}',
                )

    async def _check_output(self, request: AdmissionRequest) -> None:
        """Placements and DNSRecordSets have effects beyond their namespace, so a RoleBinding is not enough."""
        if agents.GROUP in request.user.groups:
            return  # checked by MemberRestriction
        resource = request.resource
        if not await self._may(request, request.operation.lower(), resource.group, resource.plural, ""):
            if request.operation == UPDATE and await self._may(request, "patch", resource.group, resource.plural, ""):
                return
            raise refuse(request, "the federation writes this object; changing it needs permission in all namespaces")

    async def _rights(self, request: AdmissionRequest, policy: Object) -> AuthorRights:
        policies = own.CLUSTER_PROPAGATION_POLICIES
        administrator = await self._may(request, "create", policies.group, policies.plural, "")
        administrator = administrator and request.options.get("fieldManager") != FOR_TENANT
        if spec_of(policy).get("resourceSelectors") or request.resource.qualified not in _OVERRIDES:
            kinds = {
                kind_name(target.group, target.kind) for target in _targets(request, policy)
            }  # `validate` checks them
        elif await self._may(request, "*", "*", "*", request.namespace):
            kinds = {EVERY_KIND}
        else:
            kinds = await self._changeable_kinds(request)
            request.warnings.append(
                "the policy has no resourceSelectors, so it applies to the kinds that you may change now, "
                f"which its annotation {AUTHORIZED} lists"
            )
        return AuthorRights(request.user.name, frozenset(kinds), administrator)

    async def _changeable_kinds(self, request: AdmissionRequest) -> set[str]:
        served = {
            (resource.group, resource.kind)
            for resource in self._served()
            if resource.namespaced or not request.namespace
        }
        return {
            kind_name(group, kind)
            for group, kind in served
            if not await self._missing_permission(request, _Target(group, kind, request.namespace))
        }

    async def _missing_permission(self, request: AdmissionRequest, target: _Target) -> str:
        """Return the permission that the user lacks for the target, or an empty string."""
        known = next(
            (resource for resource in self._served() if (resource.group, resource.kind) == (target.group, target.kind)),
            None,
        )
        if known is not None and not known.namespaced:
            if request.namespace:
                return ""  # a namespaced policy never selects a cluster-scoped object
            target = replace(target, namespace="")
        plural = known.plural if known is not None else "*"
        scales = request.resource.qualified == own.SCALING_SCHEDULES.qualified and known is not None
        for subresource in ("", "scale") if scales and known and known.subresource("scale") else ("",):
            wanted = Attributes(request.user, "patch", target.group, "", plural, subresource, target.namespace)
            wanted = replace(wanted, name=target.name)
            if await self._allows(wanted) or await self._allows(replace(wanted, verb="update")):
                break
        else:
            if target.group == "*":
                return "update all resources"
            return f"update {plural}" if known else "update all resources of its API group, as an unknown kind requires"
        if target.group == RBAC and request.resource.qualified in _OVERRIDES:
            for verb, roles in _ESCALATIONS.get(target.kind, ()):
                if not await self._may(request, verb, RBAC, roles, target.namespace):
                    return f"{verb} all {roles}"
        if (target.group, target.kind) == (
            SCHEDULES.group,
            SCHEDULES.kind,
        ) and request.resource.qualified in _OVERRIDES:
            authorizer = self.plugin_context.authorizer
            return await missing_permission(authorizer, request.user, target.namespace, TO_STOP_AND_BACK_UP)
        return ""

    def _served(self) -> Iterator[Resource]:
        yield from filter(is_propagated_kind, resources.served())
        yield SCHEDULES
        for definition in self.reader.list(_DEFINITIONS):
            spec = definition["spec"]
            yield Resource(
                spec["group"], "", spec["names"]["plural"], spec["names"]["kind"], spec["scope"] == "Namespaced"
            )

    async def _may(self, request: AdmissionRequest, verb: str, group: str, plural: str, namespace: str) -> bool:
        return await self._allows(Attributes(request.user, verb, group, "", plural, "", namespace))

    async def _allows(self, attributes: Attributes) -> bool:
        authorizer = self.plugin_context.authorizer
        return authorizer is None or (await authorizer.authorize(attributes)).allowed


def _changes_effect(request: AdmissionRequest) -> bool:
    new, old = request.obj, request.old
    if new is None or old is None:
        return True
    return not json_equal(new.get("spec"), old.get("spec")) or annotation_of(new, AUTHORIZED) != annotation_of(
        old, AUTHORIZED
    )


def _targets(request: AdmissionRequest, policy: Object) -> Iterator[_Target]:
    """Yield what the policy names. This also runs before schema validation, which rejects what is skipped here."""
    spec, kind = spec_of(policy), request.resource.qualified
    if kind in _DNS:
        for name in spec.get("serviceNames") or ("",):
            yield _Target("", "Service", request.namespace, name)
        return
    selectors = spec.get("resourceSelectors") if kind in _SELECTING else [spec.get("scaleTargetRef")]
    for selector in selectors if isinstance(selectors, list) else ():
        if isinstance(selector, dict):
            namespace = request.namespace or str(selector.get("namespace") or "")
            is_any = kind not in _OVERRIDES and is_any_kind(selector)
            group = "*" if is_any else group_of(str(selector.get("apiVersion") or ""))
            yield _Target(group, str(selector.get("kind") or ""), namespace, str(selector.get("name") or ""))
