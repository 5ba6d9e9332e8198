"""Converts what Hanse 0.4.0 recorded about kept deletions."""

import base64
import contextlib
import hashlib
import json

import msgspec

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import DeletionRef
from federation.api.records.state import ClaimOwner, DeletedClaim
from federation.api.refs import ref_of_template
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS
from federation.applications.operations.deletions.endings import undelete_manifest, write_ending
from federation.applications.operations.deletions.record import (
    DELETED_FROM,
    ENDING_TYPE,
    Ending,
    Phase,
    deleted_claims_in,
    deletions_in,
)
from federation.placement.volumes.patterns import matches

_STAGES = ("Volumes", "Objects", "Data")
"""Those of a restore, which a DataOperation has now."""


async def convert_restores(federation: ApiClient) -> None:
    """Give each unfinished restore a DataOperation. That begins at the first stage, as after a failure."""
    for secret in await _secrets(federation):
        if secret.get("type") != ENDING_TYPE:
            continue
        fields = json.loads(base64.b64decode(secret["data"]["request"]))
        has_old_stage = fields.get("stage") in _STAGES
        ending = msgspec.convert(fields | ({"stage": Phase.BEGUN} if has_old_stage else {}), Ending)
        if ending.is_restoring and not ending.operation:
            name = f"undelete-{ending.name}-{hashlib.sha256(ending.time.encode()).hexdigest()[:8]}"
            deletion = DeletionRef(ending.namespace, ending.name)
            with contextlib.suppress(AlreadyExists):
                manifest = undelete_manifest(deletion, ending.cluster, force=ending.force, name=name)
                await federation.create(DATA_OPERATIONS, manifest)
            await write_ending(federation, msgspec.structs.replace(ending, operation=name), secret)
        elif has_old_stage:
            await write_ending(federation, ending, secret)


async def record_deleted_claims(federation: ApiClient) -> None:
    """List the claims of the kept deletions in the state of their application, so that no failover brings them back."""
    deletions = deletions_in(await _secrets(federation))
    for placement in await list_all(federation, PLACEMENTS) if deletions else ():
        data, ref = placement["spec"].get("data") or {}, ref_of_template(placement)
        if data.keys() & {"claimOwners", "deleted"}:
            continue
        patterns = deleted_claims_in(deletions, Key(ref.namespace, ref.name)).get(data.get("origin", ""), ())
        saved = {item for kind in ("backup", "standby") for item in data.get(kind, {}).get("contents", {}).items()}
        deleted = [
            DeletedClaim(name, contents, ClaimOwner("", "", "", ""), format_time(utc_now())).as_json()
            for name, contents in sorted(saved)
            if matches(name, patterns)
        ]
        if deleted:
            namespace, name = key_of(placement)
            await federation.patch(PLACEMENTS, name, {"spec": {"data": {"deleted": deleted}}}, namespace=namespace)


async def _secrets(federation: ApiClient) -> list[Object]:
    return await list_all(federation, SECRETS, SYSTEM_NAMESPACE, DELETED_FROM)
