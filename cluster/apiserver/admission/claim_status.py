"""
Fine-grained authorization for updates to the status of a ResourceClaim.

Changing the allocation requires `resourceclaims/binding`. Changing a driver's device status requires
`resourceclaims/driver` for that driver's name.

Source: k8s.io/kubernetes, pkg/registry/resource/utils.go.
"""

from cluster.api import resources
from cluster.api.validation.rules import listed, mapping
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.authorization.authorizer import SUPER_GROUP, forbidden_error
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, Attributes, Authorizer, UserInfo
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object

_GROUP = "resource.k8s.io"
_NAMESPACES = resources.named("namespaces")
_ADMIN_LABEL = "resource.kubernetes.io/admin-access"
_NODE_NAME = "authentication.kubernetes.io/node-name"


class ResourceClaimStatus(Plugin):
    name = "ResourceClaimStatus"
    operations = frozenset({UPDATE})
    resources = frozenset({f"resourceclaims.{_GROUP}"})

    async def validate(self, request: AdmissionRequest) -> None:
        authorizer = self.plugin_context.authorizer
        if request.subresource != "status" or authorizer is None or SUPER_GROUP in request.user.groups:
            return
        new, old = ((claim or {}).get("status") or {} for claim in (request.obj, request.old))
        errors = await _check_binding(request, authorizer, new, old)
        if new.get("allocation"):  # without an allocation, the device status is dropped automatically
            errors += await _check_drivers(request, authorizer, new, old)
        if errors:
            raise field_errors.invalid_from(request.resource, request.name, errors)


class DeviceAdminAccess(Plugin):
    """Allows admin access to devices only in namespaces that have the admin-access label."""

    name = "DeviceAdminAccess"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({f"resourceclaims.{_GROUP}", f"resourceclaimtemplates.{_GROUP}"})

    async def validate(self, request: AdmissionRequest) -> None:
        path = _admin_access_path(request)
        if not path:
            return
        namespace = self.reader.get(_NAMESPACES, "", request.namespace)
        if namespace is None:
            namespace = await self.reader.get_current(_NAMESPACES, "", request.namespace)
        if mapping(mapping(namespace or {}, "metadata"), "labels").get(_ADMIN_LABEL) != "true":
            detail = f"admin access to devices requires the `{_ADMIN_LABEL}: true` label on the containing namespace"
            raise field_errors.invalid_from(request.resource, request.name, [field_errors.forbidden(path, detail)])


def _admin_access_path(request: AdmissionRequest) -> str:
    """Return the field path at which admin access is newly requested, or an empty string."""
    if request.subresource == "status":
        new, old = (
            listed(mapping(mapping(mapping(claim or {}, "status"), "allocation"), "devices"), "results")
            for claim in (request.obj, request.old)
        )
        entries = [] if any(result.get("adminAccess") for result in old) else new
        path = "status.allocation.devices.results"
    elif request.operation == CREATE:
        spec = mapping(request.obj or {}, "spec")
        devices = mapping(mapping(spec, "spec") if "spec" in spec else spec, "devices")
        entries, path = (
            [mapping(device_request, "exactly") for device_request in listed(devices, "requests")],
            "spec.devices.requests",
        )
    else:
        return ""
    admin_index = next((index for index, entry in enumerate(entries) if entry.get("adminAccess")), None)
    return "" if admin_index is None else f"{path}[{admin_index}].adminAccess"


def _verb(request: AdmissionRequest) -> str:
    return "patch" if request.options.get("kind") == "PatchOptions" else "update"


async def _check_binding(
    request: AdmissionRequest, authorizer: Authorizer, new: Object, old: Object
) -> list[FieldError]:
    if all((new.get(key) or None) == (old.get(key) or None) for key in ("allocation", "reservedFor")):
        return []
    verb = _verb(request)
    attributes = Attributes(request.user, verb, _GROUP, "v1", "resourceclaims", "binding")
    decision = await authorizer.authorize(attributes)
    if decision.allowed:
        return []
    detail = (
        'changing status.allocation or status.reservedFor requires resource="resourceclaims/binding", '
        f'verb="{verb}" permission: {forbidden_error(attributes, decision.reason)}'
    )
    return [field_errors.forbidden("status.allocation", detail)]


async def _check_drivers(
    request: AdmissionRequest, authorizer: Authorizer, new: Object, old: Object
) -> list[FieldError]:
    verbs = [f"arbitrary-node:{_verb(request)}"]
    if _is_on_node(request.user, _node_of(new["allocation"])):
        verbs.insert(0, f"associated-node:{_verb(request)}")
    errors = []
    for driver in _changed_drivers(new, old):
        attributes = [
            Attributes(request.user, verb, _GROUP, "v1", "resourceclaims", "driver", request.namespace, driver)
            for verb in verbs
        ]
        decisions = [await authorizer.authorize(check) for check in attributes]
        if not any(decision.allowed for decision in decisions):
            detail = (
                f'changing status.devices requires resource="resourceclaims/driver", verb="[{" ".join(verbs)}]" '
                f"permission: {forbidden_error(attributes[0], decisions[0].reason)}"
            )
            errors.append(field_errors.forbidden("status.devices", detail))
    return errors


def _changed_drivers(new: Object, old: Object) -> list[str]:
    """Return the drivers whose device status entries were added, changed or removed."""

    def by_device(status: Object) -> dict[tuple[str, ...], Object]:
        keys = ("driver", "pool", "device", "shareID")
        return {tuple(device.get(key) or "" for key in keys): device for device in status.get("devices") or ()}

    after, before = by_device(new), by_device(old)
    return sorted({key[0] for key in after.keys() | before.keys() if after.get(key) != before.get(key)})


def _node_of(allocation: Object) -> str:
    """Return the node that the claim is allocated on, or an empty string unless there is exactly one."""
    terms = listed(mapping(allocation, "nodeSelector"), "nodeSelectorTerms")
    if len(terms) != 1 or terms[0].get("matchExpressions"):
        return ""
    fields = listed(terms[0], "matchFields")
    if len(fields) != 1 or (fields[0].get("key"), fields[0].get("operator")) != ("metadata.name", "In"):
        return ""
    values = listed(fields[0], "values")
    return str(values[0]) if len(values) == 1 else ""


def _is_on_node(user: UserInfo, node: str) -> bool:
    """Return whether the user is a service account whose token is bound to a Pod on the node."""
    return bool(node) and user.name.startswith("system:serviceaccount:") and user.extra.get(_NODE_NAME) == (node,)
