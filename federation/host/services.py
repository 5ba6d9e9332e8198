"""Keys, arguments and start order of a single-host federation with an embedded store. Only `prepare` writes files."""

import base64
import importlib.util
import json
import sys
from pathlib import Path
from urllib.parse import quote

from cluster.machinery.kubeconfig.build import kubeconfig_of
from cluster.process.atomic_file import write_atomically
from cluster.single_process.identity import Identity, ensure_identity
from federation.dns.key_files import read_key_file, write_new_key
from federation.dns.providers.choose import EMBEDDED
from federation.dns.secondaries import Secondary, read_secondary
from federation.host.dns_provider import provider_flags
from federation.host.home import FederationConfig, Home
from federation.host.processes import Processes, Service
from federation.membership.invite import INFO_PATH

ADMIN, CONTROLLER_MANAGER, DNS_SERVER = "admin", "federation-controller-manager", "federation-dns"
USERS = dict.fromkeys((ADMIN, CONTROLLER_MANAGER, DNS_SERVER), "system:masters")
"""The group of each user. The services write objects of any kind, so they need full access."""
APISERVER = "apiserver"
SERVICES = (DNS_SERVICE := "dns-server", "controller-manager", APISERVER)
"""Services in shutdown order."""
_PYTHON = (sys.executable, "-P", "-m")
_SERVICE_ADDRESS = "10.96.0.1"
"""Included in the certificate but unused, because a federation has no Service network."""
AUTHENTICATION = "authentication.json"
_ANONYMOUS_ACCESS = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AuthenticationConfiguration",
    "anonymous": {"enabled": True, "conditions": [{"path": INFO_PATH}]},
}
"""Anonymous clients may read only the federation's CA."""


def context_name(name: str) -> str:
    return f"hanse-federation-{name}"


def url(description: FederationConfig) -> str:
    if description.server:
        return description.server
    address = _reachable(description.bind_address)
    return f"https://{f'[{address}]' if ':' in address else address}:{description.secure_port}"


