"""
Admission policies that do the work of the plugin BackupAuthors in a member that lacks it. Pure.

The backup controller acts with the federation's credentials, so its users must have the permissions too.
"""

from collections.abc import Iterable, Sequence

from cluster.api.resources import LEASES, Resource, named
from cluster.data import kinds
from cluster.data.backups.permissions import TO_DO_ANYTHING, TO_END_ANY_SESSION, Permission, describe
from cluster.machinery.objects import Object

POLICIES = named("validatingadmissionpolicies.admissionregistration.k8s.io")
BINDINGS = named("validatingadmissionpolicybindings.admissionregistration.k8s.io")


def policy_objects() -> list[tuple[Resource, Object]]:
    undo = f"metadata.?annotations[?'{kinds.UNDO}']"
    was_session = f"oldObject != null && oldObject.metadata.?labels[?'{kinds.SESSION}'].hasValue()"
    sessions = {"objectSelector": {"matchExpressions": [{"key": kinds.SESSION, "operator": "Exists"}]}}
    return [
        *_policy(
            "authors",
            _writes(kinds.SCHEDULES, kinds.RESTORES, kinds.DRILLS),
            "oldObject == null || object.spec != oldObject.spec",
            TO_DO_ANYTHING,
        ),
        *_policy(
            "sessions",
            _writes(LEASES) | sessions,
            f"!({was_session}) || object.{undo} != oldObject.{undo}",
            TO_END_ANY_SESSION,
        ),
    ]


def _writes(*resources: Resource) -> Object:
    rule = {"apiGroups": [resources[0].group], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"]}
    return {"resourceRules": [rule | {"resources": [resource.plural for resource in resources]}]}


def _policy(name: str, match: Object, when: str, needed: Iterable[Permission]) -> Sequence[tuple[Resource, Object]]:
    name = f"{name}.{kinds.GROUP}"
    policy = {
        "failurePolicy": "Fail",
        "matchConstraints": match,
        "matchConditions": [{"name": "changed", "expression": when}],
        "validations": list(map(_validation, dict.fromkeys(needed))),
    }
    specs: dict[Resource, Object] = {POLICIES: policy, BINDINGS: {"policyName": name, "validationActions": ["Deny"]}}
    return [
        (kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name}, "spec": spec})
        for kind, spec in specs.items()
    ]


def _validation(permission: Permission) -> Object:
    """The cost limit of an expression allows only two checks, and that of a policy 28."""
    verb, resource, subresource = permission
    target = f"group('{resource.group}').resource('{resource.plural}').subresource('{subresource}')"
    return {
        "expression": f"authorizer.{target}.namespace(request.namespace).check('{verb}').allowed()",
        "message": f"the backup controller acts for its author, who cannot {describe(permission)} in this namespace",
        "reason": "Forbidden",
    }
