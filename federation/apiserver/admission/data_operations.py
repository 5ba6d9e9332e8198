"""
Admission plugin for requests that replace or abandon an application's data.

The controller of DataOperations acts with the federation's credentials, so their authors need its permissions too.
"""

from collections.abc import Iterable

from cluster.api.resources import SECRETS
from cluster.apiserver.admission.backup_authors import missing_permission
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest, refuse
from cluster.data.backups.permissions import TO_REPLACE_DATA, Permission
from cluster.data.kinds import SCHEDULES
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import Type, operation_of
from federation.api.records.requests import DATA_IN, RESTORE_IN
from federation.api.resources import (
    CLUSTER_PROPAGATION_POLICIES,
    CLUSTERS,
    DATA_OPERATIONS,
    PLACEMENTS,
    PROPAGATION_POLICIES,
)
from federation.apiserver.admission.annotations import annotation_of
from federation.membership.leave import why_data_stays
from federation.membership.turns import MEMBER, TURN

_POLICIES = (PROPAGATION_POLICIES.qualified, CLUSTER_PROPAGATION_POLICIES.qualified)
_CHANGEABLE = ("cancel", "force", "waive")
_TO_UNDELETE = tuple((verb, SECRETS, "") for verb in ("list", "create", "update"))
"""The deleted objects of all tenants are in the Secrets of federation-system."""


class DataOperations(Plugin):
    name = "DataOperations"
    operations = frozenset({CREATE, UPDATE, DELETE})
    resources = frozenset({DATA_OPERATIONS.qualified, SCHEDULES.qualified, CLUSTERS.qualified, *_POLICIES})

    async def validate(self, request: AdmissionRequest) -> None:
        new, old, kind = request.obj, request.old, request.resource.qualified
        if kind == DATA_OPERATIONS.qualified and new and _turn_labels(new) != _turn_labels(old):
            # An unfinished operation with these labels holds a member's turn, and so the updates of all members.
            await self._require(request, "", [("update", CLUSTERS, "status")])
        if kind == CLUSTERS.qualified:
            if (
                request.operation == DELETE
                and old
                and (why := why_data_stays(old, self.reader.list(PLACEMENTS), force=True))
            ):
                raise refuse(request, why)
        elif kind in _POLICIES:
            await self._check_group(request)
        elif kind == SCHEDULES.qualified:
            keys = (DATA_IN, RESTORE_IN)
            if new and old and any(annotation_of(new, key) != annotation_of(old, key) for key in keys):
                await self._require(request, request.namespace, TO_REPLACE_DATA)
        elif request.subresource:
            # The status orders the application's controller, and lets a move write in the members.
            await self._require(request, "", [("update", DATA_OPERATIONS, "status")])
        elif request.operation == DELETE:
            if old is not None and "result" not in (old.get("status") or {}):
                await self._require_rights_of(request, old)
        elif new is not None and (old is None or not json_equal(spec_of(new), spec_of(old))):
            if old is not None and not json_equal(_fixed(new), _fixed(old)):
                raise refuse(request, "only spec.cancel, spec.waive and spec.force can be changed")
            if old is not None and "cancel" in spec_of(old) and "cancel" not in spec_of(new):
                raise refuse(request, "a cancellation cannot be withdrawn")
            await self._require_rights_of(request, new)

    async def _require_rights_of(self, request: AdmissionRequest, stored: Object) -> None:
        operation = operation_of({**stored, "metadata": {"uid": "", "name": "", "namespace": request.namespace}})
        if operation.spec.type == Type.UNDELETE:
            if request.namespace != SYSTEM_NAMESPACE:
                raise refuse(request, f"an Undelete must be in the namespace {SYSTEM_NAMESPACE}")
            await self._require(request, SYSTEM_NAMESPACE, _TO_UNDELETE)
            return
        policies = [("patch", PROPAGATION_POLICIES, "")] if operation.spec.type == Type.MOVE else []
        needed = [*TO_REPLACE_DATA, ("patch", SCHEDULES, ""), *policies]
        for namespace in sorted(operation.namespaces):
            await self._require(request, namespace, needed)

    async def _check_group(self, request: AdmissionRequest) -> None:
        """Let a namespace be added to a group only by a user who may act on the data of all its namespaces."""
        named, before = (set(_group_of(policy)) for policy in (request.obj, request.old))
        if named and not request.namespace:
            raise refuse(
                request, "only a PropagationPolicy can have failover.data.group, because each namespace has to agree"
            )
        if named and request.namespace not in named:
            raise refuse(request, f"failover.data.group must include the policy's own namespace, {request.namespace}")
        for namespace in sorted(named) if named - before else ():
            await self._require(request, namespace, [*TO_REPLACE_DATA, ("patch", PROPAGATION_POLICIES, "")])

    async def _require(self, request: AdmissionRequest, namespace: str, needed: Iterable[Permission]) -> None:
        if missing := await missing_permission(self.plugin_context.authorizer, request.user, namespace, needed):
            scope = f'the namespace "{namespace}"' if namespace else "all namespaces"
            why = f'user "{request.user.name}" cannot {missing} in {scope}'
            raise refuse(request, f"the federation acts on the data for the author, and {why}")


def _turn_labels(operation: Object | None) -> list[str | None]:
    labels = ((operation or {}).get("metadata") or {}).get("labels") or {}
    return [labels.get(key) for key in (MEMBER, TURN)]


def _fixed(operation: Object) -> Object:
    return {name: value for name, value in spec_of(operation).items() if name not in _CHANGEABLE}


def _group_of(policy: Object | None) -> list[str]:
    data = (spec_of(policy).get("failover") or {}).get("data") if policy else None
    return list((data or {}).get("group") or ())
