"""Issues and renews the certificates of Service gateways. Their CA signs nothing else."""

import datetime as dt

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.pki.authority import Authority, PkiError, load_authority, make_authority
from cluster.pki.issue import LEAF_LIFETIME, CertificateContent, Usage, issue_key_pair
from cluster.pki.validity import read_validity
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.multicluster.gateway.settings import Credentials, domain_of, secret_file
from federation.multicluster.kinds import digest

AUTHORITY = Key(SYSTEM_NAMESPACE, "service-gateway-ca")
"""The federation's Secret with the CA."""


def identity_of(cluster: Object) -> str:
    """A cluster that leaves and joins again has a new identity, so its earlier certificates stay useless."""
    return digest(cluster["metadata"]["uid"])


async def ensure_authority(federation: ApiClient, secret: Object | None, now: dt.datetime) -> Authority:
    """Return the CA in `secret`. Store a new one if it is missing or about to expire. Raises ApiError or PkiError."""
    if secret is not None:
        try:
            authority = load_authority(secret_file(secret, "tls.crt"), secret_file(secret, "tls.key"))
        except PkiError as error:
            raise PkiError(f"Secret {AUTHORITY} of the federation: {error}") from error
        if authority.certificate.not_valid_after_utc > now + LEAF_LIFETIME:
            return authority
    authority = make_authority(AUTHORITY.name, now=now)
    files = {"tls.crt": authority.certificate_pem.decode(), "tls.key": authority.key_pem.decode()}
    if secret is None:
        body = {"metadata": AUTHORITY._asdict(), "type": "kubernetes.io/tls", "stringData": files}
        await federation.create(resources.SECRETS, body)
    else:
        await federation.update(resources.SECRETS, {**secret, "stringData": files})
    return authority


def renewed(present: Credentials, authority: Authority, identity: str, now: dt.datetime) -> Credentials:
    """Return `present` while it is valid and not due for renewal, and otherwise new credentials."""
    if _is_current(present, authority, identity, now):
        return present
    content = CertificateContent(identity, dns_names=(f"*.{domain_of(identity)}",), usages=tuple(Usage))
    pair = issue_key_pair(authority, content, now=now)
    return Credentials(authority.certificate_pem, pair.certificate_pem, pair.key_pem)


def _is_current(credentials: Credentials, authority: Authority, identity: str, now: dt.datetime) -> bool:
    try:
        certificate = x509.load_pem_x509_certificate(credentials.certificate)
        certificate.verify_directly_issued_by(authority.certificate)
        key = load_pem_private_key(credentials.key, password=None)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    validity = read_validity(credentials.certificate)
    return (
        credentials.authority == authority.certificate_pem
        and key.public_key() == certificate.public_key()
        and certificate.subject.rfc4514_string() == f"CN={identity}"
        and validity.not_before <= now < validity.renew_at
    )
