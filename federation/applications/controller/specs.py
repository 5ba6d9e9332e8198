"""
Keeps the policy and the schedule of each namespace equal to the spec of its ProtectedApplication.

See federation/decisions/0058-protected-applications.md.
"""

import logging
from typing import NamedTuple

from cluster.api.resources import NAMESPACES, SECRETS, Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object, key_of, name_of
from cluster.machinery.status_errors import Conflict, Forbidden, Invalid
from cluster.machinery.timestamps import format_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.application import has_new_spec, spec_error
from federation.api.refs import Ref
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.description import objects, settings
from federation.applications.description.spec import Protection, advice_for, describing, namespaces_of, protection_in
from federation.applications.operations.deletions.endings import last_deleted
from federation.applications.state.data import ApplicationData
from federation.caches.templates import Change
from federation.membership.abilities import abilities_of
from federation.placement.tenancy.author_rights import FOR_TENANT, rights_of

log = logging.getLogger(__name__)

RETRY_SECONDS, _POLICY_SECONDS = 5.0, 0.2
_FIELD_MANAGER = "federation-protection"


class SpecError(Exception):
    """The spec cannot be applied. The message says why."""


class _Write(NamedTuple):
    resource: Resource
    wanted: Object
    live: Object | None
    changed: list[settings.Derived]


def _is_new(application: Object) -> bool:
    """Return whether this version of the spec has yet to be applied to all its namespaces."""
    return has_new_spec(application) or not application["status"].get("namespaceUIDs")