def _reachable(address: str) -> str:
    return {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(address, address)  # noqa: S104


def processes(home: Home) -> Processes:
    return Processes(home.path / "run")


def prepare(home: Home, description: FederationConfig) -> list[Service]:
    """
    Create the keys and kubeconfigs if necessary, and return the services in start order.

    Raises OSError, PkiError or KeyFileError.
    """
    data = Path(description.data_dir)
    data.mkdir(mode=0o700, parents=True, exist_ok=True)
    identity = ensure_identity(
        home.path, addresses=(_reachable(description.bind_address),), service_address=_SERVICE_ADDRESS, users=USERS
    )
    write_atomically(home.path / AUTHENTICATION, json.dumps(_ANONYMOUS_ACCESS).encode() + b"\n")
    for user, file in _kubeconfigs(home).items():
        write_atomically(file, _kubeconfig(description, identity, user))
    if key := home.transfer_key(description):
        write_new_key(key, f"{description.name}-transfer")
        read_key_file(key)
    return services(home, description, identity)


def _kubeconfigs(home: Home) -> dict[str, Path]:
    parts = {user: home.path / f"{user}.kubeconfig" for user in (CONTROLLER_MANAGER, DNS_SERVER)}
    return {ADMIN: home.kubeconfig, **parts}


def services(home: Home, description: FederationConfig, identity: Identity) -> list[Service]:
    """Return the configured services that are installed."""
    files = _kubeconfigs(home)
    store = quote(str(Path(description.data_dir) / "store.db"))
    name_servers = f"--dns-name-servers={','.join(_name_servers(description))}"
    version = f"--emulated-version={description.kubernetes_version}"
    all_services = [
        Service(APISERVER, (
            *_PYTHON, "federation.apiserver", f"--federation-name={description.name}",
            f"--etcd-servers=embedded://{store}",
            f"--bind-address={description.bind_address}", f"--secure-port={description.secure_port}",
            f"--cert-dir={home.path / 'pki'}", f"--tls-cert-file={identity.certificate}",
            f"--tls-private-key-file={identity.key}", f"--client-ca-file={identity.ca}",
            f"--token-auth-file={identity.token_file}", "--authorization-mode=RBAC",
            f"--service-account-key-file={identity.service_account_public}",
            f"--service-account-signing-key-file={identity.service_account_key}",
            f"--service-account-issuer={url(description)}", "--enable-bootstrap-token-auth=true",
            f"--authentication-config={home.path / AUTHENTICATION}", name_servers, version,
            *([f"--member-response-timeout={timeout}"] if (timeout := description.member_response_timeout) else []),
        )),
        Service("controller-manager", (
            *_PYTHON, "federation.controller_manager", f"--kubeconfig={files[CONTROLLER_MANAGER]}",
            "--leader-elect=false", f"--federation-name={description.name}", f"--dns-zone={description.dns_zone}",
            "--on-operator-machine=true", f"--cluster-signing-cert-file={identity.ca}",
            f"--cluster-signing-key-file={identity.ca_key}",
            *([f"--bind-address={description.bind_address}"] if description.metrics_port else []),
            *_metrics_flags(description.metrics_port, identity),
            *(f"--dns-zone-server={server}" for server in _zone_servers(description)),
            *provider_flags(home, description), name_servers, version, f"--move-directory={home.path / 'moves'}",
        )),
        name_server(home, description, files[DNS_SERVER], *_metrics_flags(description.dns_metrics_port, identity)),
    ]  # fmt: skip
    return [
        service for service in all_services if service.name in expected(description) and _is_installed(service.argv[3])
    ]


def name_server(home: Home, description: FederationConfig, kubeconfig: Path, *flags: str) -> Service:
    """Return the name server on this machine, which reads the records with the kubeconfig."""
    return Service(DNS_SERVICE, (
        *_PYTHON, "federation.dns_server", f"--kubeconfig={kubeconfig}", f"--zone={description.dns_zone}",
        f"--bind-address={description.bind_address}", f"--port={description.dns_port}",
        f"--state-dir={home.dns_state}",
        *(f"--secondary={secondary}" for secondary in description.dns_secondaries.split(",") if secondary),
        *([f"--transfer-key-file={key}"] if (key := home.transfer_key(description)) else []),
        *flags,
    ))  # fmt: skip


def _name_servers(description: FederationConfig) -> list[str]:
    """Return the names in the zone that belong to its name servers."""
    if description.dns_provider != EMBEDDED:
        return []
    secondaries = [read_secondary(text).name for text in description.dns_secondaries.split(",") if text]
    return [f"ns1.{description.dns_zone}", *(name for name in secondaries if name.endswith(f".{description.dns_zone}"))]


def _zone_servers(description: FederationConfig) -> list[str]:
    """Return the addresses of the embedded name server and of its secondaries."""
    if description.dns_provider != EMBEDDED:
        return []
    own = Secondary(_reachable(description.bind_address), description.dns_port)
    return [str(own), *filter(None, description.dns_secondaries.split(","))]


def _metrics_flags(port: int, identity: Identity) -> list[str]:
    if not port:
        return []
    return [
        f"--secure-port={port}",
        f"--tls-cert-file={identity.certificate}",
        f"--tls-private-key-file={identity.key}",
        f"--client-ca-file={identity.ca}",
    ]


def expected(description: FederationConfig) -> list[str]:
    """Return the service names in start order. The DNS server is omitted for an external DNS provider."""
    embedded = description.dns_provider == EMBEDDED
    return [name for name in reversed(SERVICES) if embedded or name != DNS_SERVICE]


def _is_installed(module: str) -> bool:
    try:
        return importlib.util.find_spec(f"{module}.__main__") is not None
    except ModuleNotFoundError:
        return False


def _kubeconfig(description: FederationConfig, identity: Identity, user: str) -> bytes:
    name = context_name(description.name)
    authority = base64.b64encode(identity.ca.read_bytes()).decode()
    server = {"server": url(description), "certificate-authority-data": authority}
    config = kubeconfig_of(name, server, {"token": identity.tokens[user]})
    return json.dumps(config, indent=2).encode() + b"\n"
