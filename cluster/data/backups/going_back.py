"""What a restore over an application's existing data would do, so that a person can confirm it."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from cluster.api.pod_references import containers_of
from cluster.api.resources import PODS
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.stopping import workloads_using
from cluster.data.applications.contents import is_lost, is_retained
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import pod_of
from cluster.data.backups.history.lines import Backup
from cluster.data.backups.restore import Found, RestoreRequest, UnusableBackup, adoptable_claims, find_backup
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import CLAIMS, RESTORING, WORKLOADS, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, name_of

_RUNNING = (PODS, *WORKLOADS)


@dataclass(frozen=True, slots=True)
class Plan:
    backup: Backup
    replaced: Sequence[str]
    """The claims that exist, and would get the backup's files."""
    stopped: Sequence[str]
    """The titles of the workloads that use them."""
    warnings: Sequence[str]


async def find_workloads(client: ApiClient, request: RestoreRequest) -> Found:
    """Find the backup, and read only its claims and workloads. Raises BackupError or ApiError."""
    kinds = [kind_of({"apiVersion": kind.api_version, "kind": kind.kind}) for kind in _RUNNING]
    try:
        return await find_backup(client, replace(request, kinds=kinds))
    except UnusableBackup as error:
        saved = {claim for backup in error.backups for claim in backup.claims}
        if saved and (unknown := [claim for claim in request.choice.claims.names if claim not in saved]):
            advice = f"The backups have the claims {', '.join(sorted(saved))}."
            raise BackupError(f"no backup has a claim {unknown[0]}", advice, Reason.NO_BACKUP) from error
        raise


async def plan_restore(client: ApiClient, request: RestoreRequest) -> Plan:
    """Change no object of the application. Raises BackupError or ApiError."""
    found, namespace, wanted = await find_workloads(client, request), request.namespace, request.choice.claims
    present = await list_all(client, CLAIMS, namespace)
    stale = adoptable_claims(present, found.record, list(filter(wanted.includes, found.backup.claims)))
    claims = {
        name_of(claim): claim
        for claim in present
        if claim["spec"].get("volumeName") and wanted.includes(name_of(claim)) and not is_lost(claim)
    }
    replaced = sorted(claims.keys() & found.backup.claims)
    live = [obj for kind in _RUNNING for obj in await list_all(client, kind, namespace)]
    warnings = [*filter(None, [found.doubt(request.choice)]), *changed_images(found.record.objects, live)]
    warnings += [
        f"claim {name} is renamed, because the backup lacks it and its operator would use it" for name in stale
    ]
    for name, claim in sorted(claims.items()):
        if name not in (*replaced, *stale) and not is_retained(claim):
            warnings.append(f"claim {name} keeps its newer files, because the backup does not have it")
        elif RESTORING in annotations_of(claim):
            earlier = "`provision backup list` shows the backup replaced-… in which that restore saved them, if any"
            warnings.append(f"an interrupted restore has already overwritten the files of claim {name}; {earlier}")
    stopped = await workloads_using(client, namespace, [*replaced, *stale], with_jobs=True)
    return Plan(found.backup, replaced, list(map(title_of, stopped)), warnings)


def changed_images(saved: Iterable[Object], live: Iterable[Object]) -> Iterator[str]:
    """A restore changes no workload, so a newer program would find the older files. Pure."""
    now = _images(live)
    for (title, container), image in _images(saved).items():
        if (current := now.get((title, container), image)) != image:
            yield f"container {container} of {title} had the image {image} in the backup, and keeps {current}"


def _images(objects: Iterable[Object]) -> dict[tuple[str, str], str]:
    return {
        (title_of(obj), container.get("name", "")): container.get("image", "")
        for obj in objects
        if runs_pods(obj) and (pod := pod_of(obj))
        for container in containers_of(pod["spec"])
    }
