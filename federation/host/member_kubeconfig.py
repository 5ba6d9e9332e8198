"""Loads and checks the kubeconfig that the user passes to `federate join`, as kubectl does."""

import asyncio
import dataclasses
import ipaddress
import os
import socket
from pathlib import Path
from urllib.parse import urlsplit

from cluster.client.kubeconfig import ClientConfig, KubeconfigError, load_default_kubeconfig, load_kubeconfig
from cluster.machinery.kubeconfig.credentials import Credentials, CredentialsError
from cluster.net.urls import without_credentials
from federation.errors import WrongInputError


async def load_member_config(name: str, kubeconfig: Path | None, context: str | None) -> ClientConfig:
    """
    Load the kubeconfig for the joining cluster `name` and obtain its credentials.

    If `kubeconfig` is None, kubectl's default locations are used. Raises WrongInputError.
    """
    try:
        if kubeconfig is None:
            config = load_default_kubeconfig(os.environ, context or "")
        else:
            config = load_kubeconfig(kubeconfig, context or "")
        config = config.behind_proxy(os.environ)
        await Credentials(config).log_in()  # an interactive credential plugin prompts now, and only once
    except (KubeconfigError, CredentialsError) as error:
        raise WrongInputError(
            f"cluster {name} cannot join", why=str(error), next_step="Specify a kubeconfig that works with kubectl."
        ) from error
    return config


async def reachable_from_hosts(name: str, config: ClientConfig) -> ClientConfig:
    """
    Drop loopback servers, which other hosts cannot use: there, `https://127.0.0.1:6443` is the federation API.

    Raises WrongInputError if no server remains.
    """
    if config.proxy_url and await is_loopback(config.proxy_url):
        raise WrongInputError(
            f"cluster {name} cannot join",
            why=f"it is reached through the proxy {without_credentials(config.proxy_url)}, which is local to "
            "this machine, but the federation runs on other hosts",
            next_step="Set proxy-url in the kubeconfig to a proxy that those hosts can reach, or use --pull so that "
            "the cluster connects to the federation.",
        )
    if config.proxy_url:
        return config  # the proxy resolves the names
    servers = tuple([server for server in config.servers if not await is_loopback(server)])
    if servers:
        return dataclasses.replace(config, servers=servers)
    raise WrongInputError(
        f"cluster {name} cannot join",
        why=f"its kubeconfig uses the loopback server {config.servers[0]}, but the federation runs on other hosts",
        next_step="Set `server` in the kubeconfig to an address that those hosts can reach (if the cluster's "
        "certificate lacks that address, also set `tls-server-name` to a name in it), or use --pull so that "
        "the cluster connects to the federation.",
    )


async def is_loopback(url: str) -> bool:
    """Return whether the URL's host resolves only to the local machine. False if it does not resolve."""
    host = urlsplit(url).hostname or ""
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return False
    addresses = [ipaddress.ip_address(str(info[4][0]).partition("%")[0]) for info in address_infos]
    return all(address.is_loopback or address.is_unspecified for address in addresses)
