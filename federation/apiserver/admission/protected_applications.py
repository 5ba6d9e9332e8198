"""
Admission plugin for ProtectedApplications.

Their controllers act with the federation's credentials, so the author of a spec needs the permissions for its objects.
A user who edits a policy or a schedule that a spec decides gets a warning.
"""

from collections.abc import Iterable, Iterator

from cluster.api.resources import NAMESPACES, Resource
from cluster.apiserver.admission.backup_authors import missing_permission
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest, refuse
from cluster.data.backups.permissions import TO_DO_ANYTHING, Permission
from cluster.data.kinds import SCHEDULES
from cluster.machinery.json_values import json_equal
from federation.api.resources import (
    CLUSTER_PROPAGATION_POLICIES,
    CLUSTERS,
    PROPAGATION_POLICIES,
    PROTECTED_APPLICATIONS,
)
from federation.apiserver.admission.annotations import annotation_of, set_annotation
from federation.applications.description.objects import is_own, with_defaults
from federation.applications.description.settings import changes
from federation.applications.description.spec import advice_for, describing, namespaces_of, protection_in
from federation.placement.tenancy.author_rights import AUTHORIZED, EVERY_KIND, UNDOING_DELETION, AuthorRights

_ANY_KIND = Resource("*", "", "*", "", True)
_ALL = (("*", _ANY_KIND, ""),)
_TO_PROTECT = (("patch", _ANY_KIND, ""), *TO_DO_ANYTHING)
"""The policy selects every kind."""


class ProtectedApplications(Plugin):
    name = "ProtectedApplications"
    operations = frozenset({CREATE, UPDATE, DELETE})
    resources = frozenset({PROTECTED_APPLICATIONS.qualified})

    async def mutate(self, request: AdmissionRequest) -> None:
        """Record whether the author is an administrator, so that the policies get no more rights than that."""
        if request.obj is not None and _changes_effect(request):
            if request.options.get("fieldManager") == UNDOING_DELETION and not await self._missing(request, "", _ALL):
                return
            missing = await self._missing(request, "", [("create", CLUSTER_PROPAGATION_POLICIES, "")])
            rights = AuthorRights(request.user.name, frozenset({EVERY_KIND}), administrator=not missing)
            set_annotation(request.obj, AUTHORIZED, rights.text())

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource:  # the status decides where an application runs
            await self._require(request, "", [("update", PROTECTED_APPLICATIONS, "status")])
        elif request.obj is None:
            if request.old and spec_of(request.old):
                command = f"federate protect {' '.join(namespaces_of(request.old))} --remove"
                request.warnings.append(f"the application stays protected; to end that, run `{command}`")
        elif _changes_effect(request):
            spec, names = spec_of(request.obj), namespaces_of(request.obj)
            if spec and request.obj["metadata"].get("name") != request.namespace:
                raise refuse(request, f"an object with a spec must have the name of its namespace, {request.namespace}")
            if unknown := sorted(set(spec.get("overrides") or ()).difference(names)):
                raise refuse(request, f"spec.overrides has {unknown[0]}, which is not among spec.namespaces")
            for namespace in sorted({*names, *namespaces_of(request.old or {})}):
                await self._require(request, namespace, _TO_PROTECT)

    async def _missing(self, request: AdmissionRequest, namespace: str, needed: Iterable[Permission]) -> str:
        return await missing_permission(self.plugin_context.authorizer, request.user, namespace, needed)

    async def _require(self, request: AdmissionRequest, namespace: str, needed: Iterable[Permission]) -> None:
        if missing := await self._missing(request, namespace, needed):
            scope = f'the namespace "{namespace}"' if namespace else "all namespaces"
            raise refuse(
                request,
                f'the federation acts for the author, and user "{request.user.name}" cannot {missing} in {scope}',
            )


class DerivedObjects(Plugin):
    name = "DerivedObjects"
    operations = frozenset({UPDATE, DELETE})
    resources = frozenset({PROPAGATION_POLICIES.qualified, SCHEDULES.qualified})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.name == request.namespace and not request.subresource and is_own(request.obj or request.old or {}):
            request.warnings.extend(self._warnings(request, request.namespace))

    def _warnings(self, request: AdmissionRequest, name: str) -> Iterator[str]:
        application = describing(name, self.reader.list(PROTECTED_APPLICATIONS))
        namespace = self.reader.get(NAMESPACES, "", name)
        if application is None or namespace is None or namespace["metadata"].get("deletionTimestamp"):
            return
        if request.obj is None:
            yield f"the federation creates this object again; {advice_for(application, name, '')}"
            return
        is_schedule = request.resource.qualified == SCHEDULES.qualified
        policy = self.reader.get(PROPAGATION_POLICIES, name, name) if is_schedule else request.obj
        wanted = with_defaults(protection_in(application, name), policy, self.reader.list(CLUSTERS))
        of_policy, of_schedule = changes(
            wanted, name, namespaces_of(application), policy, request.obj if is_schedule else None
        )
        for field in of_schedule if is_schedule else of_policy:
            yield f"the federation reverts spec.{field.path}; {advice_for(application, name, field.source)}"


def _changes_effect(request: AdmissionRequest) -> bool:
    new, old = request.obj or {}, request.old or {}
    if request.subresource or not (spec_of(new) or spec_of(old)):
        return False
    return not json_equal(spec_of(new), spec_of(old)) or annotation_of(new, AUTHORIZED) != annotation_of(
        old, AUTHORIZED
    )