class SpecController:
    """Call `run` in a task. The caller runs the informer."""

    def __init__(self, client: ApiClient, data: ApplicationData, applications: Informer) -> None:
        self._client, self._data, self._applications = client, data, applications
        self._controller = Controller("application-specs", self._reconcile, workers=4)

    async def run(self) -> None:
        await self._data.started.wait()
        self._applications.add_handler(self._controller.enqueue, self._on_update)
        self._data.index.listen(lambda policy: self._namespace_changed(policy.namespace))
        self._data.templates.listen(self._template_changed)
        await self._controller.run()

    def _on_update(self, old: Object, new: Object) -> None:
        is_changed = any(old["metadata"][name] != new["metadata"][name] for name in ("uid", "generation"))
        if is_changed or has_new_spec(new) > has_new_spec(old):
            self._controller.enqueue(new)

    def _template_changed(self, ref: Ref, _: Change) -> None:
        if ref.kind in (SCHEDULES.kind, SECRETS.kind):
            self._namespace_changed(ref.namespace, only_failed=ref.kind == SECRETS.kind)

    def _namespace_changed(self, namespace: str, *, only_failed: bool = False) -> None:
        application = describing(namespace, self._applications.list())
        if application and (not only_failed or has_new_spec(application) or spec_error(application)):
            self._controller.enqueue(application)

    async def _reconcile(self, key: Key) -> Requeue | None:
        application = await get_or_none(self._client, PROTECTED_APPLICATIONS, key.name, key.namespace)
        if application is None or not application.get("spec"):
            return None
        try:
            namespaces = await self._namespaces(application)
            if not await self._apply(application, namespaces):
                return Requeue(_POLICY_SECONDS)
        except (SpecError, Forbidden, Invalid) as error:
            await self._report(application, specError=str(error))
            return Requeue(RETRY_SECONDS)
        generation, uids = application["metadata"]["generation"], [each["metadata"]["uid"] for each in namespaces]
        await self._report(application, specError=None, observedGeneration=generation, namespaceUIDs=uids)
        return None

    async def _report(self, application: Object, **status: object) -> None:
        if any((application.get("status") or {}).get(name) != value for name, value in status.items()):
            key, patch = key_of(application), {"metadata": {"uid": application["metadata"]["uid"]}, "status": status}
            await self._client.patch(
                PROTECTED_APPLICATIONS, key.name, patch, namespace=key.namespace, subresource="status"
            )

    async def _namespaces(self, application: Object) -> list[Object]:
        """Return the spec's Namespaces, without those that were deleted after it was applied. Raises SpecError."""
        others, found = [each for each in self._applications.list() if key_of(each) != key_of(application)], []
        for name in namespaces_of(application):
            if (first := describing(name, [application, *others])) and first is not application:
                raise SpecError(f"ProtectedApplication {key_of(first)} already names namespace {name}")
            namespace = await get_or_none(self._client, NAMESPACES, name)
            if namespace and not namespace["metadata"].get("deletionTimestamp"):
                found.append(namespace)
            elif _is_new(application):
                raise SpecError(f"namespace {name} does not exist")
        return found

    async def _apply(self, application: Object, namespaces: list[Object]) -> bool:
        """
        Write the objects that differ, and return whether all are written. Raises SpecError or ApiError.

        A new schedule waits until its policy is in effect, or it would take the bucket's keys to all members.
        """
        planned = [await self._plan(application, namespace) for namespace in namespaces]
        for policy, _ in planned:
            await self._write(application, policy)
        if _is_new(application):
            await self._release_former_group(application)
        for _, schedule in planned:
            name, secret = name_of(schedule.wanted), schedule.wanted["spec"]["repository"]["secretName"]
            if schedule.live is None and not self._is_in_effect(name):
                return False
            if schedule.live is None and await get_or_none(self._client, SECRETS, secret, name) is None:
                raise SpecError(f"Secret {name}/{secret} does not exist")
            await self._write(application, schedule)
        return True

    async def _write(self, application: Object, write: _Write) -> None:
        """Write an object if it differs. Raises Conflict if it or the spec has changed since it was read."""
        resource, wanted, live, changed = write
        if live and not changed:
            return
        name, own = name_of(wanted), key_of(application)
        current = await get_or_none(self._client, PROTECTED_APPLICATIONS, own.name, own.namespace) or {}
        if current.get("spec") != application["spec"]:  # otherwise this could undo `federate protect --remove`
            raise Conflict(f"ProtectedApplication {own} has changed")
        # A tenant's edit of another field must not get an administrator's rights.
        authors = [application] if _is_new(application) else [application, live or wanted]
        manager = _FIELD_MANAGER if all(rights_of(each).administrator for each in authors) else FOR_TENANT
        if live is None:
            await self._client.create(resource, wanted, params={"fieldManager": manager})
        else:
            values = {"/metadata/resourceVersion": live["metadata"]["resourceVersion"], "/spec": wanted["spec"]}
            patch = [{"op": "replace", "path": path, "value": value} for path, value in values.items()]
            await self._client.patch(resource, name, patch, namespace=name, patch_type="json", field_manager=manager)
        if not _is_new(application):
            await self._report_revert(application, write)

    async def _report_revert(self, application: Object, write: _Write) -> None:
        """Say in the status what was reverted, because the federation stores no Events."""
        name = name_of(write.wanted)
        what, source = (
            (f"spec.{write.changed[0].path}", write.changed[0].source) if write.live else ("the deletion", "")
        )
        message = f"reverted {what} of {write.resource.kind} {name}/{name}; {advice_for(application, name, source)}"
        log.warning("%s", message)
        await self._report(application, lastRevert={"time": format_time(utc_now()), "message": message})

    def _is_in_effect(self, namespace: str) -> bool:
        policy = self._data.index.get(f"{namespace}/{namespace}")
        return policy is not None and policy.failover.backup_schedule == namespace

    async def _release_former_group(self, application: Object) -> None:
        """Let the namespaces that the spec no longer names stay protected without the others."""
        names, own = namespaces_of(application), key_of(application).namespace
        manager = _FIELD_MANAGER if rights_of(application).administrator else FOR_TENANT
        for name in {key.namespace for key in self._data.schedules()}.difference(names):
            policy = self._data.index.get(f"{name}/{name}")
            if policy and own in policy.failover.group and not describing(name, self._applications.list()):
                patch = objects.group_patch([each for each in policy.failover.group if each not in names])
                await self._client.patch(PROPAGATION_POLICIES, name, patch, namespace=name, field_manager=manager)

    async def _plan(self, application: Object, namespace: Object) -> tuple[_Write, _Write]:
        """Return the policy and the schedule of one namespace. Raises SpecError or ApiError."""
        name, group = name_of(namespace), namespaces_of(application)
        is_known = namespace["metadata"]["uid"] in (application.get("status") or {}).get("namespaceUIDs", ())
        live_policy, policy = await self._read(PROPAGATION_POLICIES, namespace, is_known=is_known)
        live_schedule, schedule = await self._read(SCHEDULES, namespace, is_known=is_known)
        if not (is_known or _is_new(application) or key_of(application).namespace in objects.group_of(policy)):
            command = f"federate protect {' '.join(group)}"
            raise SpecError(f"namespace {name} was created again; if it belongs to the application, run `{command}`")
        wanted = objects.with_defaults(protection_in(application, name), policy, self._data.clusters.list())
        self._check_settings(wanted, policy)
        others = [] if objects.data_of(policy) else await self._other_policies(name)
        new_policy = objects.policy_object(wanted, name, group, policy, others)
        new_schedule = objects.schedule_object(wanted, name, schedule)
        if is_known:  # the user has not agreed that the default retention deletes the earlier backups
            new_schedule["metadata"].pop("annotations", None)
        policy_changes, schedule_changes = settings.changes(wanted, name, group, live_policy, live_schedule)
        return (
            _Write(
                PROPAGATION_POLICIES,
                {**(policy or new_policy), "spec": new_policy["spec"]},
                live_policy,
                policy_changes,
            ),
            _Write(
                SCHEDULES, {**(schedule or new_schedule), "spec": new_schedule["spec"]}, live_schedule, schedule_changes
            ),
        )

    async def _read(
        self, resource: Resource, namespace: Object, *, is_known: bool
    ) -> tuple[Object | None, Object | None]:
        """Return the live object, and the one whose other fields stay, which may be deleted. Raises SpecError."""
        name = name_of(namespace)
        if live := await get_or_none(self._client, resource, name, name):
            if not objects.is_own(live):
                raise SpecError(
                    f"{resource.kind} {name}/{name} exists; rename it, or label it {objects.PROTECTION}=true"
                )
            return live, live
        for each in self._data.operations.stored_in(SYSTEM_NAMESPACE):
            if each["spec"].get("deletion", {}).get("namespace") == name and "result" not in each.get("status", ()):
                raise SpecError(f"DataOperation {key_of(each)} is restoring the objects of namespace {name}")
        return None, await last_deleted(self._client, resource, name, namespace) if is_known else None

    async def _other_policies(self, namespace: str) -> list[Object]:
        """Return those over which a new policy takes precedence. Raises SpecError if one protects the namespace."""
        listed = await list_all(self._client, PROPAGATION_POLICIES, namespace)
        others = [each for each in listed if name_of(each) not in (namespace, objects.pin_name(namespace))]
        if foreign := next(filter(objects.data_of, others), None):
            raise SpecError(f"the policy {key_of(foreign)} already fails over data in its namespace")
        return [*others, *await list_all(self._client, CLUSTER_PROPAGATION_POLICIES)]

    def _check_settings(self, wanted: Protection, policy: Object | None) -> None:
        """Raise SpecError unless the limit is attainable, and the clusters that the policy gains can take backups."""
        if why := settings.why_limit_is_unattainable(wanted):
            raise SpecError(f"{why}; set maxLossSeconds to at least {settings.minimum_loss(wanted)}")
        if not wanted.cluster and not objects.data_of(policy):
            raise SpecError("a namespace that is not protected yet needs spec.cluster and spec.standbys")
        members = {name_of(cluster): cluster for cluster in self._data.clusters.list()}
        for name in sorted({wanted.cluster, *wanted.standbys} - {"", *objects.named_clusters(policy)}):
            if name not in members:
                raise SpecError(f"the federation has no member named {name}")
            if not (abilities := abilities_of(members[name])).backups:
                raise SpecError(abilities.limits[0].rstrip("."))
