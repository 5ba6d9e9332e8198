"""
Bootstrap tokens for agents, valid for one cluster and by default for one day. Pure.

They use kubeadm's format, `abcdef.0123456789abcdef` in a kube-system Secret, with two extra annotations: the Cluster's
name and UID. The holder may request that cluster's certificate.
"""

import base64
import binascii
import datetime as dt
import re
import secrets
import string
from dataclasses import dataclass

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.kinds import GROUP
from federation.membership.agents import BOOTSTRAP_USER, BOOTSTRAPPERS

NAMESPACE = "kube-system"
TYPE = "bootstrap.kubernetes.io/token"
LIFETIME = dt.timedelta(hours=24)
CLUSTER, CLUSTER_UID = f"{GROUP}/cluster", f"{GROUP}/cluster-uid"
ID = "token-id"
"""Secret data key for the public part of a token."""
USED = f"{GROUP}/used"
"""Annotation: when an agent last obtained a certificate with the token."""
LABEL = f"{GROUP}/bootstrap"
"""Label on every agent bootstrap token Secret. Its value is empty."""
TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})")
_LETTERS = string.ascii_lowercase + string.digits


@dataclass(frozen=True, slots=True, repr=False)
class BootstrapToken:
    """A bootstrap token. Only its creator outputs it, once."""

    id: str
    secret: str

    @property
    def text(self) -> str:
        return f"{self.id}.{self.secret}"


def make_token() -> BootstrapToken:
    def letters(count: int) -> str:
        return "".join(secrets.choice(_LETTERS) for _ in range(count))

    return BootstrapToken(letters(6), letters(16))


def read_token(text: str) -> BootstrapToken:
    """Parse a token. Raises ValueError with a message that does not include the input."""
    match = TOKEN.fullmatch(text.strip())
    if match is None:
        raise ValueError("invalid bootstrap token: expected the form abcdef.0123456789abcdef")
    return BootstrapToken(*match.groups())


def token_secret(
    token: BootstrapToken, cluster: str, uid: str, now: dt.datetime, lifetime: dt.timedelta = LIFETIME
) -> Object:
    data = {
        ID: token.id,
        "token-secret": token.secret,
        "expiration": format_time(now + lifetime),
        "usage-bootstrap-authentication": "true",
        "auth-extra-groups": BOOTSTRAPPERS,
        "description": f"lets the agent of cluster {cluster} request its certificate",
    }
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": TYPE,
        "metadata": {
            "name": secret_name(token.id),
            "namespace": NAMESPACE,
            "labels": {LABEL: ""},
            "annotations": {CLUSTER: cluster, CLUSTER_UID: uid},
        },
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in data.items()},
    }


def secret_name(token_id: str) -> str:
    return f"bootstrap-token-{token_id}"


def secret_of_user(user: str) -> str:
    """Return the Secret name for a bootstrap token user, or an empty string for other users."""
    return secret_name(user.removeprefix(BOOTSTRAP_USER)) if user.startswith(BOOTSTRAP_USER) else ""


def token_cluster(secret: Object) -> tuple[str, str]:
    """Return the name and UID of the token's Cluster, or empty strings for unrelated tokens."""
    annotations = secret["metadata"].get("annotations") or {}
    return str(annotations.get(CLUSTER) or ""), str(annotations.get(CLUSTER_UID) or "")


def is_expired(secret: Object, now: dt.datetime) -> bool:
    """Return whether the token has expired. An unreadable expiry counts as expired."""
    try:
        text = base64.b64decode((secret.get("data") or {}).get("expiration") or "", validate=True).decode()
        return parse_time(text) <= now
    except (ValueError, binascii.Error):
        return True
