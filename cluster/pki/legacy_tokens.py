"""
Non-expiring ServiceAccount tokens, stored in kubernetes.io/service-account-token Secrets and revoked with them.

Signed by the controller manager and verified by the API server. Source: kubernetes, pkg/serviceaccount/legacy.go.
"""

import datetime
from collections.abc import Mapping
from typing import Any, TypeGuard

from cluster.pki.service_account_keys import SigningKey

ISSUER = "kubernetes/serviceaccount"
CLAIM_PREFIX = "kubernetes.io/serviceaccount/"

LAST_USED = "kubernetes.io/legacy-token-last-used"
"""The Secret label with the date on which the token was last used."""
INVALID_SINCE = "kubernetes.io/legacy-token-invalid-since"
"""The Secret label with the date since which the token is rejected. Removing the label re-enables the token."""
TRACKING = "kube-apiserver-legacy-service-account-token-tracking"
"""A ConfigMap in kube-system whose `since` key is the date on which usage tracking started."""


def is_day(text: object) -> TypeGuard[str]:
    if not isinstance(text, str) or len(text) != 10:
        return False
    try:
        datetime.date.fromisoformat(text)
    except ValueError:
        return False
    return True


class LegacyTokenSigner:
    """Signs legacy tokens. The constructor raises ValueError for an invalid private key."""

    def __init__(self, signing_key_pem: bytes) -> None:
        self._key = SigningKey(signing_key_pem)

    def sign(self, account: Mapping[str, Any], secret_name: str) -> str:
        metadata = account["metadata"]
        claims = {
            "iss": ISSUER,
            f"{CLAIM_PREFIX}namespace": metadata["namespace"],
            f"{CLAIM_PREFIX}secret.name": secret_name,
            f"{CLAIM_PREFIX}service-account.name": metadata["name"],
            f"{CLAIM_PREFIX}service-account.uid": metadata["uid"],
            "sub": f"system:serviceaccount:{metadata['namespace']}:{metadata['name']}",
        }
        return self._key.sign(claims)
