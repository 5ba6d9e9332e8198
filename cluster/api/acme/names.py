"""The labels and annotations of automatic HTTPS."""

from cluster.machinery.objects import Object

ISSUER = "hanse.io/certificate-issuer"
"""Annotation of an Ingress or Gateway: the CertificateIssuer that provides its certificates."""
MANAGED = "hanse.io/managed-certificate"
"""Label, set to "true" on the Secrets that hold such certificates."""


def is_managed_secret(obj: Object) -> bool:
    return obj.get("kind") == "Secret" and (obj["metadata"].get("labels") or {}).get(MANAGED) == "true"
