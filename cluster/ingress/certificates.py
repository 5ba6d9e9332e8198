"""Read certificates and keys from kubernetes.io/tls Secrets and validate them with OpenSSL, as HAProxy does."""

import os
import ssl
from collections.abc import Mapping

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.machinery.base64_text import from_base64
from cluster.machinery.objects import Object


class BadCertificate(ValueError):
    """The certificate cannot be served. The message follows the Secret's name, for example `has no tls.key`."""


def read_certificate(data: Mapping[str, str]) -> str:
    """Return the chain and key from a Secret's `data` as PEM. Raises BadCertificate."""
    try:
        chain, private = from_base64(data["tls.crt"]), from_base64(data["tls.key"])
        shown = x509.load_pem_x509_certificates(chain)[0].public_key()
        fits = shown == load_pem_private_key(private, None).public_key()
    except KeyError as error:
        raise BadCertificate(f"has no {error.args[0]}") from None
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise BadCertificate(f"has no valid PEM certificate and key: {error}") from None
    if not fits:
        raise BadCertificate("has a certificate and a key that do not match")
    # Text around the PEM blocks may be in any encoding.
    pem = "".join(f"{part.decode('ascii', 'ignore').strip()}\n" for part in (chain, private))
    if why := _openssl_error(pem):
        raise BadCertificate(f"has a certificate that OpenSSL rejects: {why}")
    return pem


def _openssl_error(pem: str) -> str:
    """Return why OpenSSL rejects the PEM, or an empty string. OpenSSL only reads files, so use a memfd."""
    file = os.memfd_create("certificate")
    try:
        os.write(file, pem.encode())
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(f"/proc/self/fd/{file}")
    except ssl.SSLError as error:
        return (error.reason or str(error)).replace("_", " ").lower()
    finally:
        os.close(file)
    return ""


def certificate_in(secret: Object | None) -> str:
    """Like `read_certificate`, but return an empty string if the Secret is missing or invalid."""
    try:
        return read_certificate((secret or {}).get("data") or {})
    except BadCertificate:
        return ""
