"""Decides whether a node's certificate belongs to an earlier installation; see `cluster.pki.revoked_nodes`."""

import datetime as dt

from cluster.api import resources
from cluster.apiserver.requests import ObjectReader
from cluster.machinery.timestamps import parse_time
from cluster.pki.revoked_nodes import NAME, NAMESPACE


def is_revoked(reader: ObjectReader, node: str, issued_at: dt.datetime) -> bool:
    """An entry that is not a time revokes all certificates of its node, so that a mistake does not go unnoticed."""
    revocations = reader.get(resources.CONFIG_MAPS, NAMESPACE, NAME)
    if revocations is None or (time := (revocations.get("data") or {}).get(node)) is None:
        return False
    try:
        return issued_at < parse_time(time)
    except ValueError:
        return True
