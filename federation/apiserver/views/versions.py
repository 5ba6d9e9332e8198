"""
Packs the resourceVersions or continue tokens of several members into one opaque token. Pure.

The tokens contain no secrets, and a forged one can only select objects that the client may already read.
"""

import base64
import binascii
from collections.abc import Mapping

import orjson

from cluster.machinery.status_errors import BadRequest

_LIMIT = 64 * 1024


def pack(by_cluster: Mapping[str, str]) -> str:
    return base64.urlsafe_b64encode(orjson.dumps(by_cluster, option=orjson.OPT_SORT_KEYS)).rstrip(b"=").decode()


def unpack(token: str) -> dict[str, str] | None:
    """Unpack a token. Return None if `pack` did not create it, such as a number or another server's token."""
    if len(token) > _LIMIT:
        return None
    try:
        decoded = orjson.loads(base64.urlsafe_b64decode(token + "=" * (-len(token) % 4)))
    except (binascii.Error, ValueError):
        return None
    if not isinstance(decoded, dict) or not all(isinstance(value, str) for value in decoded.values()):
        return None
    return decoded


def unpack_continue(token: str) -> dict[str, str]:
    """Unpack a continue token. Raises BadRequest."""
    positions = unpack(token)
    if not positions:
        raise BadRequest("invalid continue token: continue key is not valid: it was not issued for this list")
    return positions
