"""Authenticates the holder of an expired certificate, only to request a new one; see `cluster.pki.return_proof`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cryptography import x509

from cluster.api import resources
from cluster.apiserver.authentication.authenticator import AuthenticatedToken
from cluster.apiserver.authentication.revoked_nodes import is_revoked
from cluster.apiserver.authentication.service_account_tokens import TokenRejected
from cluster.apiserver.flags.options import Options
from cluster.apiserver.requests import ObjectReader, UserInfo
from cluster.clock import utc_now
from cluster.machinery.timestamps import parse_time
from cluster.pki.catalogue import HOST_GROUP
from cluster.pki.inspect import CertificateInfo
from cluster.pki.return_proof import NODE_PROOF, ProofError, ProofKind, is_proof, read_proof
from cluster.pki.returning_nodes import GROUP, USER_PREFIX, node_of
from cluster.pki.vouching import vouched_addresses

_BINDINGS = resources.named("clusterrolebindings.rbac.authorization.k8s.io")


@dataclass(frozen=True)
class ExpiredCertificates:
    """Implements `cluster.apiserver.authentication.authenticator.TokenSource`."""

    options: Options
    kind: ProofKind
    identify: Callable[[CertificateInfo], tuple[str, tuple[str, ...]]]
    """Returns the user and the groups, or raises ProofError."""

    async def __call__(self, token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
        path = self.options.client_ca_file
        if not path or not is_proof(self.kind, token):
            return None
        own = tuple(audience for audience in audiences if audience in self.options.api_audiences)
        if audiences and not own:
            return None
        try:
            name, groups = self.identify(read_proof(self.kind, token, _authorities(Path(path)), utc_now()))
        except (OSError, ValueError) as error:
            raise TokenRejected(str(error)) from error
        return AuthenticatedToken(UserInfo(name, groups), own)


def returning_nodes(options: Options, reader: ObjectReader) -> ExpiredCertificates:
    return ExpiredCertificates(options, NODE_PROOF, partial(_returning_node, reader))


def _returning_node(reader: ObjectReader, certificate: CertificateInfo) -> tuple[str, tuple[str, ...]]:
    if reader.get(_BINDINGS, "", GROUP) is None:
        raise ProofError(f"expired certificates are not renewed, because there is no ClusterRoleBinding {GROUP}")
    name = node_of(certificate.content)
    node = reader.get(resources.NODES, "", name) if name else None
    if node is None or not vouched_addresses(node["metadata"].get("labels") or {}):
        raise ProofError("the certificate does not belong to a node of the cluster")
    if certificate.not_after < parse_time(node["metadata"]["creationTimestamp"]):
        raise ProofError(f"the certificate expired before Node {name} was created")
    if is_revoked(reader, name, certificate.validity.issued_at):
        raise ProofError(f"the certificate belongs to an earlier installation of {name}")
    return USER_PREFIX + certificate.content.common_name, (GROUP, HOST_GROUP.format(host=name))


def _authorities(path: Path) -> list[x509.Certificate]:
    """Load the CAs for every request: they may be rotated, and these requests are rare."""
    return x509.load_pem_x509_certificates(path.read_bytes())
