"""Restore the claims of a backup with their files, and then its other objects. It can be repeated."""

import contextlib
import datetime as dt
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import NAMESPACES, named
from cluster.api.storage.claims import class_of_claim, class_of_volume
from cluster.backups.backup import WARNING, Report
from cluster.backups.catalog import (
    Backup,
    Consistency,
    Record,
    new_name,
    open_repository,
    read_catalog,
    read_record,
    write_record,
)
from cluster.backups.claim_groups import ClaimGroup, only
from cluster.backups.creation import Created, create_objects, missing_objects
from cluster.backups.errors import BackupError, Reason
from cluster.backups.kinds import CLAIMS, RESTORED, RESTORING, kind_of, title_of
from cluster.backups.privileges import is_privileged, untrusted_labels, violates_baseline
from cluster.backups.repository import Repository
from cluster.backups.selection import list_all
from cluster.backups.session import Session, open_session
from cluster.backups.stopping import pods_using, start_workloads, stopped_workloads, wait_until_unused, workloads_using
from cluster.backups.volumes import Volumes
from cluster.backups.workloads import is_replica_claim
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import Forbidden
from cluster.wording import pluralize

_ACCOUNT = "ServiceAccount default"
_INVALID_MARK = "invalid"
"""Replaces the value of RESTORING. The files are still incomplete, but no restore may treat them as its own."""
_CLASSES = named("storageclasses.storage.k8s.io")
_CLUSTER_ROLES = named("clusterroles.rbac.authorization.k8s.io")


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreRequest:
    namespace: str
    source_namespace: str
    repository: Repository
    backup: str = ""
    """By default the newest that matches the following fields."""
    schedule: str = ""
    origin: str = ""
    before: dt.datetime | None = None
    claims: Sequence[str] = ()
    claim_templates: Sequence[str] = ()
    needs_files: bool = False
    storage_classes: Mapping[str, str] = field(default_factory=dict)
    overwrite: bool = False
    """Whether existing files are backed up and then replaced."""
    image: str = ""

    def matches(self, backup: Backup) -> bool:
        return (
            (backup.name == self.backup if self.backup else not backup.replaced)
            and self.schedule in ("", backup.schedule)
            and self.origin in ("", backup.origin)
            and (self.before is None or backup.time <= self.before)
            and bool(backup.claims or not self.needs_files)
            and set(self.claims) <= set(backup.claims)
            and all(any(is_replica_claim(claim, prefix) for claim in backup.claims) for prefix in self.claim_templates)
        )

    def includes(self, claim: str) -> bool:
        is_named = claim in self.claims or any(is_replica_claim(claim, prefix) for prefix in self.claim_templates)
        return is_named or not (self.claims or self.claim_templates)


@dataclass(frozen=True, slots=True)
class Restored:
    backup: Backup
    objects: Created
    previous_data: str
    """The name of the backup with the replaced files, if there were any."""


async def find_backup(client: ApiClient, request: RestoreRequest) -> tuple[Backup, Record]:
    repository = request.repository.of(request.source_namespace)
    async with open_repository(client, request.namespace, repository, request.image, for_restore=True) as restic:
        for backup, snapshot in reversed((await read_catalog(restic)).backups.items()):
            if request.matches(backup):
                return backup, await read_record(restic, snapshot)
    raise BackupError(f"{repository.location} has no matching backup {request.backup}".strip(), reason=Reason.NO_BACKUP)


