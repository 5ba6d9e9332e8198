"""Back up an application."""

import contextlib
import datetime as dt
import hashlib
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import msgspec

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.applications.carrying.table import is_custom
from cluster.data.applications.changes.claims import set_contents
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.data.applications.changes.session import Session, open_session
from cluster.data.applications.changes.stopping import wait_until_unused, why_stopping_fails, workloads_using
from cluster.data.applications.claim_groups import only
from cluster.data.applications.contents import WHOLE, ClaimSet, Contents, contents_of, is_lost, is_retained
from cluster.data.applications.dead_nodes import claims_on_dead_nodes, require_live_nodes
from cluster.data.applications.hooks import active_pods, unrun_hooks
from cluster.data.applications.inventory import InventoryReader, Owner
from cluster.data.applications.objects import is_generated, runs_pods
from cluster.data.applications.operated_claims import instance_counts, is_still_wanted
from cluster.data.applications.scheduling.expected_pods import MAX_PODS, expected_pods, mounts_any
from cluster.data.applications.selection import Application, list_all, read_application
from cluster.data.applications.workloads import effective_pod, is_scaled_away, is_using, replica_claims, wanted_replicas
from cluster.data.backups.catalog import (
    Catalog,
    Record,
    can_open_record,
    forget,
    new_name,
    read_catalog,
    read_volume_record,
    with_contents,
    write_record,
)
from cluster.data.backups.history.continuity import (
    Break,
    breaks_with,
    describe_breaks,
    last_with,
    observed,
    with_earlier,
    without_accepted,
)
from cluster.data.backups.history.lines import Backup, Consistency, CurrentLine, current_line, last_good, numbered
from cluster.data.backups.history.repeats import fingerprint_of, repeated_by
from cluster.data.backups.hook_run import HookRun
from cluster.data.copies.instant.availability import Availability, availability_of
from cluster.data.copies.instant.reading import instant_copies
from cluster.data.copies.pods.manifests import Substitutes
from cluster.data.copies.pods.start import is_exclusive, why_unreadable
from cluster.data.copies.restic.cache import ResticCache
from cluster.data.copies.restic.volumes import ClaimSnapshot, Pass, Volumes
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import CLAIMS, RESTORING, SESSION, kind_of, title_of
from cluster.data.repositories.repository import Repository
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.machinery.status_errors import Forbidden
from cluster.waiting import Wait
from cluster.wording import pluralize

Report = Callable[[str], None]
WARNING = "warning: "
_STOP_SECONDS = 300
_QUICK_CHECK_BYTES = 2**30
"""The check of a repository whose backups have more would delay the report of the new one."""
_VOLUMES_WITHOUT_DATA = {"name", "configMap", "secret", "projected", "downwardAPI", "emptyDir", "ephemeral", "image"}


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRequest:
    namespace: str
    repository: Repository
    selector: Selector = field(default_factory=Selector)
    consistency: Consistency | None = None
    """None means an instant copy of each claim that allows it. Only Live accepts that other claims change meanwhile."""
    image: str = ""
    schedule: str = ""
    origin: str = ""
    """By default the UID of the namespace."""
    generation: int = 0
    retention: Mapping[str, int] = field(default_factory=dict)
    whole_history: bool = False
    """Whether retention also deletes the backups of earlier origins."""
    claims: ClaimSet = field(default_factory=ClaimSet)
    saved: SavedObjects = field(default_factory=SavedObjects)
    replaces: str = ""
    """The last good backup, or its origin, if the claims need not continue it."""
    final: str = ""
    """Identifies a request for one exact backup of claims that someone else has stopped using."""
    after: int = 0
    """A sequence number that has been used."""
    confirms: str = ""
    """The schedule's last backup, if that may stand for a new one that would only repeat it."""
    cache: ResticCache | None = None
    checks: bool = False
    """Whether to check a small repository too, which saves a second Pod."""
    is_automatic: bool = False
    """
    Whether it is one of the cluster's protection, which does not end when an application is uninstalled on purpose.

    Then the last claim may go too, and nothing expires while only an application's remains are left. No one has chosen
    its claims either, so it leaves out those that cannot be copied.
    """

    def names(self, obj: Object) -> bool:
        return (kind_of(obj) == CLAIMS.kind and name_of(obj) in self.claims) or self.saved.includes(obj)

    @property
    def selection(self) -> str:
        parts = sorted((each.key, each.operator, sorted(each.values)) for each in self.selector.requirements)
        return (
            hashlib.sha256(repr((parts, self.claims.names, self.claims.templates)).encode()).hexdigest()[:8]
            if parts or self.claims
            else ""
        )


