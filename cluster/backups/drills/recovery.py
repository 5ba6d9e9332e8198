"""One drill: recovers an application in a temporary namespace, and runs its check. The caller deletes the namespace."""

import asyncio
import base64
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from cluster.api.gateway_api.kinds import GRPC_ROUTES, HTTP_ROUTES, TLS_ROUTES
from cluster.api.resources import SECRETS, Resource, by_kind, named
from cluster.backups.backup import Report
from cluster.backups.creation import Author
from cluster.backups.drills import isolation
from cluster.backups.drills.namespace import SERVICES, create_namespace
from cluster.backups.drills.readiness import CheckFailed, Readiness
from cluster.backups.drills.schedule import FROM_BACKUP, FROM_COPY, OBJECTS_KEY, timeout_of, unpack_objects
from cluster.backups.errors import BackupError, Reason
from cluster.backups.history.choice import Choice
from cluster.backups.history.contents import ClaimSet
from cluster.backups.kinds import CLAIMS, kind_of, title_of
from cluster.backups.objects import RBAC, in_creation_order, is_generated, runs_pods
from cluster.backups.privileges import namespace_administrator
from cluster.backups.repository import Repository
from cluster.backups.restore import Found, RestoreRequest, find_backup, restore_volumes
from cluster.backups.selection import list_all
from cluster.backups.standby.storage import clone_copy, read_copy
from cluster.backups.waiting import wait_until
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object, key_of, name_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.machinery.timestamps import format_time

CHECK_ATTEMPTS, CHECK_PAUSE = 3, 5.0
"""A Service leads to a Pod only shortly after that has become ready."""
_CLASSES, _INGRESSES = named("storageclasses.storage.k8s.io"), named("ingresses.networking.k8s.io")
_LOCAL_KINDS = tuple(
    map(named, ("secrets", "configmaps", "serviceaccounts", "services", f"roles.{RBAC}", f"rolebindings.{RBAC}"))
)


