"""
The contents of the Secret through which the federation configures a member's Service gateway. Pure.

The gateway may be of another release than the federation, so new fields need defaults.
"""

import base64
from dataclasses import dataclass, field

import msgspec

from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.multicluster.kinds import gateway_source, slice_name

NAME = "federation-service-gateway"
"""The name of all objects of a gateway."""
KEY = Key(SYSTEM_NAMESPACE, NAME)
TLS_PORT = 8443
"""The port on which a gateway Pod accepts other gateways."""
_SETTINGS = "gateway.json"


class Link(msgspec.Struct, frozen=True, omit_defaults=True):
    """One port of a Service that a peer exports, and the port of the gateway Pods that leads to it."""

    namespace: str
    name: str
    port: int
    listen: int
    clients: tuple[str, ...] = ()
    """The namespaces whose Pods may connect. Empty admits all clients."""

    @property
    def service(self) -> Key:
        return Key(self.namespace, self.name)

    def endpoint_slice(self, peer: str) -> Key:
        return Key(self.namespace, slice_name(self.service, peer, gateway_source(self.port)))


class Peer(msgspec.Struct, frozen=True):
    """The gateway of another member."""

    identity: str
    hosts: tuple[str, ...] = ()
    port: int = 0
    namespaces: tuple[str, ...] = ()
    """The namespaces whose exported Services the peer may reach."""
    links: tuple[Link, ...] = ()


class _Settings(msgspec.Struct):
    peers: dict[str, Peer]


@dataclass(frozen=True, slots=True)
class Credentials:
    """PEM files."""

    authority: bytes
    certificate: bytes
    key: bytes = field(repr=False)


def domain_of(identity: str) -> str:
    """Return the domain of a gateway's TLS server names. It is never resolved."""
    return f"{identity}.gateway.invalid"


def secret_file(secret: Object | None, name: str) -> bytes:
    return base64.b64decode(((secret or {}).get("data") or {}).get(name) or "")


def credentials_of(secret: Object | None) -> Credentials:
    return Credentials(*(secret_file(secret, name) for name in ("ca.crt", "tls.crt", "tls.key")))


def peers_of(secret: Object | None) -> dict[str, Peer]:
    """Return the peers by cluster name. Raises ValueError if the Secret is malformed."""
    try:
        return msgspec.json.decode(secret_file(secret, _SETTINGS), type=_Settings).peers if secret else {}
    except msgspec.DecodeError as error:
        raise ValueError(f"{_SETTINGS} in Secret {KEY} is invalid: {error}") from error


def secret_data(credentials: Credentials, peers: dict[str, Peer]) -> dict[str, str]:
    files = {
        "ca.crt": credentials.authority,
        "tls.crt": credentials.certificate,
        "tls.key": credentials.key,
        _SETTINGS: msgspec.json.encode(_Settings(peers), order="deterministic"),
    }
    return {name: base64.b64encode(content).decode() for name, content in files.items()}
