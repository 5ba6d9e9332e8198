"""
Removes the federation's roles, bindings and ServiceAccount from a member, using those same credentials.

Each object is deleted by name rather than left to the member's controllers, which may be stuck: one dead APIService
blocks every Namespace deletion. Deleting a grant requires a grant, so the last steps use two that end by themselves: a
binding that may delete itself, and one that is useless without its ServiceAccount.
"""

import asyncio

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Forbidden, NotFound, Unauthorized
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.retention.claims import CLAIMS
from federation.membership.tokens import MEMBER_LABEL, is_created_by_join

RBAC = "rbac.authorization.k8s.io"
ROLES, ROLE_BINDINGS = resources.named(f"clusterroles.{RBAC}"), resources.named(f"clusterrolebindings.{RBAC}")
NAMESPACED_BINDINGS = resources.named(f"rolebindings.{RBAC}")
ADMIN = "cluster-admin"
"""A ClusterRole that exists in every cluster."""
TIMEOUT = 10.0
"""Timeout for a permission to take effect, and for an object to be deleted."""
POLL_SECONDS = 0.1  # seconds between attempts


async def remove_login(member: ApiClient, account: str) -> list[str]:
    """
    Remove the credentials and return messages about anything that remains.

    `account` is the name of the ServiceAccount, its ClusterRole and their binding. Safe to repeat after an
    interruption. Raises ApiError if an object cannot be deleted.
    """
    namespace = await get_or_none(member, resources.NAMESPACES, SYSTEM_NAMESPACE)
    has_data = bool((await member.list(CLAIMS, namespace=SYSTEM_NAMESPACE, limit=1, metadata_only=True)).get("items"))
    leaving = f"{account}-leaving"
    if namespace is not None and not namespace["metadata"].get("deletionTimestamp"):
        await _create(member, NAMESPACED_BINDINGS, _binding("RoleBinding", leaving, account, SYSTEM_NAMESPACE))
    await _create(member, ROLE_BINDINGS, _binding("ClusterRoleBinding", leaving, account))
    await _delete(member, ROLE_BINDINGS, account)
    await _delete(member, ROLES, account)
    await _delete(member, ROLE_BINDINGS, leaving, last=True)
    if namespace is None:
        return []
    managed = is_created_by_join(namespace)
    if managed and not has_data:
        await _delete_namespace(member)
    await _delete(member, resources.SERVICE_ACCOUNTS, account, SYSTEM_NAMESPACE, last=True)
    if managed and not has_data:
        return []
    why = "contains PersistentVolumeClaims" if managed else "was not created by joining"
    return [f"Namespace {SYSTEM_NAMESPACE} {why} and remains, with unused RoleBinding {leaving}"]


def _binding(kind: str, name: str, account: str, namespace: str = "") -> Object:
    metadata = {"name": name, "labels": {MEMBER_LABEL: "federation"}, **({"namespace": namespace} if namespace else {})}
    return {
        "apiVersion": f"{RBAC}/v1",
        "kind": kind,
        "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": ADMIN},
        "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": SYSTEM_NAMESPACE}],
    }


async def _create(member: ApiClient, resource: Resource, wanted: Object) -> None:
    try:
        await member.create(resource, wanted)
    except AlreadyExists:
        return  # left over from an interrupted run


async def _delete_namespace(member: ApiClient) -> None:
    """Request deletion of the Namespace and its content, without waiting for it to finish."""
    async with asyncio.timeout(TIMEOUT):
        while True:
            try:
                await member.delete(resources.NAMESPACES, SYSTEM_NAMESPACE)
            except Forbidden:
                await asyncio.sleep(POLL_SECONDS)
            except NotFound:
                return
            else:
                return


async def _delete(member: ApiClient, resource: Resource, name: str, namespace: str = "", *, last: bool = False) -> None:
    """
    Delete an object and wait until it is gone, retrying while the permission has not taken effect.

    With `last`, the deletion revokes the caller's own access, so a later denial means success.
    """
    requested, error = False, "no response"
    try:
        async with asyncio.timeout(TIMEOUT):
            while True:
                try:
                    await member.delete(resource, name, namespace=namespace)
                    requested = True
                except NotFound:
                    return
                except (Forbidden, Unauthorized) as rejected:
                    if last and (requested or isinstance(rejected, Unauthorized)):
                        return
                    error = str(rejected)
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise ApiError(f"{resource.kind} {name} still exists after {TIMEOUT:g} s: {error}") from None
