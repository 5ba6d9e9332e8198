"""Keeps only the newest of the copies that maintenance leaves in a cluster. They would otherwise fill its disk."""

import contextlib
import logging
from collections.abc import Iterator, Sequence

from cluster.api.resources import PODS
from cluster.client.rest import ApiClient
from cluster.data.applications.contents import contents_of
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import is_using
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import Conflict, NotFound
from federation.api.records.operation import Operation, Type
from federation.api.records.state import DataState
from federation.membership.retention.marks import is_retained
from federation.membership.retention.unmerged import is_unmerged
from federation.placement.volumes.patterns import matches

log = logging.getLogger(__name__)

LEFT = "federation.hanse.io/left-by-maintenance"
"""Annotation of a claim: when it was left, and the identity of its contents, so that it means nothing on a copy."""


def has_moved_all_writes(part: Operation) -> bool:
    """Return False also for a Move that could not check whether its source was started again."""
    if part.spec.type == Type.MOVE:
        return part.status.has_source_restarted is False
    return part.status.restored is not None and part.status.restored.lossless


def superseded(claims: Sequence[Object], newest: Sequence[Object], backup_time: str) -> Iterator[Object]:
    """Yield the claims that earlier maintenance has left, and that both the `newest` ones and a backup continue."""
    ancestors = {identity for claim in newest for identity, _ in contents_of(claim).ancestors}
    for claim in claims:
        time, _, identity = annotations_of(claim).get(LEFT, "").partition(" ")
        is_continued = identity == contents_of(claim).id and identity in ancestors and time < backup_time
        if is_continued and is_retained(claim) and not is_unmerged(claim):
            yield claim


async def replace_old_claims(source: ApiClient, namespace: str, state: DataState, time: str) -> None:
    """Mark the claims that the application has left at this time, and delete their predecessors. Raises ApiError."""
    claims, pods = await list_all(source, CLAIMS, namespace), await list_all(source, PODS, namespace)
    newest = [claim for claim in claims if matches(name_of(claim), (*state.claims, *state.found_claims))]
    for claim in newest:
        metadata = {"uid": claim["metadata"]["uid"], "annotations": {LEFT: f"{time} {contents_of(claim).id}"}}
        await source.patch(CLAIMS, name_of(claim), {"metadata": metadata}, namespace=namespace)
    for claim in superseded(claims, newest, state.backup_time):
        if not any(is_using(pod, [name_of(claim)]) for pod in pods):
            options = {"preconditions": {field: claim["metadata"][field] for field in ("uid", "resourceVersion")}}
            with contextlib.suppress(NotFound, Conflict):
                await source.delete(CLAIMS, name_of(claim), namespace=namespace, options=options)
                log.info("deleted claim %s/%s, which earlier maintenance had left", namespace, name_of(claim))
