"""
Stores a deleted object in a Secret of the Namespace federation-system, at the federation or in a member. Pure.

Tenants cannot read that namespace, and the object is encrypted at rest like any Secret.
"""

import base64
import zlib
from collections.abc import Mapping

import orjson

from cluster.machinery.objects import Object
from federation.api.kinds import SYSTEM_NAMESPACE

KEPT_FOR = "federation.hanse.io/kept-for"
"""Label of a member's Secrets and volumes: the UID of the template whose deletion they can undo."""
KEEPS_VOLUMES = "federation.hanse.io/keeps-volumes"
"""Label of the federation's Secret for a deleted template whose volumes the members must keep."""
SECRET_TYPE = "federation.hanse.io/deleted-object"  # noqa: S105 - a Secret type, not a secret
MAX_BYTES = 2**20
"""The limit of a Secret's data."""


def secret_name(uid: str) -> str:
    return f"deleted-{uid}"


def packed(uid: str, obj: Object, labels: Mapping[str, str]) -> Object:
    """Return the Secret. It has no data if the object is too large."""
    content = zlib.compress(orjson.dumps(obj))
    data = {"object": base64.b64encode(content).decode()} if len(content) <= MAX_BYTES else {}
    metadata = {"name": secret_name(uid), "namespace": SYSTEM_NAMESPACE, "labels": dict(labels)}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": SECRET_TYPE, "data": data}


def unpacked(secret: Object) -> Object | None:
    content = (secret.get("data") or {}).get("object")
    return orjson.loads(zlib.decompress(base64.b64decode(content))) if content else None
