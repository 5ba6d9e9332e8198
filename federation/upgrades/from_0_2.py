"""Finds the moves that Hanse 0.2.0 left unfinished. Its command kept their record in a ConfigMap."""

import json

import msgspec

from cluster.api.resources import CONFIG_MAPS
from cluster.data.applications.selection import list_all, list_if_served
from cluster.machinery.objects import key_of, name_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.move_request import Request
from federation.api.records.requests import STOPPED_IN
from federation.api.resources import DATA_OPERATIONS
from federation.membership.fleet import Fleet
from federation.upgrades.change import Change


async def unfinished_moves(fleet: Fleet) -> list[Change]:
    """Return an obstacle for each such move, and for each operation that is continuing one."""
    texts = []
    for stored in await list_all(fleet.federation, CONFIG_MAPS, SYSTEM_NAMESPACE):
        if name_of(stored).startswith("move-") and (record := (stored.get("data") or {}).get("record")):
            request = msgspec.convert(json.loads(record)["request"], Request)
            texts.append(
                f"Namespace {request.namespace} has an unfinished move that this release cannot continue. Finish it "
                f"with `{request.command}`, or add --rollback, using a release from 0.2.0 to 0.6.0 for the command and "
                f"the federation. To give it up where it is, delete ConfigMap {key_of(stored)}, and remove the "
                f"annotation {STOPPED_IN} from the namespace's workloads."
            )
    texts += (
        f"DataOperation {key_of(each)} continues a move of Hanse 0.2.0. Wait until it has ended."
        for each in await list_if_served(fleet.federation, DATA_OPERATIONS)
        if (each["spec"].get("move") or {}).get("resumes") and "result" not in (each.get("status") or {})
    )
    return [Change(text, is_obstacle=True) for text in texts]
