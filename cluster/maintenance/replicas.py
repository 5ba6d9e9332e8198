"""Reads the replicated claims, for `replica_rules.py`. Every function raises ApiError."""

from cluster.api import resources
from cluster.api.storage.replicas import NAME, NAMESPACE, Record, records_in
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.status_errors import InternalError
from cluster.maintenance.replica_rules import ReplicatedClaim, replicated_claims

_LISTED = ("persistentvolumes", "persistentvolumeclaims", "nodes", "namespaces")


async def read_records(client: ApiClient) -> dict[str, Record]:
    try:
        return records_in(await get_or_none(client, resources.CONFIG_MAPS, NAME, NAMESPACE))
    except ValueError as error:  # without it, no tool knows which nodes have the files
        raise InternalError(str(error)) from error


async def read_replicated_claims(client: ApiClient) -> list[ReplicatedClaim]:
    """It takes one request in a cluster that has none."""
    if not (records := await read_records(client)):
        return []
    return replicated_claims(records, *[(await client.list(resources.named(name)))["items"] for name in _LISTED])
