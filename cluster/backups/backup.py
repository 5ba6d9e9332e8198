"""Back up an application."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace

import msgspec

from cluster.api.resources import PODS
from cluster.backups.catalog import Backup, Consistency, Record, delete_snapshots, new_name, read_catalog, write_record
from cluster.backups.claim_groups import only
from cluster.backups.errors import BackupError, Reason
from cluster.backups.hooks import pods_with_hooks, require_same_processes
from cluster.backups.kinds import CLAIMS, RESTORING, kind_of, title_of
from cluster.backups.pod_start import is_exclusive
from cluster.backups.repository import Repository
from cluster.backups.retention import expired
from cluster.backups.selection import Application, list_all, read_application
from cluster.backups.session import Session, open_session
from cluster.backups.stopping import wait_until_unused, workloads_using
from cluster.backups.volumes import Volumes
from cluster.backups.workloads import pod_of, replica_claims
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.wording import pluralize

Report = Callable[[str], None]
WARNING = "warning: "
_VOLUMES_WITHOUT_DATA = {"name", "configMap", "secret", "projected", "downwardAPI", "emptyDir", "ephemeral", "image"}


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRequest:
    namespace: str
    repository: Repository
    selector: Selector = field(default_factory=Selector)
    consistency: Consistency = Consistency.LIVE
    image: str = ""
    schedule: str = ""
    origin: str = ""
    """By default the UID of the namespace."""
    retention: Mapping[str, int] = field(default_factory=dict)


async def back_up(client: ApiClient, request: BackupRequest, report: Report) -> Backup:
    """Raises BackupError or ApiError unless every claim was copied."""
    repository = request.repository.of(request.namespace)
    async with open_session(client, request.namespace) as session:
        application = await _read(client, request)
        for warning in (*application.warnings, *_omissions(application)):
            report(WARNING + warning)
        claims = {name_of(claim): claim for claim in application.claims if claim["spec"].get("volumeName")}
        groups = only(application.groups, claims)
        backup = Backup(
            name=new_name(request.schedule or request.namespace, utc_now()),
            time=utc_now(),
            consistency=request.consistency,
            origin=request.origin or application.namespace["metadata"]["uid"],
            schedule=request.schedule,
        )
        stops = request.consistency is Consistency.STOPPED
        hooked = await _pods_with_hooks(client, request, claims)
        workloads = await workloads_using(client, request.namespace, claims) if stops else []
        shared = [name for name, claim in claims.items() if not (stops and is_exclusive(claim))]
        report(f"Copying {pluralize(len(claims), 'claim')} to {repository.location}")
        volumes = await Volumes.mount(session, only(groups, shared), repository, request.image)
        if workloads or hooked:
            # Most data is copied before the application is interrupted.
            await volumes.back_up([*backup.tags(), "preliminary"])
        backup = msgspec.structs.replace(backup, time=utc_now())
        hooked = await _pods_with_hooks(client, request, claims)
        for pod in hooked:
            await session.run_pre_hook(pod)
        if workloads:
            report(f"Stopping {', '.join(map(title_of, workloads))}")
            await session.stop(workloads)
        generations = await _stopped_generations(session, claims, 300) if stops else {}
        if len(shared) < len(claims):
            await session.delete_pods(wait=True)
            volumes = await Volumes.mount(session, groups, repository, request.image)
        snapshots = await volumes.back_up(backup.tags(), live=not stops)
        if stops and await _stopped_generations(session, claims, 0) != generations:
            raise BackupError("a stopped workload was changed during the copy", reason=Reason.CLAIM_IN_USE)
        require_same_processes(hooked, await _pods_with_hooks(client, request, claims))
        await session.resume()
        record = Record(
            namespace=application.namespace,
            objects=application.objects,
            cluster_objects=application.cluster_objects,
            groups=groups,
            snapshots=snapshots,
            as_root=volumes.restic.is_root,
        )
        backup = await write_record(volumes.restic, backup, record)
        if request.retention:
            try:
                await delete_snapshots(
                    volumes.restic, expired(await read_catalog(volumes.restic), backup, request.retention)
                )
            except BackupError as error:
                report(f"{WARNING}expired backups were not deleted: {error}")
        return backup


async def _read(client: ApiClient, request: BackupRequest) -> Application:
    # The author of a schedule may have no right to read cluster-scoped objects.
    application = await read_application(
        client, request.namespace, request.selector, cluster_scoped=not request.schedule
    )
    repository = CLAIMS.kind, request.repository.claim
    objects = [obj for obj in application.objects if (kind_of(obj), name_of(obj)) != repository]
    if not objects:
        raise BackupError(f"no object in namespace {request.namespace} matches the selector")
    for claim in application.claims:
        if RESTORING in annotations_of(claim):
            advice = f"Finish the restore, or remove the annotation {RESTORING}."
            raise BackupError(f"claim {name_of(claim)} is only partly restored", advice)
    for obj in objects:
        if replica_claims(obj, [request.repository.claim]):
            raise BackupError(f"{title_of(obj)} uses the claim of the repository, which cannot be backed up to itself")
    return replace(application, objects=objects)


def _omissions(application: Application) -> Iterator[str]:
    for claim in application.claims:
        if not claim["spec"].get("volumeName"):
            yield f"claim {name_of(claim)} has no volume yet, so it has no files"
    for obj in application.objects:
        for volume in (pod_of(obj) or {}).get("spec", {}).get("volumes") or ():
            if volume.keys() - _VOLUMES_WITHOUT_DATA - {"persistentVolumeClaim"}:
                yield f"volume {volume['name']} of {title_of(obj)} is not a claim, so its files are not included"


async def _pods_with_hooks(client: ApiClient, request: BackupRequest, claims: Collection[str]) -> list[Object]:
    if request.consistency is not Consistency.HOOKS:
        return []
    return pods_with_hooks(await list_all(client, PODS, request.namespace), request.selector, claims)


async def _stopped_generations(session: Session, claims: Collection[str], seconds: float) -> dict[str, int]:
    """Wait until no Pod uses the claims. If the generations stay the same, no workload was started in between."""
    await wait_until_unused(session.client, session.namespace, claims, seconds)
    workloads = await workloads_using(session.client, session.namespace, claims)
    return {obj["metadata"]["uid"]: obj["metadata"]["generation"] for obj in workloads}
