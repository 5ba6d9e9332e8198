"""
Builds the CEL variable `request`, which has the fields of an AdmissionRequest except the objects.

Source: k8s.io/apiserver, pkg/admission/plugin/cel/condition.go (CreateAdmissionRequest).
"""

from cluster.api.resources import Resource
from cluster.apiserver.matching.rules import namespace_of
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.machinery.objects import Object


def request_value(request: AdmissionRequest, matched_as: Resource | None = None) -> Object:
    """Build `request`. `matched_as` is the resource that matched a rule, if that is not the requested version."""
    resource = matched_as or request.resource
    request_kind = _request_kind(request)
    value: Object = {
        "kind": request_kind if request_kind != _kind(request.resource) else _kind(resource),
        "resource": _resource(resource),
        "subResource": request.subresource,
        "requestKind": request_kind,
        "requestResource": _resource(request.resource),
        "requestSubResource": request.subresource,
        "name": request.name,
        "namespace": namespace_of(request),
        "operation": request.operation,
        "userInfo": user_value(request.user),
        "dryRun": request.dry_run,
        "options": _options(request),
    }
    return {key: field_value for key, field_value in value.items() if field_value not in ("", {})}


def user_value(user: UserInfo) -> Object:
    """Return an authentication.k8s.io UserInfo without its empty fields, as in JSON."""
    value: Object = {
        "username": user.name,
        "uid": user.uid,
        "groups": list(user.groups),
        "extra": {key: list(values) for key, values in user.extra.items()},
    }
    return {key: field_value for key, field_value in value.items() if field_value}


def _request_kind(request: AdmissionRequest) -> Object:
    """Return the resource's kind, or the subresource's if it has its own (Scale, Binding)."""
    obj = (request.obj or request.old) if request.subresource else None
    if not obj or "kind" not in obj or "apiVersion" not in obj:
        return _kind(request.resource)
    group, _, version = str(obj["apiVersion"]).rpartition("/")
    return {"group": group, "version": version, "kind": obj["kind"]}


def _options(request: AdmissionRequest) -> Object:
    """Return the options of the effective operation. A patch is an update, or a create if apply creates the object."""
    kind = {"CREATE": "CreateOptions", "UPDATE": "UpdateOptions", "DELETE": "DeleteOptions"}.get(request.operation)
    if kind is None:
        return {}
    kept = {key: value for key, value in request.options.items() if key != "force"}
    return {**kept, "kind": kind, "apiVersion": "meta.k8s.io/v1"}


def _kind(resource: Resource) -> Object:
    return {"group": resource.group, "version": resource.version, "kind": resource.kind}


def _resource(resource: Resource) -> Object:
    return {"group": resource.group, "version": resource.version, "resource": resource.plural}
