"""
Keep the manifests in one directory applied, like upstream's kube-addon-manager.

The label `addonmanager.kubernetes.io/mode` is `Reconcile` (the default: changes are reverted, and the object is deleted
when its file is removed) or `EnsureExists` (created if missing and never modified). Objects that hold data are deleted
only on request.

Runs in the leading controller manager. An invalid file or a rejected object does not block the others; it is reported
in the log and as an Event on the ConfigMap kube-system/addon-manager.
"""

import asyncio
import hashlib
import logging
from collections.abc import Iterable, Mapping

import orjson

from cluster.api import resources
from cluster.api.addon_objects import AddonKey, is_protected
from cluster.api.resources import Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.discovery import served_resources
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient, delete_by_uid
from cluster.clock import monotonic
from cluster.controller_manager.addons.folder import (
    Addon,
    Folder,
    Signature,
    read_folder,
    signature_of,
)
from cluster.controller_manager.addons.record import AddonRecord
from cluster.controller_manager.context import Context
from cluster.machinery.manifests import MODE_LABEL, RECONCILE
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

FIELD_MANAGER = "addon-manager"
SCAN_INTERVAL = 5.0
"""Seconds between scans of the directory for changed files."""
RESYNC_INTERVAL = 60.0
"""Seconds between checks of the live objects (upstream's value)."""
RETRY_DELAY = 2.0
"""Initial retry delay in seconds; doubles up to RESYNC_INTERVAL."""

FAILING = Gauge("hanse_addons_failing", "Number of addon files and objects that could not be applied.")


class AddonManager:
    def __init__(self, context: Context) -> None:
        if context.settings.addons_dir is None:
            raise ValueError("the addon manager needs --addons-dir")
        self._client = context.client
        self._failing = context.failing_addons
        self._directory = context.settings.addons_dir
        self._events = context.events("addon-manager")
        self._kinds = _Kinds(context.client)
        self._applied: dict[AddonKey, tuple[str, str]] = {}
        """The manifest hash and resulting resourceVersion of each applied object."""
        self._signature: Signature | None = None
        self._due = 0.0
        self._backoff = Backoff(RETRY_DELAY, RESYNC_INTERVAL)
        self._reported: Mapping[str, str] = {}
        self._controller = Controller("addon-manager", self._sync, workers=1)
        self._controller.queue.add(Key("", "addons"))

    async def run(self) -> None:
        await self._controller.run()

    async def _sync(self, _: Key) -> Requeue:
        try:
            signature = await asyncio.to_thread(signature_of, self._directory)
            if signature == self._signature and monotonic() < self._due:
                return Requeue(self._next_scan_delay())
            folder = await asyncio.to_thread(read_folder, self._directory)
        except OSError as error:
            # The desired state is unknown, so prune nothing.
            self._report({str(self._directory): str(error)}, None)
            return Requeue(SCAN_INTERVAL)
        if signature != self._signature:
            self._backoff.reset()
        failed = await self._reconcile(folder)
        self._signature = signature
        if not failed:
            self._backoff.reset()
        self._due = monotonic() + (self._backoff.fail() if failed else RESYNC_INTERVAL)
        return Requeue(self._next_scan_delay())

    def _next_scan_delay(self) -> float:
        return min(SCAN_INTERVAL, max(self._due - monotonic(), 0.0))

    async def _reconcile(self, folder: Folder) -> bool:
        """Apply, prune and report problems. Return whether a retry is needed."""
        record = AddonRecord(self._client)
        await record.load()
        if not (folder.addons or folder.broken or record.files):
            self._report({}, record)
            return False
        wanted = {key: addon.file for key, addon in folder.addons.items()}
        # The contents of an invalid file are unknown, so keep the objects it last defined.
        defined = wanted.keys() | folder.held
        gone = [key for key, file in record.files.items() if key not in defined and file not in folder.broken]
        await record.save({**record.files, **wanted})
        failed, waiting = await self._apply(folder.addons)
        left = {key: problem for key in reversed(gone) if (problem := await self._prune(key, record))}
        await record.save({key: file for key, file in record.files.items() if key not in gone or key in left})
        problems = {
            **folder.broken,
            **{f"{key} of {wanted[key]}": message for key, message in failed.items()},
            **{f"{key} (no longer in any manifest)": message for key, message in left.items()},
        }
        self._report(problems, record)
        return bool(problems or waiting)

    async def _apply(self, addons: Mapping[AddonKey, Addon]) -> tuple[dict[AddonKey, str], bool]:
        """Apply the addons. Return the errors by object, and whether any object is waiting for its CRD."""
        failed, waiting = {}, False
        versions = await self._versions(addons)
        for key, addon in addons.items():
            digest = hashlib.sha256(orjson.dumps(addon.wanted)).hexdigest()
            live = versions.get(key, "")
            if live and (addon.create_only or self._applied.get(key) == (digest, live)):
                continue
            try:
                resource = await self._kinds.of(addon.wanted["apiVersion"], key.kind)
                version = await self._write(resource, key, addon)
                self._applied[key] = digest, version
            except ApiError as error:
                if (
                    isinstance(error, NotFound)
                    and 2 * self._backoff.delay < RESYNC_INTERVAL
                    and _will_be_served(key, addons)
                ):
                    waiting = True
                else:
                    failed[key] = str(error)
            else:
                if version not in ("", live):
                    log.info("%s: applied %s", addon.file, key)
        return failed, waiting

    async def _versions(self, addons: Mapping[AddonKey, Addon]) -> dict[AddonKey, str]:
        """Return the resourceVersion of every object with a mode label, using one list request per kind."""
        versions = {}
        for api_version, kind in sorted({(addon.wanted["apiVersion"], key.kind) for key, addon in addons.items()}):
            resource = self._kinds.known(api_version, kind)
            if resource is None:
                continue
            try:
                live = await self._client.list(resource, label_selector=MODE_LABEL, metadata_only=True)
            except ApiError as error:  # CRD deleted or webhook broken: fall back to applying each object
                log.debug("cannot list %s objects: %s", kind, error)
                continue
            for item in live.get("items") or ():
                metadata = item["metadata"]
                namespace = metadata.get("namespace") or ("" if resources.by_kind(api_version, kind) else "default")
                key = AddonKey(resource.group, kind, namespace, metadata["name"])
                versions[key] = metadata["resourceVersion"]
        return versions

    async def _write(self, resource: Resource, key: AddonKey, addon: Addon) -> str:
        """Write an addon and return its resourceVersion, or "" for an existing EnsureExists object. Raises ApiError."""
        metadata = {**addon.wanted["metadata"], **({"namespace": key.namespace} if resource.namespaced else {})}
        wanted = {**addon.wanted, "metadata": metadata}
        if addon.create_only:
            try:
                written = await self._client.create(resource, wanted)
            except AlreadyExists:
                return ""
        else:
            written = await self._client.apply(resource, wanted, field_manager=FIELD_MANAGER)
        return str(written["metadata"]["resourceVersion"])

    async def _prune(self, key: AddonKey, record: AddonRecord) -> str:
        """Delete an object. Return the error message, or "" if it is deleted or no longer managed."""
        self._applied.pop(key, None)
        try:
            resource = await self._kinds.in_group(key.group, key.kind)
            if resource is None:
                return ""
            live = await self._client.get(resource, key.name, namespace=key.namespace)
            if (live["metadata"].get("labels") or {}).get(MODE_LABEL) != RECONCILE:
                return ""
            if is_protected(key, live):
                text = (
                    f"{key} is no longer in any manifest. It is kept because it may hold data; delete it with kubectl"
                )
                log.info("%s", text)
                self._record_event(record, "AddonKept", text)
                return ""
            await delete_by_uid(self._client, resource, live, propagationPolicy="Background")
        except NotFound:
            return ""
        except ApiError as error:
            return str(error)
        log.info("deleted %s: no longer in any manifest", key)
        return ""

    def _report(self, problems: Mapping[str, str], record: AddonRecord | None) -> None:
        """Report each problem once, and again only when it changes."""
        FAILING.set(len(problems))
        self._failing.clear()
        self._failing.update(problems)
        for subject, problem in problems.items():
            if self._reported.get(subject) == problem:
                continue
            log.warning("cannot apply addon %s: %s", subject, problem)
            self._record_event(record, "AddonNotApplied", f"{subject}: {problem}")
        self._reported = dict(problems)

    def _record_event(self, record: AddonRecord | None, reason: str, message: str) -> None:
        if record is not None and record.config_map is not None:
            config_map = {**record.config_map, "apiVersion": "v1", "kind": "ConfigMap"}
            self._events.record(config_map, "Warning", reason, message)


