"""
Discovers the federation's CA by its pinned hash before the agent has credentials, like kubeadm token discovery.

The first connection is unverified and sends no secrets. Its response is trusted only if it matches the pin.
"""

import os
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

import orjson

from cluster.client.kubeconfig import ClientConfig, KubeconfigError, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.pki.authority import PkiError
from cluster.pki.pinning import SIGNER, pinned
from federation.membership.invite import INFO_PATH


class DiscoveryError(Exception):
    """The federation's identity cannot be verified. The message gives the reason and the next step."""


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """The public information in the federation's cluster-info ConfigMap."""

    authority: bytes
    """The CA certificates in PEM format."""
    servers: tuple[str, ...]
    """URLs of the API servers. The list is unauthenticated, so each server must present a certificate from the CA."""
    private_servers: tuple[tuple[str, str], ...] = ()
    """As in ClientConfig."""
    signer: str = ""
    """The pin of the CA that issues certificates. Empty if no rotation has published it."""


async def discover(server: str, pins: Collection[str], user_agent: str) -> ClusterInfo:
    """Fetch cluster-info and keep only the pinned CAs. Raises DiscoveryError, or ApiError if the request fails."""
    config = ClientConfig(servers=(server,), insecure=True).behind_proxy(os.environ)
    async with ApiClient(config, user_agent=user_agent) as client:
        cluster_info = parse_cluster_info(await client.request("GET", INFO_PATH))
    return ClusterInfo(pinned_authority_of(cluster_info.authority, pins), cluster_info.servers)


async def fetch_cluster_info(client: ApiClient) -> ClusterInfo:
    """Fetch cluster-info over a trusted connection, which is how a new CA is learned. Raises like `discover`."""
    return parse_cluster_info(await client.request("GET", INFO_PATH))


def pinned_authority_of(bundle: bytes, pins: Collection[str]) -> bytes:
    try:
        return pinned(bundle, pins)
    except PkiError as error:
        raise DiscoveryError(
            f"{error}. Check --federation-server, and take the pin from a new `federate join … --pull`."
        ) from error


def parse_cluster_info(info: bytes) -> ClusterInfo:
    """Parse the cluster-info ConfigMap. Raises DiscoveryError."""
    try:
        data = orjson.loads(info)["data"]
        text = data["kubeconfig"].encode()
        # The kubeconfig has no users or contexts, so add a context to read its only cluster.
        config = {**orjson.loads(text), "current-context": "", "contexts": [{"name": "-", "context": {"cluster": ""}}]}
        parsed = parse_kubeconfig(orjson.dumps(config), source=INFO_PATH, base=Path("/nonexistent"), context="-")
    except (orjson.JSONDecodeError, KeyError, TypeError, AttributeError, KubeconfigError) as error:
        raise DiscoveryError(f"cannot parse {INFO_PATH}: {error!r}. Run `federate join --pull` again.") from error
    return ClusterInfo(parsed.ca_data, parsed.servers, parsed.private_servers, data.get(SIGNER, ""))