@dataclass(frozen=True, slots=True)
class Taken:
    backup: Backup
    unrelated: Backup | None
    """It has the broken claims as they are. If no other claim is left, it is `backup` too."""
    breaks: Mapping[str, Break]
    """The claims that are lost, or do not continue the backup's parent."""
    current: CurrentLine | None
    why_not_instant: str = ""
    spared: Sequence[Backup] = ()
    """The backups of earlier origins that would have expired with `whole_history`."""
    is_only: bool = False
    """Whether the repository had no backup before."""
    backups: Sequence[Backup] = ()
    """All that the repository has after the retention, in order."""
    confirmed_at: dt.datetime | None = None
    """If set, `backup` is not new. It has all data that was written before this time."""
    is_checked: bool = False
    """Whether the repository has passed a check."""
    omission: str = ""
    """Which objects could not be read, and why."""
    unrun_hooks: str = ""
    """Which hooks were not run, and why."""
    hook_failures: Sequence[str] = ()


async def back_up(client: ApiClient, request: BackupRequest, report: Report) -> Taken:
    """Raises BackupError or ApiError unless every claim was copied. A schedule leaves out lost claims."""
    repository = request.repository.of(request.namespace)
    async with open_session(client, request.namespace) as session, contextlib.AsyncExitStack() as stack:
        application, pods = await _read(client, request, report)
        lost = {name_of(claim): Break.LOST for claim in application.claims if is_lost(claim)}
        if lost and not request.schedule:
            raise BackupError(describe_breaks(lost), "Restore the claim, or delete it.")
        claims = {
            name_of(each): each
            for each in application.claims
            if each["spec"].get("volumeName") and not is_lost(each)
            if not (request.schedule and each["metadata"].get("deletionTimestamp"))  # no Pod can mount it
        }
        # A failover after the loss of a node saves what it can. The other claims keep their files of the last backup.
        stranded = await claims_on_dead_nodes(client, claims.values()) if request.final else {}
        claims = {name: claim for name, claim in claims.items() if name not in stranded} or claims
        wanted = Consistency.STOPPED if request.final else request.consistency
        uncopied = await _uncopyable(client, request, claims, application.pods) if request.is_automatic else {}
        for why in uncopied.values():
            report(f"{WARNING}{why}, so it is left out")
        claims = {name: claim for name, claim in claims.items() if name not in uncopied}
        await require_live_nodes(client, claims.values())
        hooks = HookRun(session, request.selector, claims, wanted, lambda why: report(WARNING + why))
        await hooks.find()
        available = await _instant_claims(client, request.namespace, wanted, claims, application.pods)
        consistency = wanted or (
            Consistency.INSTANT if not available.problem else Consistency.HOOKS if hooks.pods else Consistency.LIVE
        )
        backup = Backup(
            name=new_name(request.schedule or request.namespace, utc_now()),
            time=utc_now(),
            consistency=consistency,
            origin=request.origin or application.namespace["metadata"]["uid"],
            schedule=request.schedule,
            generation=request.generation,
            selection=request.selection,
            request=request.final,
            has_workloads=_has_workload(application),
            uncopied=tuple(sorted(uncopied)),
        )
        report(f"Copying {pluralize(len(claims), 'claim')} to {repository.location}")
        copy = _Copy(session, replace(request, consistency=wanted), application, pods, claims, report, hooks)
        substitutes = await stack.enter_async_context(copy.taking_instant_copies(available))
        if consistency is Consistency.INSTANT:
            backup = msgspec.structs.replace(backup, until=utc_now())
        await stack.enter_async_context(session.watching_nodes())
        await copy.begin(substitutes)
        backup, omission = await copy.keep_unread(backup)
        unrun = unrun_hooks(active_pods(application.pods, request.selector, claims), wanted is not Consistency.STOPPED)
        for warning in filter(None, (omission, unrun)):
            report(WARNING + warning)
        backup = msgspec.structs.replace(backup, fingerprint="" if lost else await copy.fingerprint(backup))
        backups = list(copy.catalog.backups)
        confirmed_at, unrelated, breaks = None, None, dict[str, Break]()
        if repeated := await copy.repeated_by(backup):
            backup, confirmed_at = repeated, backup.time
        else:
            backup, record = await copy.run(backup, substitutes)
            backup, unrelated, breaks = await copy.complete(numbered(backup, backups, request.after), record)
            backups.append(backup)
        is_vacant = request.is_automatic and not backup.has_workloads
        retention = {} if request.final or is_vacant else request.retention
        spared = [] if request.whole_history else copy.catalog.expired_earlier(backup, retention)
        try:
            expired = copy.catalog.expired(backup, retention, whole_history=request.whole_history)
            await forget(copy.volumes.restic, expired)
            deleted = {name for snapshot in expired if "record" in snapshot.tags for name in snapshot.values("name")}
        except BackupError as error:
            deleted = set()
            report(f"{WARNING}expired backups were not deleted: {error}")
        if stranded and backup.is_in_line:
            breaks = {name: why for name, why in breaks.items() if name not in stranded}
            unrelated = unrelated if breaks else None
        breaks |= {name: why for name, why in lost.items() if copy.needs(name)}
        if request.cache and not request.final:
            await request.cache.copy_from(copy.volumes.restic)
        line, is_only = current_line(backups, request.schedule), len(backups) == 1 and not repeated
        left = [entry for entry in backups if entry.name not in deleted]
        taken = Taken(backup, unrelated, breaks, line, available.problem, spared, is_only, left, confirmed_at)
        taken = replace(taken, omission=omission, unrun_hooks=unrun, hook_failures=hooks.failures)
        if request.checks and sum(entry.bytes for entry in left) <= _QUICK_CHECK_BYTES:
            with contextlib.suppress(BackupError):  # the schedule then repeats the check, and reports its error
                await copy.volumes.restic.run("check", "--no-lock")
                return replace(taken, is_checked=True)
        return taken


