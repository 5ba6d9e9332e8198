"""Keeps the federation's access to a push-mode member current: its API servers, its CAs and the token."""

import base64
import logging
from dataclasses import replace

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership.api_endpoints import all_servers
from federation.membership.join import addresses_of
from federation.membership.tokens import Token, kubeconfig_with, renewal_time, request_token, secret_of
from federation.membership.trust import (
    Signer,
    bundle_in,
    is_new_bundle,
    new_client,
    pins_in,
    published_bundle,
    record_trust,
    responds,
    signer_of,
    with_bundle,
)

log = logging.getLogger(__name__)

USER_AGENT = "hanse-federation-controller-manager"


async def keep_access(federation: ApiClient, cluster: Object, secret: Object, member: ApiClient) -> None:
    """
    Update the Secret that joining created and the Cluster, and then tell the member what they have.

    Any other Secret is left as it is. Raises ApiError, such as Conflict if the Secret has changed since it was read.
    """
    config, published = member.config, b""
    try:
        published = await published_bundle(member)
    except ApiError as error:  # the token must be renewed anyway
        log.warning("cannot read the CAs of cluster %s: %s", name_of(cluster), error)
    if (due := renewal_time(secret)) is not None:
        servers = await all_servers(member)
        if not set(servers) <= set(config.servers):
            config = replace(config, servers=servers)
        if await is_new_bundle(member, published):
            config = replace(config, ca_data=published)
        token = await _new_token(member, is_due=due <= utc_now())
        config = replace(config, token=token.text) if token else config
        if config != member.config:
            await _store(federation, secret, config, token)
            log.info("updated the access to cluster %s: %s", name_of(cluster), _changes(member.config, config))
        await _describe(federation, cluster, config, has_new_servers=config.servers != member.config.servers)
    if not published and (config.insecure or not member.server.startswith("https")):
        return
    async with new_client(config, member.server) as client:
        if await responds(client):
            pins = None if config.insecure else pins_in(config.ca_data)
            await record_trust(federation, client, pins, config.token)
        elif client.certificate_error:
            await member.close()  # its open connections would hide the error from the probes


async def _new_token(member: ApiClient, *, is_due: bool) -> Token | None:
    """
    Return a token if the present one is due, or if the member now signs with another key or as another issuer.

    Only a new token shows that, and the member will soon reject the present one. Raises ApiError.
    """
    present = signer_of(member.config.token)
    if not is_due and present == Signer():
        return None
    token = await request_token(member)
    return token if is_due or signer_of(token.text) != present else None


async def _store(federation: ApiClient, secret: Object, config: ClientConfig, token: Token | None) -> None:
    """Write conditionally, because a join or a new leader may have stored newer credentials."""
    name, kubeconfig = name_of(secret), kubeconfig_with(config, config.token)
    metadata = {"resourceVersion": secret["metadata"]["resourceVersion"]}
    if token is not None:
        metadata["annotations"] = secret_of(name, kubeconfig, token)["metadata"]["annotations"]
    change = {"metadata": metadata, "data": {"kubeconfig": base64.b64encode(kubeconfig).decode()}}
    await federation.patch(resources.SECRETS, name, change, namespace=SYSTEM_NAMESPACE)


async def _describe(federation: ApiClient, cluster: Object, config: ClientConfig, *, has_new_servers: bool) -> None:
    """Update the Cluster's spec, which the agents' probes and the ClusterProfile use."""
    spec: Object = {"serverAddressByClientCIDRs": addresses_of(config.servers)} if has_new_servers else {}
    if config.ca_data and config.ca_data != bundle_in(cluster["spec"]):
        spec |= with_bundle(config.ca_data)
    if spec:
        await federation.patch(CLUSTERS, name_of(cluster), {"spec": spec})


def _changes(old: ClientConfig, new: ClientConfig) -> str:
    changes = (
        old.servers != new.servers and f"its servers are {', '.join(new.servers)}",
        old.ca_data != new.ca_data and f"its CAs are {', '.join(sorted(pins_in(new.ca_data)))}",
        old.token != new.token and "the token is new",
    )
    return "; ".join(change for change in changes if change)
