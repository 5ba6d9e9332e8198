"""
The federation's credentials in a member: a ServiceAccount, its RBAC, and short-lived tokens in a kubeconfig.

`join.py` creates them, and the controller manager renews the token after two thirds of its lifetime.
"""

import asyncio
import base64
import datetime as dt
import json
import os
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.client.service_accounts import ALL_RIGHTS, account_with_role, entry, issue_token
from cluster.clock import utc_now
from cluster.machinery.kubeconfig.build import kubeconfig_of
from cluster.machinery.kubeconfig.client_config import servers_extension
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.net.cluster_proxy import is_hosts_proxy
from federation.api.kinds import SYSTEM_NAMESPACE

ACCOUNT = "federation-controller"
ROLE = "federation-controller"
LIFETIME = 24 * 3600
"""Requested token lifetime in seconds. A member may grant less."""
RENEW_AT = 2 / 3
ENDING_SECONDS = 60.0
"""Timeout for the deletion of the Namespace from an earlier membership."""
POLL_SECONDS = 0.2  # seconds between checks of that Namespace
EXPIRES = "federation.hanse.io/token-expires"
ISSUED = "federation.hanse.io/token-issued"
"""Secret annotations with RFC 3339 times."""
MEMBER_LABEL = "federation.hanse.io/joined-by"
"""Label on every object that joining creates in a member."""


@dataclass(frozen=True, slots=True, repr=False)
class Token:
    """A ServiceAccount token. Must not be logged."""

    text: str
    issued: dt.datetime
    expires: dt.datetime


def credential_objects() -> list[tuple[resources.Resource, Object]]:
    """Return the objects that make up the credentials, in creation order."""
    labels = {MEMBER_LABEL: "federation"}
    namespace = entry(resources.NAMESPACES, {"name": SYSTEM_NAMESPACE, "labels": labels})
    return [namespace, *account_with_role(SYSTEM_NAMESPACE, ACCOUNT, ROLE, ALL_RIGHTS, labels)]


async def create_credentials(client: ApiClient) -> list[tuple[resources.Resource, Object]]:
    """Create the missing objects and return them for rollback. Raises ApiError after rolling back."""
    created_objects: list[tuple[resources.Resource, Object]] = []
    owner: list[Object] = []
    try:
        for resource, wanted in credential_objects():
            if not resource.namespaced and owner:
                # Leaving deletes the Namespace, and garbage collection removes the rest. The ServiceAccount could not
                # otherwise delete the objects that grant its own access.
                wanted["metadata"]["ownerReferences"] = owner
            if resource == resources.NAMESPACES:
                await wait_for_namespace_deletion(client, wanted["metadata"]["name"])
            try:
                created = await client.create(resource, wanted)
            except AlreadyExists:
                if resource.namespaced or resource == resources.NAMESPACES:
                    created = await client.get(
                        resource, wanted["metadata"]["name"], namespace=wanted["metadata"].get("namespace", "")
                    )
                else:
                    await client.patch(resource, wanted["metadata"]["name"], wanted, patch_type="merge")
                    continue
            else:
                created_objects.append((resource, wanted))
            if resource == resources.NAMESPACES and is_created_by_join(created):
                owner = [{"apiVersion": "v1", "kind": "Namespace", **_identity(created)}]
    except ApiError:
        await remove(client, created_objects)
        raise
    return created_objects


async def wait_for_namespace_deletion(client: ApiClient, name: str) -> None:
    """Wait for a terminating Namespace from an earlier membership to disappear. Raises ApiError."""
    namespace: Object = {}
    try:
        async with asyncio.timeout(ENDING_SECONDS):
            while True:
                namespace = await client.get(resources.NAMESPACES, name)
                if not namespace["metadata"].get("deletionTimestamp"):
                    return
                await asyncio.sleep(POLL_SECONDS)
    except NotFound:
        return
    except TimeoutError:
        since, why = namespace["metadata"]["deletionTimestamp"], _blocking_reasons(namespace)
        raise Conflict(
            f"its Namespace {name} has been terminating since {since}, and nothing can be created in it"
            f"{why}: remove the objects that block it, and join again"
        ) from None