def _has_workload(application: Application) -> bool:
    return any(map(runs_pods, application.objects)) or any(SESSION not in labels_of(pod) for pod in application.pods)


async def _uncopyable(
    client: ApiClient, request: BackupRequest, claims: Mapping[str, Object], pods: Sequence[Object]
) -> dict[str, str]:
    """Return why each claim cannot be copied that can neither be read in place nor has an instant copy."""
    running = [] if request.consistency is Consistency.STOPPED else pods
    found = {name: why for name, claim in claims.items() if (why := why_unreadable(claim, running))}
    if found and request.consistency is not Consistency.INSTANT:
        copied = (await _instant_claims(client, request.namespace, request.consistency, claims, pods)).claims
        return {name: why for name, why in found.items() if name not in copied}
    return {}


async def _instant_claims(
    client: ApiClient, namespace: str, wanted: Consistency | None, claims: Mapping[str, Object], pods: Sequence[Object]
) -> Availability:
    """Return the claims to copy at one instant. Hooks takes no VolumeSnapshots, which can cost money and quota."""
    if wanted in (Consistency.LIVE, Consistency.STOPPED):
        return Availability()
    available = await availability_of(client, namespace, claims, pods)
    if available.problem and wanted is Consistency.INSTANT:
        raise BackupError(available.problem, "Change that, or choose another consistency.")
    return Availability(available.local) if wanted is Consistency.HOOKS else available


async def why_not_instant(client: ApiClient, request: BackupRequest) -> str:
    """Return why a backup would have to read some claim in place. Raises BackupError or ApiError."""
    application, _ = await _read(client, request, lambda _: None)
    claims = {
        name_of(each): each for each in application.claims if each["spec"].get("volumeName") and not is_lost(each)
    }
    return (await availability_of(client, request.namespace, claims, application.pods)).problem


