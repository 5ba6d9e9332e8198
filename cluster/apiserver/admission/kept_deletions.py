"""
KeptDeletions records claims, Helm releases and namespaces before they are deleted, so that this can be undone.

It runs last, and only if the volume controller has created the namespace kube-deleted. The record is written before the
deletion, so it depends on no controller. See cluster/decisions/0130-undoing-deletions.md.
"""

import datetime as dt
from collections import defaultdict, deque

from cluster.api.resources import NAMESPACES, SECRETS, named
from cluster.apiserver.admission.plugin import Plugin, PluginContext, spec_of
from cluster.apiserver.requests import DELETE, AdmissionRequest, ObjectWriter, refuse
from cluster.clock import monotonic, utc_now
from cluster.data.applications.objects import HELM_NAMESPACE
from cluster.data.deletions import records, selection
from cluster.data.deletions.entries import is_shared_part, secret_name, size_of
from cluster.data.deletions.records import KEEP, NAMESPACE, KeptObject
from cluster.data.deletions.selection import CLUSTER_LIMIT, NAMESPACE_LIMIT, Amount
from cluster.data.kinds import CLAIMS, kind_of
from cluster.data.points.series import KEEP_POINTS, span_of
from cluster.machinery.objects import Object, annotations_of, is_being_deleted, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_micro_time, parse_time
from cluster.store.errors import StoreError

_VOLUMES = named("persistentvolumes")
_ESTABLISHED = dt.timedelta(days=1)
_FRESH_SECONDS = 5.0
_TO_PURGE = "see `provision backup list`"


async def store_entry(writer: ObjectWriter, request: AdmissionRequest, secret: Object) -> None:
    """Write an entry's Secret. One from an earlier attempt is replaced."""
    if not secret["data"]:
        title = f"{request.resource.kind} {request.name}"
        request.warnings.append(f"{title} is too large to be kept, so its deletion cannot be undone")
    try:
        await writer.create(SECRETS, {**secret, "metadata": dict(secret["metadata"])})
    except AlreadyExists:
        await writer.update(SECRETS, secret)


class KeptDeletionSettings(Plugin):
    name = "KeptDeletionSettings"
    resources = frozenset({NAMESPACES.qualified})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.operation == DELETE and request.name == NAMESPACE:
            raise refuse(request, f"it has the deletions that can be undone; to keep none, annotate it with {KEEP}=0")
        for key, read in ((KEEP, records.keep_seconds), (KEEP_POINTS, span_of)):
            old = annotations_of(request.old).get(key) if request.old else None
            if request.obj is not None and annotations_of(request.obj).get(key) != old:
                try:
                    read(request.obj)
                except ValueError as error:
                    raise refuse(request, f"the annotation {key} must be 0 or a duration: {error}") from error


