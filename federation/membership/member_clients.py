"""
API clients for member clusters, built from a Cluster and its Secret and cached until either changes.

The Secret in `federation-system` holds either a `kubeconfig`, or a `token` for the address and CA in the Cluster.
"""

import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from cluster.client.kubeconfig import ClientConfig, KubeconfigError, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.base64_text import from_base64
from cluster.machinery.objects import Object
from cluster.net.cluster_proxy import member_proxy
from cluster.net.dialled import Dial
from federation.api.resources import CLUSTERS
from federation.membership.agents import is_pull

KUBECONFIG, TOKEN, CA = "kubeconfig", "token", "ca.crt"
"""Keys of the Secret."""
MEMBER_USER_HEADER = "Hanse-Member-User"
"""Names the user that an agent impersonates in its member. Impersonate-User would apply to the federation."""


class MemberError(Exception):
    """The member's connection settings are unusable. The message says what is missing and how to fix it."""


@dataclass(frozen=True, slots=True)
class Member:
    """A member cluster with a client."""

    name: str
    config: ClientConfig
    client: ApiClient
    dial: Dial | None = None
    """Opens connections to the member if its configuration has no usable address."""


def secret_name(cluster: Object) -> str:
    """Return the name of the Secret with the member's credentials, or an empty string if there is none."""
    return str((cluster["spec"].get("secretRef") or {}).get("name") or "")


def member_config(cluster: Object, secret: Object | None) -> ClientConfig:
    """
    Return the client configuration for a member. Raises MemberError.

    A kubeconfig that references files is rejected. Otherwise anyone who can write federation Secrets could read files
    on its hosts.
    """
    name, spec = cluster["metadata"]["name"], cluster["spec"]
    if is_pull(cluster):
        raise MemberError(f"cluster {name} is in pull mode and cannot be contacted directly")
    wanted = secret_name(cluster)
    if not wanted:
        raise MemberError(f"cluster {name} has no spec.secretRef: join it again to create credentials")
    if secret is None:
        raise MemberError(f"Secret federation-system/{wanted} of cluster {name} not found: join the cluster again")
    data = secret.get("data") or {}
    if KUBECONFIG in data:
        return _with_hosts_proxy(_from_kubeconfig(name, _decode_secret_value(name, data, KUBECONFIG)))
    if TOKEN not in data:
        raise MemberError(f"Secret federation-system/{wanted} of cluster {name} has neither `kubeconfig` nor `token`")
    authorities = _decode_secret_value(name, data, CA) if CA in data else _decode_secret_value(name, spec, "caBundle")
    token = _decode_secret_value(name, data, TOKEN).decode("ascii", "replace").strip()
    return _with_hosts_proxy(ClientConfig(servers=servers_of(spec), ca_data=authorities, token=token))


def _with_hosts_proxy(config: ClientConfig) -> ClientConfig:
    return config if config.proxy_url else replace(config, proxy_url=member_proxy(config.servers, os.environ))


def _from_kubeconfig(name: str, text: bytes) -> ClientConfig:
    try:
        config = parse_kubeconfig(text, source=f"kubeconfig of cluster {name}", base=Path("/nonexistent"))
    except KubeconfigError as error:
        raise MemberError(str(error)) from error
    if config.ca_file or config.cert_file or config.key_file or config.token_file:
        raise MemberError(
            f"the kubeconfig of cluster {name} references files, which is not allowed: embed their content "
            "(certificate-authority-data, client-certificate-data, client-key-data, token)"
        )
    return config


def servers_of(spec: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the base URLs of a Cluster's API servers."""
    addresses = [str(entry["serverAddress"]) for entry in spec["serverAddressByClientCIDRs"]]
    return tuple(address if "://" in address else f"https://{address}" for address in addresses)


def _decode_secret_value(name: str, data: Mapping[str, Any], key: str) -> bytes:
    try:
        return from_base64(str(data.get(key) or ""))
    except ValueError as error:
        raise MemberError(f"{key} of cluster {name} is not valid base64: {error}") from error


def tunnel_config(cluster: Object, federation: ClientConfig) -> ClientConfig:
    """Return the configuration that reaches a pull-mode member through its tunnel on any federation API server."""
    path = CLUSTERS.path("", cluster["metadata"]["name"], "proxy")
    servers = tuple(server.rstrip("/") + path for server in federation.servers)
    return replace(federation, servers=servers, user_header=MEMBER_USER_HEADER)


class MemberClients:
    """
    Caches one `ApiClient` per member. Not thread-safe.

    `federation` holds credentials that may use `clusters/proxy`. Without it, pull-mode members are unreachable.
    """

    def __init__(
        self, user_agent: str, federation: ClientConfig | None = None, create: Callable[..., ApiClient] = ApiClient
    ) -> None:
        self._user_agent, self._create = user_agent, create
        self._federation = federation
        self._known: dict[str, Member] = {}
        self._seen: dict[str, tuple[str, ...]] = {}
        """The Cluster UID and generation and the Secret version that each client was built from."""
        self._retired: list[Member] = []

    def member(self, cluster: Object, secret: Object | None) -> Member:
        """Return the member's client, rebuilding it if its inputs changed. Raises MemberError."""
        metadata = cluster["metadata"]
        name = metadata["name"]
        version = secret["metadata"].get("resourceVersion", "") if secret is not None else ""
        seen = (metadata.get("uid", ""), str(metadata.get("generation", "")), version)
        known = self._known.get(name)
        if known is not None and self._seen.get(name) == seen:
            return known
        try:
            if self._federation is not None and is_pull(cluster):
                config = tunnel_config(cluster, self._federation)
            else:
                config = member_config(cluster, secret)
        except MemberError:
            # Watches keep the client until it has a successor. If it were closed, they would reopen it unnoticed.
            self._seen.pop(name, None)
            raise
        if known is None or known.config != config:
            self._retire(name)
            client = self._create(config, user_agent=self._user_agent, compression=True)
            known = self._known[name] = Member(name, config, client)
        self._seen[name] = seen
        return known

    def _retire(self, name: str) -> None:
        self._seen.pop(name, None)
        known = self._known.pop(name, None)
        if known is not None:
            self._retired.append(known)

    def in_use(self, names: Collection[str]) -> list[ApiClient]:
        """Return the current clients of these members."""
        return [member.client for name, member in self._known.items() if name in names and name in self._seen]

    async def close_unused(self, names: Collection[str]) -> None:
        """
        Close the clients of members not in `names`, and the replaced ones that are idle.

        A new token or CA must not interrupt a user's watch or a standby's copy.
        """
        for name in [known_name for known_name in self._known if known_name not in names]:
            self._retire(name)
        while unused := [old for old in self._retired if old.name not in names or not old.client.is_in_use]:
            self._retired.remove(unused[0])
            await unused[0].client.close()

    async def close(self) -> None:
        await self.close_unused(())
