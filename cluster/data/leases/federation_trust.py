"""
What a member's federation relies on to reach it. Pure.

The federation or its agent records it in the member, and a CA rotation reads it before each stage that could end that
access. The record is informational: no component trusts a CA or a key because of it.
"""

import msgspec

from cluster.machinery.objects import Object, annotations_of

NAMESPACE, ANNOTATION = "federation-system", "federation.hanse.io/trust"
FEDERATION_ID = "federation.hanse.io/federation-id"
"""The annotation of the same Namespace that makes the cluster a member."""


class Trust(msgspec.Struct, frozen=True, rename="camel"):
    authorities: tuple[str, ...] | None
    """The pins of the CAs with which it verifies the API server. None if it does not verify the server."""
    token_key: str
    """The ID of the key that signed its token. Empty if it has other credentials."""

    def text(self) -> str:
        return msgspec.json.encode(self).decode()


def trust_in(namespace: Object) -> Trust | None:
    """Return what the Namespace has recorded, or None if that is missing or invalid."""
    try:
        return msgspec.json.decode(annotations_of(namespace).get(ANNOTATION, ""), type=Trust)
    except msgspec.DecodeError:
        return None
