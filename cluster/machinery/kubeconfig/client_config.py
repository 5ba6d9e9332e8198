"""
Read a kubeconfig: servers, CA and credentials.

Files that a kubeconfig references are not read here. The client rereads them periodically, because certificates are
renewed in place. Exec plugins are run by exec_credentials.py. Source: k8s.io/client-go, tools/clientcmd.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

from cluster.machinery.base64_text import from_base64
from cluster.machinery.kubeconfig.documents import (
    Document,
    KubeconfigError,
    current_context,
    extension,
    named,
    read_document,
)
from cluster.machinery.kubeconfig.exec_config import ExecConfig, read_exec
from cluster.net.proxy_environment import proxy_for
from cluster.net.urls import url_host, without_credentials
from cluster.settings import SERVERS_EXTENSION

PROXY_SCHEMES = ("http", "https", "socks5")
SERVICE_ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")


@dataclass(frozen=True, kw_only=True, slots=True, repr=False)
class ClientConfig:
    """Connection settings and credentials for an API server. Never print this: it may contain a token or a key."""

    servers: tuple[str, ...]
    """Base URLs, e.g. https://10.0.0.1:6443, in order of preference. At least one."""
    private_servers: tuple[tuple[str, str], ...] = ()
    """The URL of each server behind NAT, and its URL in its own network."""
    ca_file: Path | None = None
    ca_data: bytes = b""
    """PEM; takes precedence over `ca_file`. If neither is set, the system CAs are used."""
    insecure: bool = False
    tls_server_name: str = ""
    proxy_url: str = ""
    """The proxy for all connections."""
    cert_file: Path | None = None
    key_file: Path | None = None
    cert_data: bytes = b""
    key_data: bytes = b""
    token: str = ""
    token_file: Path | None = None
    """Takes precedence over `token` as long as the file is readable."""
    username: str = ""
    password: str = ""
    exec: ExecConfig | None = None
    """The exec credential plugin, used if no other credentials are set."""
    impersonate: tuple[tuple[str, str], ...] = ()
    """The impersonation headers."""
    user_header: str = "Impersonate-User"
    """The header with which a single request names the user to impersonate."""
    namespace: str = "default"
    provisioned: bool = False
    """Whether Hanse generated the kubeconfig, in which case proxy environment variables are ignored."""

    def behind_proxy(self, environment: Mapping[str, str]) -> "ClientConfig":
        """Return the config with the proxy from the environment, as kubectl does, unless `proxy_url` is set."""
        if self.proxy_url or self.provisioned:
            return self
        proxy = proxy_for(self.servers[0], environment)
        if proxy and not url_host(proxy):
            raise KubeconfigError(f"the environment's proxy {without_credentials(proxy)} has an invalid host or port.")
        return replace(self, proxy_url=proxy)


def parse_kubeconfig(text: bytes, *, source: str, base: Path, context: str = "") -> ClientConfig:
    """
    Parse an untrusted kubeconfig and select a context. A user with an exec plugin is rejected.

    Args:
        source: The file's name in error messages.
        base: The directory that relative paths are resolved against.
        context: The context name; empty selects current-context.

    Raises KubeconfigError.
    """
    config = choose([read_document(text, source, base)], context)
    if config.exec is not None:
        raise KubeconfigError(
            f"{source}: exec plugins are not allowed in this kubeconfig. Use a client certificate or a token."
        )
    return config


def choose(documents: Sequence[Document], context: str = "") -> ClientConfig:
    """Select a context from merged kubeconfig files. Raises KubeconfigError."""
    source = ", ".join(document.source for document in documents)
    context = context or current_context(documents)
    if not context:
        raise KubeconfigError(f"{source}: no current-context is set. Set it, or name a context.")
    chosen, _ = named(documents, "contexts", context, "context")
    cluster, of_cluster = named(documents, "clusters", str(chosen.get("cluster") or ""), "cluster")
    user_name = str(chosen.get("user") or "")
    user, of_user = named(documents, "users", user_name, "user") if user_name else ({}, of_cluster)
    return read_config(
        cluster, of_cluster, user, of_user, user_name, namespace=str(chosen.get("namespace") or "default")
    )


def read_config(
    cluster: Mapping[str, Any],
    of_cluster: Document,
    user: Mapping[str, Any],
    of_user: Document,
    user_name: str,
    *,
    namespace: str = "default",
) -> ClientConfig:
    """Build a ClientConfig from a cluster entry and a user entry. Raises KubeconfigError."""
    if user.get("auth-provider"):
        provider = user["auth-provider"]
        provider_name = provider.get("name") if isinstance(provider, dict) else provider
        raise KubeconfigError(
            f"{of_user.source}: user {user_name!r} uses the auth-provider {provider_name}, which is not supported; "
            "kubectl replaced auth providers with exec plugins. Regenerate the kubeconfig with your cloud's CLI, or "
            "use a client certificate, a token or a tokenFile."
        )
    config = ClientConfig(
        servers=(),
        ca_file=of_cluster.path(cluster, "certificate-authority"),
        ca_data=_data(cluster, "certificate-authority-data", of_cluster.source),
        insecure=bool(cluster.get("insecure-skip-tls-verify")),
        tls_server_name=str(cluster.get("tls-server-name") or ""),
        proxy_url=_proxy_url(cluster, of_cluster.source),
        cert_file=of_user.path(user, "client-certificate"),
        key_file=of_user.path(user, "client-key"),
        cert_data=_data(user, "client-certificate-data", of_user.source),
        key_data=_data(user, "client-key-data", of_user.source),
        token=str(user.get("token") or ""),
        token_file=of_user.path(user, "tokenFile"),
        username=str(user.get("username") or ""),
        password=str(user.get("password") or ""),
        impersonate=_impersonation(user),
        namespace=namespace,
    )
    has_credentials = config.token or config.token_file or config.username or config.cert_data or config.cert_file
    return replace(
        config,
        servers=_servers(cluster, of_cluster.source, secure=bool(config.ca_file or config.ca_data or config.insecure)),
        private_servers=_private_servers(cluster, of_cluster.source),
        exec=None if has_credentials else read_exec(user, user_name, cluster, of_user),
        provisioned=extension(cluster, SERVERS_EXTENSION) is not None,
    )


