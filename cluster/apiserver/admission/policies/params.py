"""
Collects the objects that a binding passes to its policy as `params`.

Source: k8s.io/apiserver, pkg/admission/plugin/policy/generic/policy_dispatcher.go (CollectParams).
"""

from collections.abc import Sequence

from cluster.api.resources import Resource
from cluster.apiserver.admission.policies.kinds import Kinds
from cluster.apiserver.requests import ObjectReader
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object


class ConfigurationError(Exception):
    """A policy or binding is misconfigured. The message is upstream's."""


def resource_of(param_kind: Object, kinds: Kinds) -> Resource:
    """Return the resource of a `paramKind`. Raises ConfigurationError if it is not served."""
    api_version, kind = param_kind.get("apiVersion") or "", param_kind.get("kind") or ""
    resource = kinds.by_kind(api_version, kind)
    if resource is None:
        raise ConfigurationError(f"failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'")
    return resource


async def collect(
    resource: Resource | None, binding: Object, namespace: str, reader: ObjectReader
) -> Sequence[Object | None]:
    """
    Return the params, one per evaluation, or a single None if the policy or binding has no params.

    Args:
        resource: The resource of the policy's paramKind.
        binding: The binding with the `paramRef`.
        namespace: The request's namespace.
        reader: Used to find the objects.

    Raises:
        ConfigurationError: The reference is invalid, or nothing matches and parameterNotFoundAction is Deny.
    """
    reference = binding["spec"].get("paramRef")
    if resource is None or reference is None:
        return [None]
    search_namespace = ""
    param_namespace = reference.get("namespace") or ""
    if resource.namespaced:
        search_namespace = param_namespace or namespace
        if not search_namespace:
            raise ConfigurationError(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
            )
    elif param_namespace:
        raise ConfigurationError("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
    params = await _find(resource, reference, search_namespace, reader)
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise ConfigurationError("no params found for policy binding with `Deny` parameterNotFoundAction")
    return params


async def _find(resource: Resource, reference: Object, namespace: str, reader: ObjectReader) -> Sequence[Object]:
    if name := reference.get("name"):
        param = reader.get(resource, namespace, name)
        if param is None:  # the object may be too new for the cache
            param = await reader.get_current(resource, namespace, name)
        return [] if param is None else [_with_type_meta(param, resource)]
    try:
        selector = selector_of(reference.get("selector"))
    except ValueError as error:
        raise ConfigurationError(str(error)) from None
    listed = reader.list(resource, namespace)
    chosen = [_with_type_meta(obj, resource) for obj in listed if selector.matches(obj["metadata"].get("labels"))]
    return sorted(chosen, key=lambda obj: (obj["metadata"].get("namespace", ""), obj["metadata"]["name"]))


def _with_type_meta(obj: Object, resource: Resource) -> Object:
    return obj if "kind" in obj else {"apiVersion": resource.api_version, "kind": resource.kind, **obj}
