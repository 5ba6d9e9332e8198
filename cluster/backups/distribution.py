"""Tells Hanse's clusters, which have the backup controller and restic's image, from other distributions."""

import orjson

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object


def is_upstream_version(version: Object) -> bool:
    """Every other distribution has upstream's API server, which is written in Go."""
    return version.get("compiler") == "gc"


async def is_upstream(client: ApiClient) -> bool:
    """Every user may ask. Raises ApiError."""
    return is_upstream_version(orjson.loads(await client.request("GET", "/version")))
