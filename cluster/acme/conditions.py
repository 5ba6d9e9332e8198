"""The conditions of CertificateIssuers and ManagedCertificates. Pure."""

from cluster.acme.tls_secrets import time_text
from cluster.machinery.objects import Object, condition_of

MAX_MESSAGE = 1024


def condition_in(obj: Object | None, name: str) -> Object:
    return condition_of(obj or {}, name)


def next_condition(obj: Object | None, name: str, is_true: bool, reason: str, message: str, now: float) -> Object:
    """Return the condition that follows the object's. Its transition time changes only with its status."""
    previous = condition_in(obj, name)
    since = previous.get("lastTransitionTime") if previous.get("status") == str(is_true) else None
    return {
        "type": name,
        "status": str(is_true),
        "reason": reason,
        "message": message[:MAX_MESSAGE],
        "lastTransitionTime": since or time_text(now),
    }