class KeptDeletions(Plugin):
    name = "KeptDeletions"
    operations = frozenset({DELETE})

    def __init__(self, plugin_context: PluginContext) -> None:
        super().__init__(plugin_context)
        self._ending: deque[tuple[str, float]] = deque(maxlen=64)
        """Namespaces that were just deleted. kubectl deletes their objects next, and the cache may lag behind."""
        self._amounts: dict[str, Amount] = defaultdict(Amount)
        """What is kept for each namespace, and under "" for all."""
        self._count_at = 0.0

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.dry_run or request.old is None:
            return
        if (settings := self.reader.get(NAMESPACES, "", NAMESPACE)) is None or is_being_deleted(settings):
            return
        obj = {**request.old, "apiVersion": request.resource.api_version, "kind": request.resource.kind}
        if (namespace := self._namespace_of(obj)) is None:
            return
        is_claim, is_ending = kind_of(obj) == CLAIMS.kind, namespace is obj or self._is_ending(namespace)
        is_wanted = is_claim or is_ending or selection.release_of(obj)
        if not (is_wanted or obj["metadata"].get("ownerReferences")) or not selection.is_kept(obj, namespace):
            return
        if is_being_deleted(obj) and not (is_claim and is_ending and self._was_deleted_alone(obj)):
            return
        try:
            seconds = records.keep_seconds(namespace, settings)
        except ValueError:  # it was set while this plugin did not run
            seconds = records.keep_seconds()
        owner = await self._deleted_owner(obj) if seconds and not is_ending else None
        if seconds and (is_wanted or owner):
            await self._record(request, obj, namespace, owner, seconds, is_ending=is_ending)

    def _namespace_of(self, obj: Object) -> Object | None:
        if kind_of(obj) == NAMESPACES.kind:
            return obj
        name = annotations_of(obj)[HELM_NAMESPACE] if is_shared_part(obj) else obj["metadata"].get("namespace")
        return self.reader.get(NAMESPACES, "", name) if name else None

    def _is_ending(self, namespace: Object) -> bool:
        while self._ending and self._ending[0][1] < monotonic():
            self._ending.popleft()
        return is_being_deleted(namespace) or any(uid == namespace["metadata"]["uid"] for uid, _ in self._ending)

    def _was_deleted_alone(self, claim: Object) -> bool:
        """A deleted claim lasts as long as its Pods, and is then a part of its namespace's deletion."""
        secret = self.reader.get(SECRETS, NAMESPACE, secret_name(claim["metadata"]["uid"]))
        return secret is not None and (entry := records.entry_of(secret)) is not None and not entry.with_namespace

    async def _deleted_owner(self, obj: Object) -> KeptObject | None:
        """Return the entry of an owner. What an operator has created, such as a password, comes back with it."""
        for reference in obj["metadata"].get("ownerReferences") or ():
            if secret := await self.reader.get_current(SECRETS, NAMESPACE, secret_name(reference["uid"])):
                return records.entry_of(secret)
        return None

    async def _record(
        self,
        request: AdmissionRequest,
        obj: Object,
        namespace: Object,
        owner: KeptObject | None,
        seconds: int,
        *,
        is_ending: bool,
    ) -> None:
        volume_name = spec_of(obj).get("volumeName", "") if kind_of(obj) == CLAIMS.kind else ""
        volume = await self.reader.get_current(_VOLUMES, "", volume_name) if volume_name else None
        if (role := selection.role_of(obj, volume, namespace, request.user.name, is_ending=is_ending)) is None:
            return
        templates = spec_of(obj).get("volumeClaimTemplates") if kind_of(obj) == "StatefulSet.apps" else None
        entry = KeptObject(
            uid=obj["metadata"]["uid"],
            api_version=obj["apiVersion"],
            kind=obj["kind"],
            plural=request.resource.plural,
            name=name_of(obj),
            namespace=name_of(namespace),
            namespace_uid=namespace["metadata"]["uid"],
            time=format_micro_time(now := utc_now()),
            role=role,
            user=request.user.name,
            is_namespaced=request.resource.namespaced,
            seconds=seconds,
            release=selection.release_of(obj) or (owner.release if owner else ""),
            with_namespace=is_ending,
            is_established=now - parse_time(obj["metadata"]["creationTimestamp"]) >= _ESTABLISHED,
            volume=volume_name,
            templates=tuple(f"{each['metadata'].get('name')}-{name_of(obj)}" for each in templates or ()),
        )
        try:
            await self._store(request, entry, obj)
        except StoreError as error:
            if not error.full:
                raise
            request.warnings.append("this deletion cannot be undone, because etcd is full")  # and needs deletions
        if entry.is_namespace:
            self._ending.append((entry.uid, monotonic() + _FRESH_SECONDS))

    async def _store(self, request: AdmissionRequest, entry: KeptObject, obj: Object) -> None:
        """A claim with files and a Namespace are always kept. One entry stands for all that exceed a limit."""
        if self._is_full(entry.namespace) and not (entry.keeps_files or entry.is_namespace):
            request.warnings.append(f"this deletion cannot be undone, because too many are kept; {_TO_PURGE}")
            entry = records.omission_of(entry)
            if self.reader.get(SECRETS, NAMESPACE, secret_name(entry.uid)) or self._is_full("", share=1.25):
                return
            obj = {}
        await store_entry(self.plugin_context.writer, request, secret := records.entry_secret(entry, obj))
        self._count(secret)

    def _is_full(self, namespace: str, share: float = 1) -> bool:
        if monotonic() >= self._count_at:
            self._amounts.clear()
            self._count_at = monotonic() + _FRESH_SECONDS
            for secret in self.reader.list(SECRETS, NAMESPACE):
                self._count(secret)
        is_own_full = bool(namespace) and self._amounts[namespace].exceeds(NAMESPACE_LIMIT)
        return is_own_full or self._amounts[""].exceeds(CLUSTER_LIMIT, share)

    def _count(self, secret: Object) -> None:
        if size := size_of(secret):
            for name in {"", labels_of(secret).get(records.DELETED_FROM, "")}:
                self._amounts[name] = self._amounts[name].plus(1, size)