class _Copy:
    volumes: Volumes
    catalog: Catalog
    """The repository when it was last read."""

    def __init__(
        self,
        session: Session,
        request: BackupRequest,
        application: Application,
        pods: Sequence[Object],
        claims: Mapping[str, Object],
        report: Report,
        hooks: HookRun,
    ) -> None:
        self._session, self._request, self._application = session, request, application
        self._pods, self._claims, self._report = pods, claims, report
        self._client, self._namespace = session.client, session.namespace
        self._stops = request.consistency is Consistency.STOPPED
        self._shared = [name for name, claim in claims.items() if not (self._stops and is_exclusive(claim))]
        self._hooks = hooks
        self._workloads: list[Object] = []

    @contextlib.asynccontextmanager
    async def taking_instant_copies(self, available: Availability) -> AsyncIterator[Substitutes]:
        """Take them between the hooks. If there are other claims, the post hooks wait until those have been read."""

        async def when_taken() -> None:
            if available.claims >= self._claims.keys():
                await self._hooks.run_post()

        if available.claims:
            await self._hooks.run_pre()
        async with instant_copies(self._session, self._claims, available, when_taken) as substitutes:
            yield substitutes

    async def begin(self, substitutes: Substitutes) -> None:
        """Find what the copy will interrupt, mount the claims that Pods can share, and read the repository."""
        request, groups = self._request, only(self._application.groups, self._shared)
        if self._stops and not request.final:
            self._workloads = await workloads_using(self._client, self._namespace, self._claims)
        repository = request.repository.of(self._namespace)
        self.volumes = await Volumes.mount(self._session, groups, repository, request.image, substitutes=substitutes)
        if request.cache:
            await request.cache.copy_to(self.volumes.pods)
        await self._read_history()

    async def keep_unread(self, backup: Backup) -> tuple[Backup, str]:
        """Take the objects that cannot be read from the previous backup. Return the backup, and what it lacks."""
        application, unread = self._application, self._application.unread
        if not unread:
            return backup, ""
        backup, previous = msgspec.structs.replace(backup, unread=unread.names), self._previous(backup)
        lacking, note = {*application.lacks((*self._request.saved.kinds, *(previous.lacking if previous else ())))}, ""
        if previous and (previous.lacking or previous.unread != backup.unread):
            try:
                record = await read_volume_record(
                    self.volumes.restic, self.catalog.backups[previous], None, unread.scopes
                )
            except BackupError as error:  # the files matter more
                lacking, note = {*backup.unread}, f"; those of backup {previous.name} cannot be kept either: {error}"
            else:
                earlier = [obj for obj in record.objects if unread.hides(kind_of(obj))]
                self._application = replace(application, objects=[*application.objects, *earlier])
                # A group is listed if a record could not be read, and then only an older backup has its objects.
                lacking |= {*unread.among(map(kind_of, earlier)), *(set(previous.lacking) & set(backup.unread))}
                note = f"; it has {pluralize(len(earlier), 'such object')} from the previous backup" * bool(earlier)
        backup = msgspec.structs.replace(backup, lacking=tuple(sorted(lacking)))
        if lacking:
            why = f"the backup lacks the current objects of {', '.join(backup.lacking)}{note}"
            return backup, f"{why}; these cannot be read: {unread}"
        return backup, f"the backup lacks any objects of {unread}; the application is not known to have some"

    def _previous(self, backup: Backup) -> Backup | None:
        """Return the last good backup of the same objects."""
        backups = list(self.catalog.backups)
        if backup.schedule:
            return last_good(backups, backup.schedule, backup.origin, backup.generation)
        same = [entry for entry in backups if (entry.origin, entry.selection) == (backup.origin, backup.selection)]
        return next((entry for entry in reversed(same) if entry.is_in_line), None)

    async def fingerprint(self, backup: Backup) -> str:
        """Return an empty one if a hook or a stop follows, because the application may write its data only then."""
        if not backup.schedule or self._stops or self._hooks.pods or backup.consistency is Consistency.HOOKS:
            return ""
        application = self._application
        pods = expected_pods(application.objects, self._pods, self._claims)
        objects = application.namespace, *application.objects, *pods
        return fingerprint_of(backup, objects, await self.volumes.fingerprints())

    async def repeated_by(self, backup: Backup) -> Backup | None:
        """Return the last backup if the new one would only repeat it, and the repository still has it."""
        last = repeated_by(backup, list(self.catalog.backups), self._request.confirms)
        return last if last and await can_open_record(self.volumes.restic, self.catalog.backups[last]) else None

    async def run(self, backup: Backup, substitutes: Substitutes) -> tuple[Backup, Record]:
        """Copy the files. Return the backup with the time at which the last pass began."""
        session, request, application, claims = self._session, self._request, self._application, self._claims
        repository, groups = request.repository.of(self._namespace), only(application.groups, claims)
        stops, workloads, hooks = self._stops, self._workloads, self._hooks
        instant = {*substitutes.copied, *substitutes.clones}
        if workloads or (hooks.pods and not hooks.has_begun):
            # Most data is copied before the application is interrupted.
            await self.volumes.back_up([*backup.tags(), "preliminary"])
        if not instant:
            backup = msgspec.structs.replace(backup, time=utc_now())
        await hooks.run_pre()
        if workloads:
            await self._stop(workloads)
        generations = await self._stopped_generations(_STOP_SECONDS) if stops else {}
        if request.final:
            backup = msgspec.structs.replace(backup, time=utc_now())
        if len(self._shared) < len(claims):
            await session.delete_pods(wait=True)
            passes, self.volumes = self.volumes.passes, await Volumes.mount(session, groups, repository, request.image)
            self.volumes.passes = passes
        await self._require_same_claims()
        snapshots, changed = await self._read_in_place(backup, instant)
        backup = msgspec.structs.replace(backup, until=backup.until or utc_now())
        if stops and await self._stopped_generations(0) != generations:
            raise BackupError("a stopped workload was changed during the copy", reason=Reason.CLAIM_IN_USE)
        await hooks.run_post()
        await session.resume()
        snapshots |= await self.volumes.back_up(backup.tags(), live=False, claims=instant)
        results = {"changed": tuple(changed), "hooks": hooks.has_begun, "hook_failed": bool(hooks.failures)}
        backup = msgspec.structs.replace(backup, **results)
        return backup, Record(
            namespace=application.namespace,
            objects=application.objects,
            cluster_objects=application.cluster_objects,
            groups=groups,
            snapshots=snapshots,
            as_root=self.volumes.restic.is_root,
            pods=expected_pods(application.objects, self._pods, claims),
        )

    async def _read_in_place(self, backup: Backup, instant: set[str]) -> tuple[dict[str, ClaimSnapshot], list[str]]:
        """Copy the claims that have no instant copy. Return their snapshots, and those that must not have changed."""
        claims, exact = self._claims.keys() - instant, bool(self._hooks.pods)
        if self._request.consistency in (Consistency.STOPPED, Consistency.LIVE):
            return await self.volumes.back_up(backup.tags(), live=not self._stops, exact=exact, claims=claims), []
        # A database can have its tables on one claim, and its log on another.
        users = [pod for pod in self._application.pods if is_using(pod, instant)]
        beside = [claim for claim in claims if any(is_using(pod, [claim]) for pod in users)]
        return await self.volumes.back_up_checked(backup.tags(), claims, exact=exact, beside_copies=beside)

    async def _stop(self, workloads: Sequence[Object]) -> None:
        """Let Jobs finish while the application still runs. Meanwhile, their CronJobs start no others."""
        client, namespace = self._client, self._namespace
        await self._session.stop(obj for obj in workloads if obj["kind"] == "CronJob")
        if why := await why_stopping_fails(client, namespace, self._claims, workloads):
            self._report(f"Waiting, because {why}")
            obstacle = partial(why_stopping_fails, client, namespace, self._claims, workloads)
            if why := await Wait(_STOP_SECONDS).last_obstacle(obstacle):
                why = f"the application was not stopped, because after {_STOP_SECONDS} s, {why}"
                raise BackupError(why, "Back up at another time, or with another consistency.", Reason.CLAIM_IN_USE)
        self._report(f"Stopping {', '.join(map(title_of, workloads))}")
        await self._session.stop(await workloads_using(client, namespace, self._claims))

    async def _read_history(self) -> None:
        await self.volumes.prepare()
        self.catalog = await read_catalog(self.volumes.restic)
        for name, claim in self._claims.items():
            if previous := last_with(list(self.catalog.backups), contents_of(claim)):
                snapshot = self.catalog.snapshot_of(previous, name)
                self.volumes.passes[name] = Pass(snapshot, previous.contents_of(name).read)

    async def _require_same_claims(self) -> None:
        """A claim can be replaced until a Pod has mounted it."""
        claims = {name_of(claim): claim for claim in await list_all(self._client, CLAIMS, self._namespace)}
        for name, claim in self._claims.items():
            if name not in claims or is_lost(claims[name]) or contents_of(claims[name]).id != contents_of(claim).id:
                raise BackupError(f"claim {name} was replaced or lost while the backup began")

    async def complete(self, backup: Backup, record: Record) -> tuple[Backup, Backup | None, dict[str, Break]]:
        """Write the records. Return the backup, the unrelated one, and the claims that do not continue the parent."""
        restic, parent = self.volumes.restic, await self._parent(backup)
        backup, breaks = await self._relate(backup, parent)
        if parent and self._request.final:
            record = await self._with_stopped_pods(parent, record)
        good = with_earlier(backup, parent, breaks) if parent and breaks else None
        if parent is None or good is None:
            backup = await write_record(restic, backup, record)
            return backup, backup if breaks else None, breaks
        unrelated = await write_record(restic, msgspec.structs.replace(backup, name=f"{backup.name}-as-found"), record)
        good = await write_record(restic, good, await self._with_files_of(parent, breaks, record))
        self.catalog = await read_catalog(restic)  # retention must see the snapshots that the new records need
        return good, unrelated, breaks

    async def _relate(self, backup: Backup, parent: Backup | None) -> tuple[Backup, dict[str, Break]]:
        """Return the backup with its contents and its parent, and the claims that do not continue the parent."""
        request, backups, contents = self._request, list(self.catalog.backups), []
        for name, files in sorted((await self.volumes.survey()).items()):
            entry = observed(self._claims[name], files, backups, parent)
            await self._record_if_emptied(entry)
            contents.append(msgspec.structs.replace(entry, read=self.volumes.passes[name].read))
        backup = msgspec.structs.replace(backup, contents=tuple(contents))
        if parent is None:
            return backup, {}
        needed = [name for name in parent.claims if self.needs(name) and name not in backup.uncopied]
        is_uninstalled = request.is_automatic and not needed
        breaks = {} if is_uninstalled else breaks_with(parent, self._claims, contents, needed, backups)
        is_new_line = request.replaces == parent.origin != backup.origin
        breaks = {} if is_new_line else without_accepted(breaks, parent, request.replaces, backups)
        return msgspec.structs.replace(backup, parent=parent.name, unrelated=bool(breaks)), breaks

    async def _read_record_of(self, backup: Backup) -> Record:
        snapshot = next(snapshot for entry, snapshot in self.catalog.backups.items() if entry.name == backup.name)
        return await read_volume_record(self.volumes.restic, snapshot)

    async def _with_stopped_pods(self, parent: Backup, record: Record) -> Record:
        """
        Return the record with the parent's Pods for the claims that none of its own mounts.

        An operator deletes its Pods before a last backup, and no template has their rules. Without them, a restore
        could put a volume on a node where its Pod cannot run.
        """
        needed = filter(self.needs, parent.claims)
        if not (unmounted := [name for name in needed if not any(mounts_any(pod, [name]) for pod in record.pods)]):
            return record
        try:
            earlier = await self._read_record_of(parent)
        except BackupError as error:  # the last writes matter more
            self._report(f"{WARNING}the backup lacks the scheduling rules of stopped Pods: {error}")
            return record
        known = set(map(name_of, record.pods))
        stopped = [pod for pod in earlier.pods if mounts_any(pod, unmounted) and name_of(pod) not in known]
        return msgspec.structs.replace(record, pods=[*stopped, *record.pods][:MAX_PODS])

    async def _with_files_of(self, parent: Backup, claims: Collection[str], record: Record) -> Record:
        """Return the record with the parent's manifests and snapshots of these claims."""
        earlier = await self._read_record_of(parent)
        objects = [obj for obj in record.objects if kind_of(obj) != CLAIMS.kind or name_of(obj) not in claims]
        objects += [claim for claim in earlier.objects if name_of(claim) in claims]
        snapshots = record.snapshots | {name: earlier.snapshots[name] for name in claims}
        groups = only(replace(self._application, objects=objects).groups, snapshots)
        return msgspec.structs.replace(record, objects=objects, groups=groups, snapshots=snapshots)

    def _stands_alone(self, backup: Backup) -> bool:
        """Return whether the origin has no generation, as those that 0.2.0 has begun. It continues no other."""
        return bool(self._request.origin) and not backup.generation

    async def _parent(self, backup: Backup) -> Backup | None:
        parent = last_good(list(self.catalog.backups), backup.schedule, backup.origin, backup.generation)
        if not backup.schedule or parent is None or (self._stands_alone(backup) and parent.origin != backup.origin):
            return None
        if parent.sequence or not parent.claims:
            return parent
        return with_contents(parent, await self._read_record_of(parent))

    async def _record_if_emptied(self, contents: Contents) -> None:
        claim = self._claims[contents.claim]
        if contents.id != contents_of(claim).id:
            self._report(WARNING + describe_breaks({contents.claim: Break.EMPTIED}))
            with contextlib.suppress(Forbidden):  # then the next backup comes to the same conclusion
                await set_contents(self._client, claim, contents)

    def needs(self, claim: str) -> bool:
        """Return whether the application is incomplete without a claim, which may not exist."""
        request, application = self._request, self._application
        if is_scaled_away(claim, application.objects):
            return False
        if claim in (*request.claims.names, *map(name_of, application.claims)):
            return True
        if claim in application.excluded_claims or not request.claims.includes(claim):
            return False
        counts = {name_of(obj): {*instance_counts(obj.get("spec"))} for obj in application.objects if is_custom(obj)}
        used = {
            name for name in self._claims if request.final or any(is_using(pod, [name]) for pod in application.pods)
        }
        if is_still_wanted(claim, counts, used):
            return True
        users = (*application.objects, *(pod for pod in application.pods if is_using(pod, [claim])))
        # For a final backup, an operator may have stopped its StatefulSet without recording the replicas.
        return any(
            replica_claims(obj, [claim]) and (request.final or obj["kind"] != "StatefulSet" or wanted_replicas(obj))
            for obj in users
        )

    async def _stopped_generations(self, seconds: float) -> dict[str, int]:
        """Wait until no Pod uses the claims. If the generations stay the same, no workload was started in between."""
        await wait_until_unused(self._client, self._namespace, self._claims, seconds)
        workloads = [] if self._request.final else await workloads_using(self._client, self._namespace, self._claims)
        return {obj["metadata"]["uid"]: obj["metadata"]["generation"] for obj in workloads}


