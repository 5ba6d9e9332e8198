"""
Registers a pull-mode member: creates its Cluster and a bootstrap token, and publishes the federation's CA for anonymous
discovery.

Rolls back on failure and is safe to repeat.
"""

import base64
import datetime as dt
import json
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.client.service_accounts import bound_role
from cluster.clock import utc_now
from cluster.machinery.kubeconfig.client_config import servers_extension
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError
from cluster.pki.authority import PkiError
from cluster.pki.pinning import pins_of
from federation.api.kinds import CLUSTER_VERSION
from federation.api.resources import CLUSTERS
from federation.membership.agents import is_pull
from federation.membership.bootstrap_tokens import LIFETIME, BootstrapToken, make_token, token_secret
from federation.membership.join import (
    USER_AGENT,
    JoinError,
    addresses_of,
    claimed_marks,
    member_identity,
    name_taken,
    reject_duplicate,
)
from federation.membership.ownership.claim import NO_CLAIM, Claim
from federation.membership.ownership.mark import Mark, federation_id
from federation.membership.tokens import authority_data

PUBLIC, INFO = "kube-public", "cluster-info"
"""The namespace and ConfigMap that kubeadm uses, so that existing tools can find it."""
INFO_PATH = f"/api/v1/namespaces/{PUBLIC}/configmaps/{INFO}"
_READERS = "kubeadm:bootstrap-signer-clusterinfo"
_RBAC = "rbac.authorization.k8s.io"


@dataclass(frozen=True, slots=True)
class Invitation:
    """The data that an agent needs to bootstrap. Its repr contains no secret."""

    cluster: str
    server: str
    """URL of the federation API server."""
    pins: tuple[str, ...]
    token: BootstrapToken
    mark: Mark | None = None
    """The mark that the manifest sets. Without one, the agent marks the cluster unless another federation has."""


async def invite(
    federation: ApiClient,
    name: str,
    *,
    member: ClientConfig | None = None,
    labels: dict[str, str] | None = None,
    lifetime: dt.timedelta = LIFETIME,
    claim: Claim = NO_CLAIM,
) -> Invitation:
    """
    Register the cluster and create a bootstrap token, valid for a day by default.

    Args:
        federation: A client that may write Clusters, Secrets and roles.
        name: The member's name.
        member: Credentials for the member. If given, its identity is recorded now instead of by its agent.

    Raises JoinError.
    """
    if errors := dns_subdomain(name):
        raise JoinError(f"{name!r} is not a valid cluster name: {errors[0]}")
    spec: Object = {"syncMode": "Pull", "serverAddressByClientCIDRs": []}
    mark = None
    if member is not None:
        identity = await member_identity(name, member)
        is_member = await reject_duplicate(federation, name, identity)
        async with ApiClient(member, user_agent=USER_AGENT) as user:
            _, mark = await claimed_marks(federation, user, claim, is_member=is_member)
        spec |= {"uid": identity, "serverAddressByClientCIDRs": addresses_of(member.servers)}
    try:
        if member is not None and (authority := authority_data(member)):
            spec["caBundle"] = base64.b64encode(authority).decode()
        if mark is not None or claim.take_over:
            mark = Mark(await federation_id(federation), claim.name)
        pins = pins_of(authority_of(federation.config))
        await publish_servers(federation, federation.config)
        cluster, is_new = await _cluster(federation, name, spec, labels or {})
    except (ApiError, OSError, PkiError) as error:
        raise JoinError(f"cannot register cluster {name}: {error}") from error
    token = make_token()
    secret = token_secret(token, name, cluster["metadata"]["uid"], utc_now(), lifetime)
    try:
        await federation.create(resources.SECRETS, secret)
    except ApiError as error:
        if is_new:
            await federation.delete(CLUSTERS, name)
        raise JoinError(f"cannot register cluster {name}: {error}") from error
    return Invitation(name, federation.config.servers[0], pins, token, mark)


def authority_of(config: ClientConfig) -> bytes:
    """Return the server's CAs in PEM format. Raises OSError, or PkiError if the configuration has no CA."""
    authority = authority_data(config)
    if not authority:
        raise PkiError("the federation's kubeconfig names no CA (certificate-authority-data)")
    return authority


async def _cluster(federation: ApiClient, name: str, spec: Object, labels: dict[str, str]) -> tuple[Object, bool]:
    """Create or update the Cluster, and return it with whether it is new. Raises ApiError or JoinError."""
    wanted: Object = {
        "apiVersion": CLUSTER_VERSION,
        "kind": "Cluster",
        "metadata": {"name": name, "labels": labels},
        "spec": spec,
    }
    try:
        return await federation.create(CLUSTERS, wanted), True
    except AlreadyExists:
        present = await federation.get(CLUSTERS, name)
    if not is_pull(present):
        raise JoinError(f"cluster {name} is a push-mode member: unregister it first")
    known = present["spec"].get("uid")
    if known and spec.get("uid", known) != known:
        raise JoinError(name_taken(name))
    change: Object = {"metadata": {"labels": labels}}
    if spec.get("uid"):
        change["spec"] = spec
    return await federation.patch(CLUSTERS, name, change, patch_type="merge"), False


async def publish_servers(federation: ApiClient, config: ClientConfig) -> None:
    """Publish the federation's CA and servers for anonymous clients, which verify the CA by its pin."""
    servers = config.servers
    cluster: Object = {
        "server": servers[0],
        "certificate-authority-data": base64.b64encode(authority_of(config)).decode(),
        "extensions": [servers_extension(servers, config.private_servers)],
    }
    kubeconfig = {"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]}
    metadata: Object = {"name": INFO, "namespace": PUBLIC}
    data = {"kubeconfig": json.dumps(kubeconfig)}
    info = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    await _put(federation, resources.CONFIG_MAPS, info)
    rule = {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [INFO], "verbs": ["get"]}
    anonymous = {"kind": "User", "name": "system:anonymous", "apiGroup": _RBAC}
    for resource, obj in bound_role({"name": _READERS, "namespace": PUBLIC}, [rule], anonymous):
        await _put(federation, resource, obj)


async def _put(federation: ApiClient, resource: resources.Resource, wanted: Object) -> None:
    try:
        await federation.create(resource, wanted)
    except AlreadyExists:
        change = {key: value for key, value in wanted.items() if key in ("data", "rules", "subjects")}
        metadata = wanted["metadata"]
        await federation.patch(resource, metadata["name"], change, namespace=metadata["namespace"], patch_type="merge")