async def restore_application(
    client: ApiClient, request: RestoreRequest, report: Report, *, privileged: bool = False
) -> Restored:
    """Existing objects stay as they are. Workloads that use the claims are stopped until their files are complete."""
    namespace = request.namespace
    await invalidate_marks(client, namespace)
    backup, record = await find_backup(client, request)
    report(f"Restoring backup {backup.name}")
    shared = await _missing_cluster_objects(client, record, namespace, report)
    skipped = []
    if not privileged:
        skipped = await _reject_privileged(client, [*shared, *record.objects], record.groups, namespace)
        _drop_namespace_labels(shared, report)
    wanted = [obj for obj in (*shared, *record.objects) if obj not in skipped]
    await create_objects(client, [obj for obj in shared if obj["kind"] in ("Namespace", _CLASSES.kind)], namespace)
    async with open_session(client, namespace) as session:
        claims = (
            list(record.snapshots) if request.overwrite else await _unrestored(session, record.snapshots, backup.name)
        )
        for claim in sorted(record.snapshots.keys() - set(claims)):
            report(f"{WARNING}claim {claim} keeps its files, because it was already restored from this backup")
        await invalidate_marks(client, namespace, also=claims if request.overwrite else ())
        running = [pod for pod in await pods_using(client, namespace, claims) if pod["spec"].get("nodeName")]
        if running and not request.overwrite:
            raise BackupError(f"a claim exists and is in use by Pod {name_of(running[0])}", reason=Reason.EXISTING_DATA)
        await session.stop(await workloads_using(client, namespace, claims))
        await wait_until_unused(client, namespace, claims)
        created = await _create_claims(client, request, record)
        previous = await _restore_files(session, request, record, only(record.groups, claims), backup.name, report)
        try:
            objects = await create_objects(client, wanted, namespace, request.storage_classes)
        finally:
            await start_workloads(client, await stopped_workloads(client, namespace, record.snapshots))
    created += [title_of(obj) for obj in shared if obj["kind"] == _CLASSES.kind]
    existing = [title for title in objects.existing if title not in (*created, f"Namespace {namespace}", _ACCOUNT)]
    return Restored(backup, Created(created + objects.created, [*existing, *map(title_of, skipped)]), previous)


async def restore_volumes(client: ApiClient, request: RestoreRequest, record: Record, mark: str, report: Report) -> str:
    """Restore each claim once per `mark`, ID/BACKUP. Return the name of the backup with the replaced files, if any."""
    async with open_session(client, request.namespace) as session:
        claims = await _unrestored(session, filter(request.includes, record.snapshots), mark)
        await _require_unused(session, claims)
        await _create_claims(client, request, record)
        return await _restore_files(session, request, record, only(record.groups, claims), mark, report)


async def invalidate_marks(client: ApiClient, namespace: str, also: Collection[str] = ()) -> None:
    """Make the files of partly restored claims count as existing data, if a Pod uses them or they are in `also`."""
    for claim in await list_all(client, CLAIMS, namespace):
        name, mark = name_of(claim), annotations_of(claim).get(RESTORING)
        if mark not in (None, _INVALID_MARK) and (name in also or await pods_using(client, namespace, [name])):
            metadata = {
                "resourceVersion": claim["metadata"]["resourceVersion"],
                "annotations": {RESTORING: _INVALID_MARK},
            }
            await client.patch(CLAIMS, name, {"metadata": metadata}, namespace=namespace)


async def _require_unused(session: Session, claims: Collection[str]) -> None:
    try:
        await wait_until_unused(session.client, session.namespace, claims, 0)
    except BackupError:
        await invalidate_marks(session.client, session.namespace, also=claims)
        raise


def _drop_namespace_labels(objects: Iterable[Object], report: Report) -> None:
    for obj in objects:
        if kind_of(obj) == "Namespace" and (labels := untrusted_labels(obj)):
            report(f"{WARNING}the namespace is created without these labels, which could grant access: {labels}")
            for key in labels:
                del obj["metadata"]["labels"][key]


async def _missing_cluster_objects(client: ApiClient, record: Record, namespace: str, report: Report) -> list[Object]:
    missing = await missing_objects(client, [record.namespace], namespace)
    try:
        return missing + await missing_objects(client, record.cluster_objects, namespace)
    except Forbidden as error:
        report(f"{WARNING}cluster-scoped objects are not restored: {error}")
        return missing


async def _reject_privileged(
    client: ApiClient, objects: Sequence[Object], groups: Sequence[ClaimGroup], namespace: str
) -> list[Object]:
    """Return the privileged objects that exist. They must not be created even if they are deleted meanwhile."""
    try:
        rules = (await client.get(_CLUSTER_ROLES, "admin")).get("rules") or []
    except Forbidden:  # not a cluster administrator, so the API server sets the limits
        return []
    privileged = [obj for obj in objects if is_privileged(obj, rules)]
    titles = list(map(title_of, await missing_objects(client, privileged, namespace)))
    if any(violates_baseline({"spec": {"securityContext": {"seLinuxOptions": group.selinux}}}) for group in groups):
        titles.append("the SELinux options of its claims")
    if titles:
        why = f"the backup exceeds the role admin or the Pod Security level baseline: {', '.join(titles)}"
        raise BackupError(why, "If you trust everyone who can write to the repository, use --privileged.")
    return privileged


