"""What `provision status` says about claims and drills that have no problem."""

import datetime as dt
from collections.abc import Iterable, Iterator

from cluster.api import resources
from cluster.api.storage.classes import REPLICATED_CLASS
from cluster.api.storage.local_volumes import host_of_volume
from cluster.api.storage.replicas import is_replicated
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.backups.drill_schedule import describe_recovery
from cluster.data.kinds import CLAIMS, DRILLS
from cluster.data.replicas.survival import NOT_CHECKED, local_claims, verdicts
from cluster.machinery.objects import Object, key_of
from cluster.machinery.timestamps import format_time
from cluster.wording import pluralize, printable
from provisioner.actions.status.model import ClusterStatus, ReplicatedClaim

_SHOWN = 10


async def read_drills(client: ApiClient) -> list[str]:
    """Return when each Drill last recovered its application. Raises ApiError."""
    return [
        printable(f"Drill {key_of(drill)} {describe_recovery((drill.get('status') or {}).get('lastRecovery'))}.")
        for drill in await list_if_served(client, DRILLS)
    ]


async def read_local_claims(client: ApiClient, now: dt.datetime) -> tuple[list[ReplicatedClaim], list[str]]:
    """Return the replicated claims, and the names of the other local ones. Raises ApiError."""
    if not (claims := await list_all(client, CLAIMS)):
        return [], []
    volumes, namespaces = await list_all(client, VOLUMES), await list_all(client, resources.NAMESPACES)
    return describe_claims(local_claims(claims, volumes, namespaces), now)


def describe_claims(
    pairs: Iterable[tuple[Object, Object]], now: dt.datetime
) -> tuple[list[ReplicatedClaim], list[str]]:
    """Pure."""
    by_key = {key_of(claim): (claim, volume) for claim, volume in pairs}
    replicated = [
        ReplicatedClaim(
            name=str(verdict.key),
            node=printable(host_of_volume(by_key[verdict.key][1])),
            survives=verdict.survives,
            reason=verdict.reason,
            message=verdict.message,
            complete_until=format_time(time) if (time := verdict.complete_until) else "",
            copy_age_seconds=max(0, round((now - time).total_seconds())) if time else None,
            missing_writes=verdict.missing_writes,
        )
        for verdict in verdicts(by_key.values(), now)
    ]
    return replicated, sorted(str(key) for key, (_, volume) in by_key.items() if not is_replicated(volume))


def claim_lines(status: ClusterStatus) -> Iterator[str]:
    """Pure. A risk is mentioned here until it has lasted long enough to be a problem."""
    surviving = [claim for claim in status.replicated_claims if claim.survives]
    surviving.sort(key=lambda claim: -(claim.copy_age_seconds or 0))
    for claim in surviving[:_SHOWN]:
        yield f"Claim {claim.name} would survive node {claim.node}. Its copy is at most {claim.copy_age_seconds} s old."
    if more := len(surviving[_SHOWN:]):
        yield f"{pluralize(more, 'more claim')} would survive too, with copies that are no older."
    for claim in (claim for claim in status.replicated_claims if not claim.survives):
        if not any(
            f"Claim {claim.name} " in each.message and claim.message in each.message for each in status.problems
        ):
            verb = "may" if claim.reason == NOT_CHECKED else "would"
            yield f"Claim {claim.name} {verb} not survive node {claim.node}. {claim.message}"
    if names := status.unreplicated_claims:
        subject = f"Claim {names[0]}" if len(names) == 1 else f"{len(names)} local claims"
        nodes = "its node" if len(names) == 1 else "their nodes"
        yield f"{subject} would not survive {nodes}. The StorageClass {REPLICATED_CLASS} keeps a copy on another node."