def _blocking_reasons(namespace: Object) -> str:
    conditions = (namespace.get("status") or {}).get("conditions") or ()
    message = [str(condition.get("message") or "") for condition in conditions if condition.get("status") == "True"]
    return f" ({'; '.join(filter(None, message))})" if any(message) else ""


def is_created_by_join(namespace: Object) -> bool:
    """Return whether joining created the member's Namespace, in which case leaving may delete it."""
    return MEMBER_LABEL in (namespace["metadata"].get("labels") or {})


def _identity(obj: Object) -> Object:
    return {"name": obj["metadata"]["name"], "uid": obj["metadata"]["uid"]}


async def remove(client: ApiClient, created: list[tuple[resources.Resource, Object]]) -> None:
    """Delete objects in reverse order. Tries all, then raises the first ApiError other than NotFound."""
    fault: ApiError | None = None
    for resource, wanted in reversed(created):
        metadata = wanted["metadata"]
        try:
            await client.delete(resource, metadata["name"], namespace=metadata.get("namespace", ""))
        except ApiError as error:
            if error.http_code != 404 and fault is None:
                fault = error
    if fault is not None:
        raise fault


async def request_token(client: ApiClient, lifetime: int = LIFETIME) -> Token:
    """Request a new token for the ServiceAccount. Raises ApiError."""
    status = await issue_token(client, SYSTEM_NAMESPACE, ACCOUNT, lifetime)
    try:
        expires = dt.datetime.fromisoformat(status["expirationTimestamp"])
        return Token(str(status["token"]), utc_now(), expires)
    except (KeyError, TypeError, ValueError) as error:
        raise ApiError(f"invalid TokenRequest response: {error!r}") from None


def authority_data(config: ClientConfig) -> bytes:
    """Return the server's CAs in PEM format, or nothing if the system CAs are used. Raises OSError."""
    return config.ca_data or (config.ca_file.read_bytes() if config.ca_file is not None else b"")


def with_token(config: ClientConfig, token: str) -> ClientConfig:
    """Return the same connection settings with this token as the only credential. Raises OSError."""
    return ClientConfig(
        servers=config.servers,
        ca_data=authority_data(config),
        insecure=config.insecure,
        tls_server_name=config.tls_server_name,
        proxy_url=config.proxy_url,
        token=token,
    )


def kubeconfig_with(config: ClientConfig, token: str) -> bytes:
    """Return a self-contained kubeconfig that lists all servers. Raises OSError if the CA file is unreadable."""
    authority = authority_data(config)
    cluster: Object = {
        "server": config.servers[0],
        "extensions": [servers_extension(config.servers)],
    }
    if authority:
        cluster["certificate-authority-data"] = base64.b64encode(authority).decode()
    if config.insecure:
        cluster["insecure-skip-tls-verify"] = True
    if config.tls_server_name:
        cluster["tls-server-name"] = config.tls_server_name
    if config.proxy_url and not is_hosts_proxy(config.proxy_url, os.environ):  # that one follows the inventory
        cluster["proxy-url"] = config.proxy_url
    return json.dumps(kubeconfig_of("member", cluster, {"token": token}, user=ACCOUNT)).encode()


def secret_of(name: str, kubeconfig: bytes, token: Token) -> Object:
    """Build the Secret in federation-system that a Cluster's secretRef references."""
    times = {ISSUED: token.issued.isoformat(timespec="seconds"), EXPIRES: token.expires.isoformat(timespec="seconds")}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "Opaque",
        "metadata": {"name": name, "namespace": SYSTEM_NAMESPACE, "annotations": times},
        "data": {"kubeconfig": base64.b64encode(kubeconfig).decode()},
    }


def renewal_time(secret: Object) -> dt.datetime | None:
    """Return when the token is due for renewal, or None for credentials that the federation did not create."""
    annotations = secret["metadata"].get("annotations") or {}
    try:
        issued, expires = (dt.datetime.fromisoformat(annotations[key]) for key in (ISSUED, EXPIRES))
    except (KeyError, ValueError):
        return None
    return issued + (expires - issued) * RENEW_AT