class Recovery:
    def __init__(self, client: ApiClient, drill: Object, repository: Repository, report: Report) -> None:
        self._client, self._spec, self._source = client, drill["spec"], key_of(drill).namespace
        self._repository, self._report = repository, report
        self._namespace, self._began, self._deadline = "", 0.0, 0.0

    async def run(self) -> Object:
        """Return `status.lastRecovery`. Raises BackupError or ApiError."""
        spec = self._spec
        self._namespace = await create_namespace(self._client, self._source, reaches_api=bool(spec.get("apiServer")))
        self._began = monotonic()
        self._deadline = self._began + timeout_of(spec)
        try:
            async with asyncio.timeout(timeout_of(spec)):
                objects, data = await self._restore()
        except TimeoutError:
            raise BackupError(f"the claims were not restored within {timeout_of(spec)} s") from None
        except BackupError as error:
            if error.reason is not Reason.DAMAGED:
                raise
            raise BackupError(f"the repository is damaged: {error.why}", reason=error.reason) from error
        async with namespace_administrator(self._client, self._namespace) as author:
            await self._start(author, objects)
        return {"time": format_time(utc_now()), "seconds": max(1, round(monotonic() - self._began)), **data}

    async def _restore(self) -> tuple[list[Object], Object]:
        """Fill the claims. Return the other objects, and the fields that say where the data came from."""
        spec = self._spec
        request = RestoreRequest(
            namespace=self._namespace,
            source_namespace=self._source,
            repository=self._repository,
            choice=Choice(schedule=spec["backupSchedule"], origin=spec.get("origin", ""), claims=ClaimSet.of(spec)),
            kinds=isolation.drilled_kinds(spec),
            image=spec.get("image", ""),
        )
        found = await find_backup(self._client, request)
        copy = None if spec.get("source") else await read_copy(self._client, self._source, spec["backupSchedule"])
        copy = copy if copy is not None and copy.origin == spec.get("origin") else None
        objects = await self._objects(found, copy.secrets if copy else ())
        classes = {name_of(entry): entry["provisioner"] for entry in await list_all(self._client, _CLASSES)}
        claims = [
            obj
            for obj in found.record.objects
            if kind_of(obj) == CLAIMS.kind and request.choice.claims.includes(name_of(obj))
        ]
        isolation.require_own_volumes([*claims, *objects], classes)
        if copy is not None:
            self._began = monotonic()  # a failover from the copy does not open the repository
            if (copy := await clone_copy(self._client, self._source, spec["backupSchedule"], self._namespace)) is None:
                raise BackupError("the standby's copy was removed during the drill")
            return objects, {"source": FROM_COPY, "dataTime": format_time(copy.time)}
        await restore_volumes(self._client, request, found, f"drill/{found.backup.name}", self._report)
        return objects, {"source": FROM_BACKUP, "backup": found.backup.name, "dataTime": format_time(found.backup.time)}

    async def _objects(self, found: Found, copied_secrets: Sequence[Object]) -> list[Object]:
        """Return what the application would have after a real recovery. Fail early if that is too little."""
        spec, saved = self._spec, [obj for obj in found.record.objects if kind_of(obj) != CLAIMS.kind]
        if name := spec.get("objectsFrom"):
            secret = await self._client.get(SECRETS, name, namespace=self._source)
            given = unpack_objects(base64.b64decode((secret.get("data") or {}).get(OBJECTS_KEY, "")))
            local = [obj for kind in _LOCAL_KINDS for obj in await list_all(self._client, kind, self._source)]
            local = [obj for obj in local if not is_generated(obj) and name_of(obj) != name]
            secrets = [obj for obj in saved if kind_of(obj) == SECRETS.kind and name_of(obj) in spec.get("secrets", ())]
            saved = [*filter(isolation.is_from_operator, saved), *local, *secrets, *copied_secrets, *given]
        objects = isolation.chosen(saved, spec)
        workloads = [isolation.isolated(obj, self._namespace) for obj in objects if runs_pods(obj)]
        if "check" in spec:
            workloads.append(isolation.check_pod(spec["check"], self._namespace, ()))
        if not any(workload["spec"].get("replicas") != 0 for workload in workloads):
            raise BackupError("the application has no workload that a drill starts, and the drill has no check")
        if missing := isolation.missing_reference(workloads, {(kind_of(obj), name_of(obj)) for obj in objects}):
            raise BackupError(missing)
        return objects

    async def _start(self, author: Author, objects: Sequence[Object]) -> None:
        namespace, readiness = self._namespace, Readiness(self._client, self._namespace)
        ordered = in_creation_order(objects)
        account = {
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {"name": "default", "namespace": namespace},
        }
        for obj in (account, *(obj for obj in ordered if not runs_pods(obj))):
            await _create(author, isolation.isolated(obj, namespace))
        aliases = isolation.host_aliases(await list_all(self._client, SERVICES, namespace), self._source)
        for kind in (_INGRESSES, HTTP_ROUTES, GRPC_ROUTES, TLS_ROUTES):
            with contextlib.suppress(NotFound):  # the cluster does not serve the Gateway API
                aliases += isolation.public_name_aliases(await list_all(self._client, kind, self._source))
        workloads = [
            (await _create(author, isolation.isolated(obj, namespace, aliases)), name_of(obj))
            for obj in filter(runs_pods, ordered)
        ]
        await self._wait(partial(readiness.of_workloads, workloads))
        for attempt in range(1, CHECK_ATTEMPTS + 1) if "check" in self._spec else ():
            pod = isolation.check_pod(self._spec["check"], namespace, aliases)
            pod["metadata"]["name"] += f"-{attempt}"
            await _create(author, pod)
            try:
                return await self._wait(partial(readiness.of_check, pod))
            except CheckFailed:
                if attempt == CHECK_ATTEMPTS:
                    raise
            await asyncio.sleep(CHECK_PAUSE)
        return None

    async def _wait(self, obstacle: Callable[[], Awaitable[str]]) -> None:
        await wait_until(obstacle, max(1, self._deadline - monotonic()))


async def _create(author: Author, obj: Object) -> Resource:
    """A claim may have been restored, and each namespace gets a blank ServiceAccount."""
    if (resource := by_kind(obj["apiVersion"], obj["kind"])) is None:
        raise BackupError(f"the cluster does not serve {title_of(obj)} in {obj['apiVersion']}")
    try:
        with contextlib.suppress(AlreadyExists):
            await author.create(resource, obj)
            return resource
        if resource.kind == "ServiceAccount":
            await author.patch(resource, obj)
    except ApiError as error:
        raise BackupError(f"cannot create {title_of(obj)}: {error}") from error
    return resource
