"""Rejects roles and bindings that grant permissions the user lacks, unless the user can `escalate` or `bind`."""

from collections.abc import Iterable

from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.authorization.authorizer import SUPER_GROUP, UnionAuthorizer
from cluster.apiserver.authorization.rbac import CLUSTER_ROLES, GROUP, ROLES, PolicyRule, rules_of
from cluster.apiserver.authorization.rbac_escalation import MISSING_LIMIT, describe, go_strings, missing_rules
from cluster.apiserver.limits import threads
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, Attributes, refuse
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import not_found

_LARGE_COMPARISON = 200_000
"""The number of pairs of values from which a thread compares the rules."""


def _size(rules: Iterable[PolicyRule]) -> int:
    return sum(
        1
        + len(rule.verbs)
        + len(rule.api_groups)
        + len(rule.resources)
        + len(rule.resource_names)
        + len(rule.non_resource_urls)
        for rule in rules
    )


class RbacEscalation(Plugin):
    name = "RbacEscalation"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset(
        f"{plural}.{GROUP}" for plural in ("roles", "clusterroles", "rolebindings", "clusterrolebindings")
    )

    async def validate(self, request: AdmissionRequest) -> None:
        if request.obj is None or self.plugin_context.authorizer is None or SUPER_GROUP in request.user.groups:
            return
        if request.resource.plural in ("roles", "clusterroles"):
            await self._role(request, request.obj)
        else:
            await self._binding(request, request.obj)

    async def _role(self, request: AdmissionRequest, role: Object) -> None:
        old = request.old or {}
        same = (role.get("rules") or []) == (old.get("rules") or []) and role.get("aggregationRule") == old.get(
            "aggregationRule"
        )
        if request.operation == UPDATE and same:
            return
        if await self._is_allowed(
            request, "escalate", request.resource.plural, request.name or role["metadata"]["name"]
        ):
            return
        await self._require_held(request, rules_of(role), request.namespace)
        if role.get("aggregationRule") or (old.get("aggregationRule") and request.operation == UPDATE):
            everything = (PolicyRule(("*",), ("*",), ("*",)), PolicyRule(("*",), non_resource_urls=("*",)))
            if await self._missing(request, everything, request.namespace):
                raise refuse(request, "must have cluster-admin privileges to use the aggregationRule")

    async def _binding(self, request: AdmissionRequest, binding: Object) -> None:
        old = request.old or {}
        same = all(binding.get(field) == old.get(field) for field in ("subjects", "roleRef"))
        if request.operation == UPDATE and same:
            return
        reference = binding.get("roleRef") or {}
        plural = "roles" if reference.get("kind") == "Role" else "clusterroles"
        if await self._is_allowed(request, "bind", plural, reference.get("name") or ""):
            return
        role = self._bound_role(request, reference)
        if role is None:
            raise not_found(GROUP, plural, reference.get("name") or "")
        await self._require_held(request, rules_of(role), request.namespace)

    def _bound_role(self, request: AdmissionRequest, reference: Object) -> Object | None:
        name = reference.get("name") or ""
        if reference.get("kind") == "Role":
            return self.reader.get(ROLES, request.namespace, name)
        return self.reader.get(CLUSTER_ROLES, "", name)

    async def _is_allowed(self, request: AdmissionRequest, verb: str, plural: str, name: str) -> bool:
        authorizer = self.plugin_context.authorizer
        namespace = request.namespace
        if authorizer is None:
            return True
        attributes = Attributes(request.user, verb, GROUP, "v1", plural, "", namespace, name)
        return (await authorizer.authorize(attributes)).allowed

    async def _missing(
        self, request: AdmissionRequest, rules: tuple[PolicyRule, ...], namespace: str
    ) -> list[PolicyRule]:
        authorizer = self.plugin_context.authorizer
        rbac = authorizer.rbac if isinstance(authorizer, UnionAuthorizer) else None
        if rbac is None:
            return []  # without the RBAC authorizer, RBAC objects grant nothing
        held, _ = rbac.rules_for(request.user, namespace)
        large = _size(held) * _size(rules) > _LARGE_COMPARISON
        return await threads.run_if(large, request.user, missing_rules, tuple(held), rules)

    async def _require_held(self, request: AdmissionRequest, rules: tuple[PolicyRule, ...], namespace: str) -> None:
        missing = await self._missing(request, rules, namespace)
        if missing:
            user = request.user
            more = f"\nonly the first {MISSING_LIMIT} are shown" if len(missing) == MISSING_LIMIT else ""
            raise refuse(
                request,
                f"user {quoted(user.name)} (groups={go_strings(user.groups)}) is attempting to grant RBAC permissions"
                f" not currently held:\n{describe(missing)}{more}",
            )