def _will_be_served(key: AddonKey, addons: Iterable[AddonKey]) -> bool:
    """Return whether the addons include a CRD for the object's group. A CRD is served shortly after it is applied."""
    definitions = (addon for addon in addons if addon.kind == "CustomResourceDefinition")
    return bool(key.group) and any(definition.name.partition(".")[2] == key.group for definition in definitions)


class _Kinds:
    """Maps kinds to resources, using discovery for kinds that are not built in."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._served: dict[tuple[str, str], Resource] = {}
        """Discovered resources by apiVersion and kind."""

    def known(self, api_version: str, kind: str) -> Resource | None:
        return resources.by_kind(api_version, kind) or self._served.get((api_version, kind))

    async def of(self, api_version: str, kind: str) -> Resource:
        """Return the resource for a kind. Raises NotFound if the kind is not served."""
        if self.known(api_version, kind) is None:
            await self._discover()
        resource = self.known(api_version, kind)
        if resource is None:
            raise NotFound(f"the API server does not serve {api_version} {kind}")
        return resource

    async def in_group(self, group: str, kind: str) -> Resource | None:
        """Return the kind's resource in any version, or None. Raises ApiError if discovery fails for the group."""
        resource = next((r for r in resources.served() if (r.group, r.kind) == (group, kind)), None)
        if resource is None:
            missing = await self._discover()
            resource = next((r for r in self._served.values() if (r.group, r.kind) == (group, kind)), None)
            if resource is None and any(name.partition("/")[0] == group for name in missing):
                raise ApiError(f"discovery failed for API group {group}")
        return resource

    async def _discover(self) -> list[str]:
        served, missing = await served_resources(self._client)
        self._served = {(r.api_version, r.kind): r for r in reversed(served)}
        return missing
