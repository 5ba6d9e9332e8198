"""A restore to a time: finds the point, and makes one of the standby's earlier copies the application's claims."""

import asyncio
import logging

from msgspec.structs import replace

from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.standbys.record import StandbyCopy
from cluster.data.standbys.storage import read_copy
from cluster.machinery.objects import name_of
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.records.state import Kind, Point, ReportedBackup, Restored
from federation.applications.decisions.points import describe_point, point_at, undoing_cluster, why_no_point
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.operations.context import Refusal
from federation.applications.operations.decider import Decider
from federation.applications.operations.decisions import Decisions
from federation.applications.operations.losses import loss_of
from federation.applications.standby.recovery_points import as_point, stage, until_of
from federation.placement.volumes.patterns import matches, missing_claims

log = logging.getLogger(__name__)


class FromPoint:
    """Every method can be repeated."""

    def __init__(self, decisions: Decisions) -> None:
        self._decisions, self._context = decisions, decisions.context
        self._key, self._standbys = decisions.key, decisions.standbys

    async def find(self, time: str) -> Point:
        """Return the last point that has no write from after `time`. Raises Refusal."""
        decider, time = self._decisions.now(), format_time(parse_time(time))
        state, spec = decider.state, decider.operation.spec
        points, copies, silence = list(state.points), dict[str, StandbyCopy](), dict[str, str]()
        clusters = {*(point.cluster for point in points), state.standby.cluster if state.standby else ""}
        for cluster in sorted(clusters - {""}):
            try:
                found = await self._copies_in(cluster)
            except FAILURES as error:
                silence[cluster] = describe_failure(error)
                continue
            copies |= {copy.name: copy for copy in found}
            points = [point for point in points if point.cluster != cluster]
            points += [as_point(copy, found[-1], cluster) for copy in found]
        if (point := point_at(points, time)) is None:
            raise Refusal(why_no_point(points, time))
        listed = point_at(state.points, time)
        if listed is not None and listed.time > point.time:  # the person has agreed to the loss of the listed one
            earlier = decider.command_with("--at", point.until)
            raise Refusal(f"{describe_point(listed)} no longer exists; for {describe_point(point)}, run `{earlier}`")
        if point.cluster in silence:
            backup = point_at((each for each in points if each.source == Kind.BACKUP), time)
            other = f"; the last backup before that time is {backup.name}, from {backup.time}" if backup else ""
            raise Refusal(f"{describe_point(point)} cannot be read: {silence[point.cluster]}{other}")
        if point.source == Kind.COPY and (
            missing := missing_claims(spec.claims or decider.situation.required, copies[point.name].claims)
        ):
            advice = "" if spec.claims else "; name the claims to restore with --claim"
            raise Refusal(f"{describe_point(point)} lacks claim {missing[0]}{advice}")
        return point

    async def _copies_in(self, cluster: str) -> list[StandbyCopy]:
        """Return the cluster's recovery points and its current copy, oldest first."""
        storage = self._standbys.storage(self._key, cluster)
        async with asyncio.timeout(READ_TIMEOUT):
            current = await storage.read()
            existing = await storage.existing([*await storage.series(), *filter(None, [current])])
        return [copy for copy in existing if copy.until]

    async def stage(self, point: Point, cluster: str) -> StandbyCopy:
        """Prepare claims with the point's files in a cluster. The application keeps running. Raises one of FAILURES."""
        operation, state = self._context.operation, self._decisions.now().state
        standby, target = (self._standbys.storage(self._key, name) for name in (point.cluster, cluster))
        async with self._standbys.lock(self._key, cluster):
            if (staged := await target.staged(operation.uid)) is not None:
                return staged
            if why := self._decisions.members.why_read_only(cluster):
                raise BackupError(why)
            await self._context.save(holds=(), message=f"{cluster} is getting {describe_point(point)}")
            if (copy := await read_copy(standby.client, *self._key, point.name)) is None:
                raise BackupError("the standby no longer has that copy")
            staying = await target.own_claims_with(dict.fromkeys(copy.claims, copy)) if cluster == point.cluster else {}
            if claims := operation.spec.claims:
                listed = {name_of(claim): claim for claim in await list_all(target.client, CLAIMS, self._key.namespace)}
                others = (name for name in listed if matches(name, state.claims) and name not in claims)
                copy, staying = copy.only(claims), {name: listed[name] for name in others}
            image = self._decisions.data.rendered(self._key, cluster)["spec"].get("image", "")
            staged = await stage(standby, copy, target, staying, image)
            await target.write_staged(operation.uid, staged)
            log.info("%s has sent %d bytes to %s", operation.title, staged.sent_bytes, cluster)
            return staged

    async def replaced_copy(self, point: Point, cluster: str) -> StandbyCopy | None:
        """Return the standby's current copy if the restore keeps all its writes, so that updates may follow it."""
        operation = self._context.operation
        if not (standby := undoing_cluster(self._decisions.now().state, point)):
            return None
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                copy = await self._standbys.storage(self._key, standby).read()
        except FAILURES as error:
            log.info("%s cannot read the standby: %s", operation.title, describe_failure(error))
            return None
        if copy is None or cluster != operation.status.source:
            return None
        is_restored = copy.name == point.name and not operation.spec.claims
        return copy if is_restored or (copy.name == operation.status.final_copy and not copy.earlier) else None


def continued_by(decider: Decider, copy: StandbyCopy) -> ReportedBackup:
    """Return the last backup before a point, which the restored claims continue. Pure."""
    known = decider.state.backup.contents if decider.state.backup and decider.operation.spec.claims else {}
    contents = known | {name: each.id for name, each in copy.contents.items()}
    time = format_time(copy.backup_time)
    return ReportedBackup(copy.backup, time, tuple(sorted(contents)), copy.origin, copy.sequence, contents=contents)


def restored_to(decider: Decider, copy: StandbyCopy, replaced: StandbyCopy | None) -> Restored:
    """Return what going back to a point loses, and how it is undone. Pure."""
    earlier, time = {name: format_time(time) for name, time in copy.earlier.items()}, format_time(copy.time)
    restored = loss_of(decider, continued_by(decider, copy), time, earlier, copy.claims, is_last=False)
    restored = replace(restored, copy_time=time, replaced_copy=replaced.name if replaced else "")
    if replaced is None or replaced.name != decider.operation.status.final_copy:
        return restored
    return replace(restored, undo=decider.undoing_command("--at", until_of(replaced)))
