"""Warnings for Secrets."""

import base64

from cluster.machinery.objects import Object


def of_secret(secret: Object) -> list[str]:
    """Warn about a TLS Secret whose certificate or key is unusable."""
    if secret.get("type") != "kubernetes.io/tls":
        return []
    from cryptography import x509  # imported lazily: only TLS Secrets need it
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    data = secret.get("data") or {}
    certificate, key = (base64.b64decode(data.get(name) or "") for name in ("tls.crt", "tls.key"))
    if b"-----BEGIN" not in certificate:
        return ["tls: failed to find any PEM data in certificate input"]
    if b"-----BEGIN" not in key:
        return ["tls: failed to find any PEM data in key input"]
    try:
        public = x509.load_pem_x509_certificates(certificate)[0].public_key()
        private = load_pem_private_key(key, password=None)
    except (ValueError, TypeError) as error:
        return [f"tls: {str(error).splitlines()[0]}"]
    if private.public_key() != public:
        return ["tls: private key does not match public key"]
    return []
