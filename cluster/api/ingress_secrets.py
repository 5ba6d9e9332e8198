"""Find the Secrets that an Ingress refers to."""

from collections.abc import Iterator

from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object

_ANNOTATIONS = ("auth-secret", "auth-tls-secret", "basic-auth-secret")
"""With the prefix of any ingress controller, these name a Secret, optionally as `namespace/name`."""


def authentication_secrets(ingress: Object) -> Iterator[str]:
    """Yield the Secrets in the Ingress's namespace that have its users or the CAs of its clients."""
    metadata = ingress.get("metadata") or {}
    for key, value in (metadata.get("annotations") or {}).items():
        if key.rpartition("/")[2] in _ANNOTATIONS:
            namespace, _, name = (value or "").rpartition("/")
            if namespace in ("", metadata.get("namespace")) and not dns_subdomain(name):
                yield name
