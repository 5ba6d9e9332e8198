"""Take the instant copies that a backup reads, and delete them afterwards."""

import contextlib
import logging
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping

from cluster.api.storage import snapshots
from cluster.api.storage.claims import class_of_claim, requested_bytes
from cluster.clock import monotonic
from cluster.data.applications.changes.session import Session
from cluster.data.copies.instant.availability import Availability
from cluster.data.copies.instant.copies import InstantCopies
from cluster.data.copies.pods.manifests import Substitutes
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.waiting import for_each, wait_until
from cluster.machinery.objects import Object, name_of
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import ApiError, Forbidden

log = logging.getLogger(__name__)

_PREFIX = "backup-"
_SNAPSHOT_SECONDS = 3600
"""A cloud uploads the whole disk for its first snapshot."""
_ERROR_SECONDS = 600
"""`status.error` is only the last error. The snapshot controller retries at least every five minutes, and clears it."""
_WITHOUT_SNAPSHOTS = "To copy the files without a VolumeSnapshot, choose another consistency."


@contextlib.asynccontextmanager
async def instant_copies(
    session: Session, claims: Mapping[str, Object], available: Availability, when_taken: Callable[[], Awaitable[None]]
) -> AsyncIterator[Substitutes]:
    """
    Take the copies, and call `when_taken` before a driver has uploaded or cloned its snapshots.

    The session owns the snapshots and the clones. The next backup deletes the copies that a killed one has left.
    """
    copies, name = InstantCopies(session.client, session.namespace), _PREFIX + secrets.token_hex(8)
    try:
        taken_at = 0.0
        if available.local:
            await copies.prune(available.local, _PREFIX)
            taken_at = (await copies.take(available.local, name)).time.timestamp()
        classes = available.snapshot_classes
        taken = await for_each(classes, lambda claim: _snapshot(session, claims[claim], classes[claim]))
        await when_taken()
        clones = await for_each(
            zip(classes, taken, strict=True), lambda pair: _clone(session, claims[pair[0]], pair[1])
        )
        yield Substitutes(name, tuple(available.local), taken_at, dict(zip(classes, clones, strict=True)))
    finally:
        try:
            await copies.prune(available.local, _PREFIX)
        except (ApiError, BackupError) as error:
            log.warning("cannot delete the copy %s in namespace %s: %s", name, session.namespace, error)


async def _snapshot(session: Session, claim: Object, snapshot_class: str) -> str:
    """Return the name of a new snapshot, once later writes no longer reach it."""
    spec = {"volumeSnapshotClassName": snapshot_class, "source": {"persistentVolumeClaimName": name_of(claim)}}
    kind = {"apiVersion": snapshots.SNAPSHOTS.api_version, "kind": snapshots.SNAPSHOTS.kind}
    with _explaining_refusals(claim):
        created = await session.client.create(
            snapshots.SNAPSHOTS, {**kind, "metadata": session.metadata(), "spec": spec}
        )
        await _wait_for(session, claim, name_of(created), "creationTime")
    return name_of(created)


async def _clone(session: Session, claim: Object, snapshot: str) -> str:
    """Return the name of a new claim that has the files of a snapshot."""
    with _explaining_refusals(claim):
        status = await _wait_for(session, claim, snapshot, "readyToUse")
        size = max(requested_bytes(claim), int(parse_quantity(status.get("restoreSize") or "0")))
        clone = {
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": class_of_claim(claim),
            "resources": {"requests": {"storage": str(size)}},
            "dataSource": {"apiGroup": snapshots.GROUP, "kind": snapshots.SNAPSHOTS.kind, "name": snapshot},
        }
        return name_of(await session.client.create(CLAIMS, {"metadata": session.metadata(), "spec": clone}))


async def _wait_for(session: Session, claim: Object, name: str, field: str) -> Object:
    """Return the status of a snapshot once it has this field, or is ready."""
    status: Object = {}
    error, failing_since = "", 0.0

    async def obstacle() -> str:
        nonlocal status, error, failing_since
        status = (await session.client.get(snapshots.SNAPSHOTS, name, namespace=session.namespace)).get("status") or {}
        if status.get(field) or status.get("readyToUse"):
            return ""
        failing_since = failing_since if error else monotonic()
        error = (status["error"].get("message") or "the driver failed") if status.get("error") else ""
        if error and monotonic() - failing_since >= _ERROR_SECONDS:
            raise BackupError(f"claim {name_of(claim)} has no snapshot: {error}", _WITHOUT_SNAPSHOTS)
        return f"the snapshot of claim {name_of(claim)} is not ready{error and f': {error}'}"

    await wait_until(obstacle, _SNAPSHOT_SECONDS)
    return status


@contextlib.contextmanager
def _explaining_refusals(claim: Object) -> Iterator[None]:
    try:
        yield
    except Forbidden as refusal:
        raise BackupError(f"claim {name_of(claim)} cannot be cloned: {refusal}", _WITHOUT_SNAPSHOTS) from refusal
