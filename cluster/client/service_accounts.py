"""Build a ServiceAccount with its role and its binding, and request tokens for it."""

from collections.abc import Mapping, Sequence
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object

_RBAC = "rbac.authorization.k8s.io"
ALL_RIGHTS: list[Object] = [
    {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]},
    {"nonResourceURLs": ["*"], "verbs": ["*"]},
]

Entry = tuple[Resource, Object]


def entry(resource: Resource, metadata: Object, **fields: Any) -> Entry:
    """Return the resource, and an object of its kind."""
    return resource, {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def role(metadata: Object, rules: Sequence[Object]) -> Entry:
    """Return a Role, or without a namespace a ClusterRole."""
    plural = "roles" if "namespace" in metadata else "clusterroles"
    return entry(resources.named(f"{plural}.{_RBAC}"), metadata, rules=list(rules))


def binding(metadata: Object, role_kind: str, role_name: str, subject: Object) -> Entry:
    """Return a RoleBinding, or without a namespace a ClusterRoleBinding."""
    plural = "rolebindings" if "namespace" in metadata else "clusterrolebindings"
    reference = {"apiGroup": _RBAC, "kind": role_kind, "name": role_name}
    return entry(resources.named(f"{plural}.{_RBAC}"), metadata, roleRef=reference, subjects=[subject])


def bound_role(metadata: Object, rules: Sequence[Object], subject: Object) -> list[Entry]:
    """Return a role, and a binding of the same name that gives it to the subject."""
    own = role(metadata, rules)
    return [own, binding(dict(metadata), own[0].kind, metadata["name"], subject)]


def account_with_role(
    namespace: str, name: str, role_name: str, rules: Sequence[Object], labels: Mapping[str, str]
) -> list[Entry]:
    """Return a ServiceAccount, its ClusterRole and their binding, in the order of their creation."""
    account = {"name": name, "namespace": namespace}
    return [
        entry(resources.SERVICE_ACCOUNTS, {**account, "labels": dict(labels)}),
        *bound_role({"name": role_name, "labels": dict(labels)}, rules, {"kind": "ServiceAccount", **account}),
    ]


async def issue_token(client: ApiClient, namespace: str, name: str, seconds: int) -> Object:
    """Return the `token` of a ServiceAccount, and its `expirationTimestamp`. Raises ApiError."""
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": seconds}}
    response = await client.create(
        resources.SERVICE_ACCOUNTS, request, namespace=namespace, name=name, subresource="token"
    )
    return response.get("status") or {}
