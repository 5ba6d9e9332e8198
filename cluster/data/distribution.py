"""Tells Hanse's clusters, which have the backup controller and restic's image, from other distributions."""

import orjson

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object


def is_upstream_version(version: Object) -> bool:
    """Every other distribution has upstream's API server, which is written in Go."""
    return version.get("compiler") == "gc"


def is_gke_version(version: Object) -> bool:
    return "-gke." in version.get("gitVersion", "")


async def read_version(client: ApiClient) -> Object:
    """Every user may ask. Raises ApiError."""
    version: Object = orjson.loads(await client.request("GET", "/version"))
    return version


async def is_upstream(client: ApiClient) -> bool:
    """Raises ApiError."""
    return is_upstream_version(await read_version(client))
