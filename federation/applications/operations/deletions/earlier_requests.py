"""Converts an ending without a DataOperation, with which Hanse 0.4.0 requests a restore and records its stage."""

import contextlib
import hashlib

from cluster.client.rest import ApiClient
from cluster.earlier_releases import for_releases_until
from cluster.machinery.status_errors import AlreadyExists
from federation.api.records.operation import DeletionRef, Stage
from federation.api.resources import DATA_OPERATIONS
from federation.applications.operations.deletions.endings import undelete_manifest
from federation.applications.operations.deletions.record import Ending, Phase


@for_releases_until("0.4.0")
def operation_name_for(ending: Ending) -> str:
    return f"undelete-{ending.name}-{hashlib.sha256(ending.time.encode()).hexdigest()[:8]}"


@for_releases_until("0.4.0")
async def create_operation_for(client: ApiClient, ending: Ending) -> str:
    """Create the operation unless it exists, and return its name. Raises ApiError."""
    name, deletion = operation_name_for(ending), DeletionRef(ending.namespace, ending.name)
    with contextlib.suppress(AlreadyExists):
        await client.create(DATA_OPERATIONS, undelete_manifest(deletion, ending.cluster, force=ending.force, name=name))
    return name


@for_releases_until("0.4.0")
def reached_stage(ending: Ending) -> Stage | None:
    """Return the stage in which the operation continues, or None if the restore has not changed anything yet."""
    stages = {Phase.VOLUMES: Stage.PREPARING, Phase.OBJECTS: Stage.RESTORING, Phase.DATA: Stage.SWITCHING}
    return stages.get(ending.phase)