def _data(section: Mapping[str, Any], key: str, source: str) -> bytes:
    try:
        return from_base64(str(section.get(key) or ""))
    except ValueError as error:
        raise KubeconfigError(f"{source}: {key} is not base64: {error}. Encode the PEM file as base64.") from error


def _servers(cluster: Mapping[str, Any], source: str, *, secure: bool) -> tuple[str, ...]:
    first = str(cluster.get("server") or "")
    if first and "://" not in first:
        first = f"{'https' if secure else 'http'}://{first}"
    more = (extension(cluster, SERVERS_EXTENSION) or {}).get("servers") or []
    servers = tuple(dict.fromkeys(str(server).rstrip("/") for server in (first, *more) if server))
    if not servers:
        raise KubeconfigError(f"{source}: the cluster has no server. Set clusters[].cluster.server.")
    if not all(map(url_host, servers)):
        raise KubeconfigError(f"{source}: the cluster's server has an invalid host or port.")
    return servers


def _private_servers(cluster: Mapping[str, Any], source: str) -> tuple[tuple[str, str], ...]:
    private = (extension(cluster, SERVERS_EXTENSION) or {}).get("private") or {}
    if not isinstance(private, dict):
        raise KubeconfigError(f"{source}: `private` in the extension {SERVERS_EXTENSION} must be a mapping of URLs.")
    return tuple((str(public), str(url)) for public, url in private.items())


def servers_extension(servers: Sequence[str], private: Sequence[tuple[str, str]] = ()) -> dict[str, Any]:
    """Return the extension of a cluster's entry that lists all its servers."""
    listed = {"servers": list(servers), **({"private": dict(private)} if private else {})}
    return {"name": SERVERS_EXTENSION, "extension": listed}


def _proxy_url(cluster: Mapping[str, Any], source: str) -> str:
    url = str(cluster.get("proxy-url") or "")
    if url and (url.partition("://")[0] not in PROXY_SCHEMES or not url_host(url)):
        raise KubeconfigError(f"{source}: invalid proxy-url; supported schemes: {', '.join(PROXY_SCHEMES)}.")
    return url


def _impersonation(user: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Source: k8s.io/client-go, transport/round_trippers.go."""
    headers = [("Impersonate-User", user.get("as")), ("Impersonate-Uid", user.get("as-uid"))]
    headers += [("Impersonate-Group", group) for group in user.get("as-groups") or ()]
    for key, values in (user.get("as-user-extra") or {}).items():
        headers += [(f"Impersonate-Extra-{quote(str(key), safe='')}", value) for value in values or ()]
    return tuple((name, str(value)) for name, value in headers if value)


def load_kubeconfig(path: str | os.PathLike[str], context: str = "") -> ClientConfig:
    """Read a local kubeconfig file. Raises KubeconfigError, also if the file cannot be read."""
    return choose([_read_file(Path(path))], context)


def load_default_kubeconfig(environment: Mapping[str, str], context: str = "") -> ClientConfig:
    """
    Load kubectl's default configuration: the merged files in $KUBECONFIG, or else ~/.kube/config.

    Missing files are skipped. Raises KubeconfigError.
    """
    listed = [Path(entry) for entry in dict.fromkeys(environment.get("KUBECONFIG", "").split(os.pathsep)) if entry]
    paths = listed or [Path(environment.get("HOME") or "~").expanduser() / ".kube" / "config"]
    documents = [_read_file(path) for path in paths if path.exists()]
    if not documents:
        raise KubeconfigError(f"{', '.join(map(str, paths))}: no such file. Check KUBECONFIG.")
    return choose(documents, context)


def _read_file(file: Path) -> Document:
    try:
        text = file.read_bytes()
    except OSError as error:
        raise KubeconfigError(f"{file}: {error.strerror}. Check --kubeconfig and the file's mode.") from error
    return read_document(text, str(file), Path(os.path.abspath(file)).parent)


def in_cluster_config(environment: Mapping[str, str], directory: Path = SERVICE_ACCOUNT_DIR) -> ClientConfig:
    """Return the in-cluster configuration, from the Service environment variables and the mounted ServiceAccount."""
    host, port = environment.get("KUBERNETES_SERVICE_HOST"), environment.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        raise KubeconfigError("KUBERNETES_SERVICE_HOST is not set: not running in a Pod. Pass --kubeconfig.")
    namespace = directory / "namespace"
    return ClientConfig(
        servers=(f"https://{f'[{host}]' if ':' in host else host}:{port}",),
        ca_file=directory / "ca.crt",
        token_file=directory / "token",
        namespace=namespace.read_text().strip() if namespace.exists() else "default",
    )