async def _claims(session: Session) -> dict[str, Object]:
    return {name_of(claim): claim for claim in await list_all(session.client, CLAIMS, session.namespace)}


async def _unrestored(session: Session, names: Iterable[str], mark: str) -> list[str]:
    claims = await _claims(session)
    return [name for name in names if annotations_of(claims.get(name, {})).get(RESTORED) != mark]


async def _create_claims(client: ApiClient, request: RestoreRequest, record: Record) -> list[str]:
    wanted = [obj for obj in record.objects if kind_of(obj) == CLAIMS.kind and request.includes(name_of(obj))]
    missing = await missing_objects(client, wanted, request.namespace)
    with contextlib.suppress(Forbidden):  # without this check, the copy Pod reports the problem later
        classes = {name_of(entry) for entry in await list_all(client, _CLASSES)}
        classes |= {class_of_volume(volume) for volume in await list_all(client, named("persistentvolumes"))}
        for claim in missing:
            name = request.storage_classes.get(class_of_claim(claim), class_of_claim(claim))
            if name and name not in classes:
                why = f"claim {name_of(claim)} needs the StorageClass {name}, which does not exist"
                raise BackupError(why, "Create the class, or map it to another one.")
    return (await create_objects(client, missing, request.namespace, request.storage_classes)).created


async def _restore_files(
    session: Session, request: RestoreRequest, record: Record, groups: list[ClaimGroup], mark: str, report: Report
) -> str:
    if not (names := [claim for group in groups for claim in group.claims]):
        return ""
    report(f"Copying the files of {pluralize(len(names), 'claim')}")
    await session.delete_pods(wait=True)  # those of a killed restore may still be writing
    repository = request.repository.of(request.source_namespace)
    volumes = await Volumes.mount(session, groups, repository, request.image, writable=True)
    if record.as_root and not volumes.restic.is_root:
        report(f"{WARNING}Pods cannot run as root in this namespace, so all files will belong to the workload's user")
    await _require_unused(session, names)
    claims, previous = await _claims(session), ""
    begun = {
        name for name in names if _restore_id(annotations_of(claims[name]).get(RESTORING, "")) == _restore_id(mark)
    }
    if used := [name for name in await volumes.claims_with_data() if name not in begun]:
        if not request.overwrite:
            raise BackupError(f"claim {used[0]} already has files", reason=Reason.EXISTING_DATA)
        own = volumes.using(request.repository.of(request.namespace))
        previous = await _save(session, own, groups, [claims[name] for name in names])
        report(f"Saved the existing files as backup {previous}")
    await _require_unused(session, names)
    await session.cancel_resume()  # a workload must not start with a part of its files
    await _annotate(session, names, {RESTORING: mark, RESTORED: None})
    try:
        await volumes.restore({name: record.snapshots[name] for name in names})
    except BackupError as error:
        also = names if error.reason is Reason.CLAIM_IN_USE else []
        await invalidate_marks(session.client, session.namespace, also)
        advice = f"{error.next_step} The files are incomplete, so do not start the workload before a restore succeeds."
        raise BackupError(error.why, advice.strip(), error.reason) from error
    await _annotate(session, names, {RESTORING: None, RESTORED: mark})
    await session.delete_pods(wait=True)  # they hold the workload's share of the node and of the quota
    return previous


def _restore_id(mark: str) -> str:
    return mark.partition("/")[0]


async def _save(session: Session, volumes: Volumes, groups: list[ClaimGroup], claims: list[Object]) -> str:
    namespace, now = await session.client.get(NAMESPACES, session.namespace), utc_now()
    name, origin = new_name("replaced", now), namespace["metadata"]["uid"]
    backup = Backup(name=name, time=now, consistency=Consistency.STOPPED, origin=origin, replaced=True)
    snapshots = await volumes.back_up(backup.tags(), live=False)
    record = Record(
        namespace=namespace, objects=claims, groups=groups, snapshots=snapshots, as_root=volumes.restic.is_root
    )
    return (await write_record(volumes.restic, backup, record)).name


async def _annotate(session: Session, claims: Collection[str], annotations: Mapping[str, str | None]) -> None:
    for claim in claims:
        await session.client.patch(
            CLAIMS, claim, {"metadata": {"annotations": annotations}}, namespace=session.namespace
        )