async def objects_to_back_up(client: ApiClient, request: BackupRequest) -> list[Object]:
    """Return the objects that a backup would have now. Raises BackupError or ApiError."""
    return (await _read(client, request, lambda _: None))[0].objects


async def _with_inventory(client: ApiClient, application: Application) -> tuple[Application, list[Object]]:
    """Return the application with the claims that operators have created for its objects, and its Pods."""
    owners = {Owner(obj["apiVersion"].rpartition("/")[0], obj["kind"], name_of(obj)) for obj in application.objects}
    selected = set(map(name_of, application.claims))
    unread = set(map(Owner._make, application.unread_owners))  # the selector may match them, so their claims count
    claims, workloads = await InventoryReader(name_of(application.namespace), unread).read_members(
        client, owners | unread, lambda claim: name_of(claim) in selected
    )
    found = [claim for claim in claims if name_of(claim) not in selected and not is_generated(claim)]
    pods = [pod for workload in workloads for pod in workload.pods]
    return replace(application, objects=[*application.objects, *found]), pods


async def _read(client: ApiClient, request: BackupRequest, report: Report) -> tuple[Application, list[Object]]:
    # The author of a schedule may have no right to read cluster-scoped objects.
    application = await read_application(
        client, request.namespace, request.selector, cluster_scoped=not request.schedule, also=request.names
    )
    application, pods = await _with_inventory(client, application)
    left_out = {request.repository.claim}
    # A scale-down marks claims as retained too, although their replicas may return. A dead node must not fail the rest.
    away = [
        each for each in filter(is_retained, application.claims) if is_scaled_away(name_of(each), application.objects)
    ]
    idle = set(map(name_of, away)).difference(await claims_on_dead_nodes(client, away))
    for claim in application.claims:
        name = name_of(claim)
        # After a move, the schedule can begin before the workload has taken its claim into use.
        was_moved = any(copied == WHOLE for _, copied in contents_of(claim).ancestors[:1])
        is_named = name in request.claims and bool(request.final or was_moved or name in idle)
        if request.final and not request.claims and not is_scaled_away(name, application.objects):
            # A stop marks a StatefulSet's claims as retained, and the schedule of an operator may name no claim.
            is_named = any(replica_claims(obj, [name]) for obj in application.objects)
        is_needed = is_named or any(is_using(pod, [name]) for pod in application.pods)
        if not request.claims.includes(name) or (is_retained(claim) and not is_needed):
            left_out.add(name)
    objects = [obj for obj in application.objects if kind_of(obj) != CLAIMS.kind or name_of(obj) not in left_out]
    application = replace(application, objects=objects)
    if not objects:
        raise BackupError(f"no object in namespace {request.namespace} matches the selector")
    for claim in application.claims:
        if RESTORING in annotations_of(claim):
            advice = f"Finish the restore, or remove the annotation {RESTORING}."
            raise BackupError(f"claim {name_of(claim)} is only partly restored", advice)
    for obj in objects:
        if replica_claims(obj, [request.repository.claim]):
            raise BackupError(f"{title_of(obj)} uses the claim of the repository, which cannot be backed up to itself")
    for warning in (*application.warnings, *_omissions(application, request)):
        report(WARNING + warning)
    return application, pods


