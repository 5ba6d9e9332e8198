"""
Writes the policy and the schedule of each namespace that the spec of a ProtectedApplication names.

It does so once for each version of the spec, so that it reverts no edit of those objects and undoes no deletion.
"""

from cluster.api.resources import NAMESPACES, Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object, annotations_of, copy_object, key_of, name_of
from cluster.machinery.status_errors import Forbidden, Invalid
from federation.api.records.application import has_new_spec
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.description import objects
from federation.applications.description.settings import Choices
from federation.applications.description.spec import (
    Protecting,
    SpecError,
    is_written_by_command,
    namespaces_of,
    objects_for,
    protection_in,
)
from federation.applications.description.writing import put
from federation.applications.state.data import ApplicationData
from federation.placement.tenancy.author_rights import FOR_TENANT, rights_of

RETRY_SECONDS, _POLICY_SECONDS = 5.0, 0.2
_FIELD_MANAGER = "federation-protection"


class SpecController:
    """Call `run` in a task. The caller runs the informer."""

    def __init__(self, client: ApiClient, data: ApplicationData, applications: Informer) -> None:
        self._client, self._data, self._applications = client, data, applications
        self._controller = Controller("application-specs", self._reconcile, workers=4)

    async def run(self) -> None:
        await self._data.started.wait()
        self._applications.add_handler(self._changed, self._on_update)
        await self._controller.run()

    def _changed(self, application: Object) -> None:
        if has_new_spec(application):
            self._controller.enqueue(application)

    def _on_update(self, old: Object, new: Object) -> None:
        if any(old["metadata"][name] != new["metadata"][name] for name in ("uid", "generation")):
            self._changed(new)

    async def _reconcile(self, key: Key) -> Requeue | None:
        application = await get_or_none(self._client, PROTECTED_APPLICATIONS, key.name, key.namespace)
        if application is None or not has_new_spec(application):
            return None
        try:
            if not (is_written_by_command(application) or await self._apply(application)):
                return Requeue(_POLICY_SECONDS)
        except (SpecError, Forbidden, Invalid) as error:
            await self._report(application, specError=str(error))
            return Requeue(RETRY_SECONDS)
        await self._report(application, specError=None, observedGeneration=application["metadata"]["generation"])
        return None

    async def _report(self, application: Object, **status: object) -> None:
        if any((application.get("status") or {}).get(name) != value for name, value in status.items()):
            key, patch = key_of(application), {"metadata": {"uid": application["metadata"]["uid"]}, "status": status}
            await self._client.patch(
                PROTECTED_APPLICATIONS, key.name, patch, namespace=key.namespace, subresource="status"
            )

    async def _apply(self, application: Object) -> bool:
        """
        Write the objects, and return whether all are written. Raises SpecError or ApiError.

        A schedule waits until its policy is in effect, or it would take the bucket's keys to all members.
        """
        names = namespaces_of(application)
        self._require_unclaimed(application)
        planned = [await self._plan(application, name, names) for name in names]
        manager = _FIELD_MANAGER if rights_of(application).administrator else FOR_TENANT
        for policy in filter(None, (each.policy for each in planned)):
            await put(self._client, PROPAGATION_POLICIES, policy, "spec", manager)
        for name in set(self._former_group(key_of(application))).difference(names):
            await self._leave_group(name, names, manager)
        if not all(self._is_in_effect(name) for name in names):
            return False
        for schedule in filter(None, (each.schedule for each in planned)):
            await put(self._client, SCHEDULES, schedule, "spec", manager)
        return True

    def _is_in_effect(self, namespace: str) -> bool:
        policy = self._data.index.get(f"{namespace}/{namespace}")
        return policy is not None and policy.failover.backup_schedule == namespace

    def _former_group(self, key: Key) -> list[str]:
        """Return the other namespaces whose policies name the object's namespace in their group."""
        policies = (self._data.index.get(str(schedule)) for schedule in self._data.schedules())
        return [each.key.partition("/")[0] for each in policies if each and key.namespace in each.failover.group]

    async def _leave_group(self, namespace: str, group: list[str], manager: str) -> None:
        """Let a namespace that the spec no longer names stay protected without the others."""
        if (stored := await self._get(PROPAGATION_POLICIES, namespace)) is not None and objects.is_own(stored):
            policy = copy_object(stored)
            objects.set_group(objects.data_of(policy), [name for name in objects.group_of(stored) if name not in group])
            await put(self._client, PROPAGATION_POLICIES, policy, "spec", manager)

    def _require_unclaimed(self, application: Object) -> None:
        """Let the object that has named a namespace first decide about it. Raises SpecError."""

        def rank(obj: Object) -> tuple[bool, str, Key]:
            return has_new_spec(obj), obj["metadata"]["creationTimestamp"], key_of(obj)

        others = (each for each in self._applications.list() if key_of(each) != key_of(application))
        for other in (each for each in others if rank(each) < rank(application)):
            if shared := set(namespaces_of(other)).intersection(namespaces_of(application)):
                raise SpecError(f"ProtectedApplication {key_of(other)} already names namespace {min(shared)}")

    async def _get(self, resource: Resource, namespace: str) -> Object | None:
        return await get_or_none(self._client, resource, namespace, namespace)

    async def _plan(self, application: Object, name: str, group: list[str]) -> Protecting:
        """Return those of one namespace's objects that have to change. Raises SpecError or ApiError."""
        if await get_or_none(self._client, NAMESPACES, name) is None:
            raise SpecError(f"namespace {name} does not exist")
        policies = await list_all(self._client, PROPAGATION_POLICIES, name)
        own = next((each for each in policies if name_of(each) == name), None)
        stored = Protecting(own, await self._get(SCHEDULES, name))
        if foreign := [each for each in policies if each is not own and objects.data_of(each)]:
            raise SpecError(f"the policy {key_of(foreign[0])} already fails over data in its namespace")
        for kind, obj in zip((PROPAGATION_POLICIES, SCHEDULES), stored, strict=True):
            if obj is not None and not objects.is_own(obj):
                raise SpecError(f"{kind.kind} {name}/{name} exists; rename it, or label it {objects.PROTECTION}=true")
        others = [] if own else [*policies, *await list_all(self._client, CLUSTER_PROPAGATION_POLICIES)]
        members = {name_of(cluster): cluster for cluster in self._data.clusters.list()}
        wanted, priority = protection_in(application, name), objects.priority_above(own, others)
        planned = objects_for(Choices(namespace=name, group=group), wanted, stored, members, priority)
        return Protecting(*map(_if_changed, planned, stored))


def _if_changed(wanted: Object, stored: Object | None) -> Object | None:
    is_same = (
        stored and wanted["spec"] == stored["spec"] and annotations_of(wanted).items() <= annotations_of(stored).items()
    )
    return None if is_same else wanted
