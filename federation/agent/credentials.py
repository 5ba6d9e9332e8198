"""
The agent's certificate, and the Secret in the member cluster that preserves it across restarts.

The Secret is `federation-system/federation-agent`. Anyone who can read it can impersonate this member.
"""

import base64
import binascii
import datetime as dt
import os
from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.pki.authority import PkiError
from cluster.pki.inspect import inspect_certificate
from cluster.pki.pinning import issuer_pin
from cluster.pki.validity import BACKDATE
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE
from federation.membership.tokens import MEMBER_LABEL

SECRET = "federation-agent"  # noqa: S105 - a name, not a secret
CLUSTER = f"{GROUP}/cluster"
_SERVERS = "servers"
"""Secret key for the server list, so that the agent can start while its initial server is down."""
_PINS = "ca-cert-hash"
RENEW_AT = 0.7
"""Fraction of the certificate's lifetime after which it is renewed."""


@dataclass(frozen=True, slots=True, repr=False)
class Credentials:
    """PEM-encoded credentials. Must not be logged."""

    authority: bytes
    """CAs of the federation API servers."""
    certificate: bytes
    key: bytes
    begins: dt.datetime
    ends: dt.datetime
    servers: tuple[str, ...] = ()
    """URLs of all known federation API servers."""
    pins: tuple[str, ...] = ()
    """The pins of the agent's flags, from which it has learned `authority`."""

    @property
    def issuer(self) -> str:
        """The pin of the CA that issued the certificate. Raises PkiError."""
        return issuer_pin(self.certificate, self.authority)

    @property
    def renew_at(self) -> dt.datetime:
        return self.begins + (self.ends - self.begins) * RENEW_AT

    def config(self, server: str) -> ClientConfig:
        """Return a client configuration that tries `server` first, then the others."""
        client_config = ClientConfig(
            servers=self.all_servers(server), ca_data=self.authority, cert_data=self.certificate, key_data=self.key
        )
        return client_config.behind_proxy(os.environ)

    def all_servers(self, first: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys((first, *self.servers)))


def credentials_of(
    authority: bytes, certificate: bytes, key: bytes, servers: Sequence[str] = (), pins: Sequence[str] = ()
) -> Credentials:
    """Build credentials from PEM data. Raises PkiError."""
    info = inspect_certificate(certificate)
    # Certificates are backdated to allow for clock skew.
    begins = min(info.not_before + BACKDATE, info.not_after)
    return Credentials(authority, certificate, key, begins, info.not_after, tuple(servers), tuple(pins))


async def load(member: ApiClient, cluster: str) -> Credentials | None:
    """Load the stored credentials. Return None if they are missing, invalid or for another cluster. Raises ApiError."""
    try:
        secret = await member.get(resources.SECRETS, SECRET, namespace=SYSTEM_NAMESPACE)
    except NotFound:
        return None
    if (secret["metadata"].get("annotations") or {}).get(CLUSTER) != cluster:
        return None
    data = secret.get("data") or {}
    try:
        names = ("ca.crt", "tls.crt", "tls.key")
        authority, certificate, key = (base64.b64decode(data.get(name) or "", validate=True) for name in names)
        servers, pins = (
            base64.b64decode(data.get(name) or "", validate=True).decode("ascii", "replace").split()
            for name in (_SERVERS, _PINS)
        )
        return credentials_of(authority, certificate, key, servers, pins)
    except (PkiError, binascii.Error):
        return None


async def save(member: ApiClient, cluster: str, credentials: Credentials) -> None:
    """Store the credentials in the member cluster, replacing older ones. Raises ApiError."""
    data = {
        "ca.crt": credentials.authority,
        "tls.crt": credentials.certificate,
        "tls.key": credentials.key,
        _SERVERS: "\n".join(credentials.servers).encode(),
        _PINS: "\n".join(credentials.pins).encode(),
    }
    secret: Object = {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "Opaque",
        "metadata": {"name": SECRET, "namespace": SYSTEM_NAMESPACE, "annotations": {CLUSTER: cluster}},
        "data": {key: base64.b64encode(value).decode() for key, value in data.items()},
    }
    try:
        await member.create(resources.SECRETS, secret)
        return
    except NotFound:
        metadata = {"name": SYSTEM_NAMESPACE, "labels": {MEMBER_LABEL: "federation"}}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        await member.create(resources.NAMESPACES, namespace)
        await member.create(resources.SECRETS, secret)
    except AlreadyExists:
        change = {"metadata": {"annotations": {CLUSTER: cluster}}, "data": secret["data"]}
        await member.patch(resources.SECRETS, SECRET, change, namespace=SYSTEM_NAMESPACE)