def _omissions(application: Application, request: BackupRequest) -> Iterator[str]:
    for name in sorted(set(request.claims.names).difference(map(name_of, application.claims))):
        yield f"claim {name} does not exist, or is excluded or retained"
    secrets = {name_of(obj) for obj in application.objects if kind_of(obj) == "Secret"}
    for name in sorted(set(request.saved.secrets) - secrets):
        yield f"Secret {name} does not exist or is excluded"
    if excess := request.saved.excess(application.objects):
        lacking = f"{pluralize(len(excess), 'object')}, such as {title_of(excess[-1])}"
        yield f"savedObjects selects more than a failover restores, so it would lack {lacking}"
    for claim in application.claims:
        if not claim["spec"].get("volumeName") and not request.is_automatic:
            yield f"claim {name_of(claim)} has no volume yet, so it has no files"
        elif request.schedule and claim["metadata"].get("deletionTimestamp"):
            yield f"claim {name_of(claim)} is being deleted, so its files cannot be copied"
    # An agent that reads its node is no news to someone who backs up everything.
    for obj in (each for each in application.objects if each["kind"] != "DaemonSet" or not request.is_automatic):
        for volume in effective_pod(obj)["spec"].get("volumes") or ():
            if volume.keys() - _VOLUMES_WITHOUT_DATA - {"persistentVolumeClaim"}:
                yield f"volume {volume['name']} of {title_of(obj)} is not a claim, so its files are not included"
