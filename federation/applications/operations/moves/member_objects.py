"""
Moves the objects that a member has in a namespace, and that are not federated.

The source keeps them, stopped and labeled. Deleting them would run finalizers, which can destroy external resources
that the target now uses.
"""

from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field

from cluster.api.resources import ALL, by_kind, named
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.rules import is_default_account
from cluster.data.applications.changes.creation import create_objects
from cluster.data.applications.changes.privileges import namespace_administrator
from cluster.data.applications.changes.saved_objects import SavedObjects, restore_objects
from cluster.data.applications.selection import list_all, read_application
from cluster.data.applications.unread import Unread
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Object, kind_name, labels_of, name_of, owner_uids
from federation.api.records.move_request import Request
from federation.api.refs import Ref, ref_of
from federation.applications.members.site import Site
from federation.applications.operations.moves.record import MoveRecord
from federation.membership.retention.marks import (
    MOVED as MOVED,
    is_left_behind as is_left_behind,
    is_managed,
    is_retained,
)
from federation.membership.retention.protect import protect_data
from federation.migration.promote import Refused
from federation.multicluster.kinds import IMPORTED
from federation.placement.roles.extensions import BINDINGS, CALLERS, RBAC, bound_role, called_services
from federation.placement.workloads import group_kind

_NEEDED_EARLY = ("CustomResourceDefinition", "StorageClass", "PriorityClass", "RuntimeClass")


@dataclass(frozen=True, slots=True)
class MemberObjects:
    namespaced: list[Object] = field(default_factory=list)
    shared: list[Object] = field(default_factory=list)
    """Cluster-scoped objects that the namespace needs."""
    callers: list[Object] = field(default_factory=list)
    """Webhook configurations and APIServices that call a Service of the namespace."""
    unread: Unread = field(default_factory=Unread)

    @property
    def all(self) -> list[Object]:
        return [*self.shared, *self.namespaced, *self.callers]


def moving(objects: Sequence[Object], request: Request) -> list[Object]:
    """Return the objects that move. An object stays with its owner. Pure."""
    staying = {
        obj["metadata"]["uid"]
        for obj in objects
        if is_managed(obj)
        or is_left_behind(obj)
        or IMPORTED in labels_of(obj)
        or request.excludes(ref_of(obj))
        or (obj["kind"] == CLAIMS.kind and is_retained(obj))
    }
    while owned := {obj["metadata"]["uid"] for obj in objects if owner_uids(obj) & staying} - staying:
        staying |= owned
    return [obj for obj in objects if obj["metadata"]["uid"] not in staying]


async def read_moving(source: Site, request: Request, planned: Iterable[Ref] = ()) -> MemberObjects:
    """Raises Refused if a kind cannot be read that the namespace is known to use, such as one of those `planned`."""
    if request.objects:
        return MemberObjects()
    application = await read_application(source.client, source.namespace, with_excluded=True)
    if application.warnings:
        raise Refused(f"some objects in {source.name} are {application.warnings[0]}")
    schedules = (obj for obj in application.objects if obj["kind"] == SCHEDULES.kind and is_managed(obj))
    saved = [SavedObjects.of(schedule["spec"]) for schedule in schedules]  # `carry_saved` replaces these in the target
    saved = [each.with_pull_secrets(application.objects) for each in saved]
    kinds = (*(kind_name(ref.group, ref.kind) for ref in planned), *(kind for each in saved for kind in each.kinds))
    if lacking := ", ".join(kind for kind in application.lacks(kinds) if kind not in request.excluded):
        raise Refused(f"the namespace uses {lacking}, and {source.name} cannot list {application.unread}")
    namespaced = [
        obj
        for obj in moving(application.objects, request)
        if is_default_account(obj) or not any(each.includes(obj) for each in saved)
    ]
    callers = await _callers(source, namespaced, request)
    shared = {ref_of(obj): obj for obj in (*await _permissions(source, namespaced), *application.cluster_objects)}
    needed = [obj for ref, obj in shared.items() if ref not in map(ref_of, callers) and not _is_unwanted(obj, request)]
    return MemberObjects(namespaced, moving(needed, request), callers, application.unread)


def _is_unwanted(obj: Object, request: Request) -> bool:
    """Return whether this is the definition of an excluded kind."""
    if obj["kind"] != "CustomResourceDefinition":
        return False
    return request.excludes(Ref(obj["spec"]["group"], obj["spec"]["names"]["kind"], "", ""))


async def _callers(site: Site, objects: Iterable[Object], request: Request) -> list[Object]:
    refs = set(map(ref_of, objects))
    kinds = [resource for resource in ALL if (resource.group, resource.kind) in CALLERS]
    listed = [obj for kind in kinds for obj in await list_all(site.client, kind)]
    return moving([obj for obj in listed if called_services(obj) & refs], request)


async def _permissions(site: Site, objects: Sequence[Object]) -> list[Object]:
    """Return the ClusterRoleBindings of the ServiceAccounts, without other subjects, and all bound ClusterRoles."""
    accounts = {(site.namespace, name_of(obj)) for obj in objects if obj["kind"] == "ServiceAccount"}
    bindings = []
    for binding in await list_all(site.client, named(f"clusterrolebindings.{RBAC}")):
        subjects = binding.get("subjects") or ()
        if own := [subject for subject in subjects if (subject.get("namespace"), subject["name"]) in accounts]:
            bindings.append({**binding, "subjects": own})
    bound = {bound_role(obj) for obj in (*objects, *bindings) if group_kind(obj) in BINDINGS}
    roles = await list_all(site.client, named(f"clusterroles.{RBAC}"), selector="!kubernetes.io/bootstrapping")
    return [*(role for role in roles if ref_of(role) in bound), *bindings]


async def read_existing(target: Site, request: Request) -> list[Object]:
    """Return the objects that the target already has in the namespace, except for claims."""
    if request.objects or await target.find_namespace() is None:
        return []
    application = await read_application(target.client, target.namespace, cluster_scoped=False, with_excluded=True)
    return [obj for obj in application.objects if _is_replaceable(obj) and not request.excludes(ref_of(obj))]


def _is_replaceable(obj: Object) -> bool:
    return obj["kind"] != CLAIMS.kind and not is_default_account(obj)


async def remove_left_behind(target: Site, request: Request, seconds: float) -> None:
    """Delete what an earlier move has left, without its data and without running operators' finalizers."""
    left = list(filter(is_left_behind, await read_existing(target, request)))
    custom = [obj for obj in left if by_kind(obj["apiVersion"], obj["kind"]) is None]
    for obj in left:
        resource, uid = await target.resource_of(obj), obj["metadata"]["uid"]
        await protect_data(target.client, resource, target.namespace, name_of(obj), uid=uid, cause="was replaced")
        if owner_uids(obj):  # the garbage collector would run its finalizers
            await target.patch(obj, {"metadata": {"ownerReferences": None}})
    for obj in left:
        finalizers = obj["metadata"].get("finalizers") or []
        kept = [name for name in finalizers if "kubernetes.io/" in name and obj not in custom]
        if kept == finalizers:
            await target.delete(obj)
        else:
            await target.delete(await target.patch(obj, {"metadata": {"finalizers": kept}}), "resourceVersion")
    for obj in left:
        await target.wait_until_gone(obj, seconds)


async def create_prerequisites(target: Site, namespace: Object, objects: MemberObjects) -> None:
    early = [obj for obj in objects.shared if obj["kind"] in _NEEDED_EARLY]
    await create_objects(target.client, [namespace, *early], target.namespace)


async def create_all(target: Site, objects: MemberObjects, record: MoveRecord) -> None:
    """Create the objects in the target. Webhooks come last, because they reject requests until their Pods are ready."""
    request = record.request
    is_limited = objects.all and not request.privileged and record.privileged is not None
    async with namespace_administrator(target.client, target.namespace) if is_limited else nullcontext() as author:
        for batch in ([*objects.shared, *objects.namespaced], objects.callers):
            await create_objects(target.client, batch, target.namespace, request.storage_classes, author)


async def carry_saved(federation: ApiClient, source: Site, target: Site, record: MoveRecord) -> list[str]:
    """Give the target the objects that belong to the data of the stopped application. Return the warnings."""
    warnings: list[str] = []
    schedules = [
        await get_or_none(federation, SCHEDULES, name, source.namespace) for name in record.templates.schedules
    ]
    selections = [SavedObjects.of(schedule["spec"]) for schedule in schedules if schedule]
    # Even an empty selection has the account `default`, which creating the objects would not change.
    for selection in selections or [SavedObjects()] * (not record.request.objects):
        saved = await selection.read(source.client, source.namespace)
        wanted = [obj for obj in saved if not record.request.excludes(ref_of(obj))]
        await restore_objects(target.client, target.namespace, wanted, warnings.append, replace=True)
    return [f"Warning: in {target.name}, {warning}." for warning in warnings]


async def leave_behind(site: Site, objects: Sequence[Object], request: Request) -> None:
    """Label the stopped objects. Delete their webhooks, which would otherwise break the cluster."""
    for caller in await _callers(site, objects, request) if objects else ():
        await site.delete(caller)
    # Owners come last, because the next attempt would skip the objects of a labeled owner.
    for obj in sorted(filter(_is_replaceable, objects), key=lambda obj: not owner_uids(obj)):
        # A backup of the old data must not become the newest one.
        suspension = {"spec": {"suspend": True}} if group_kind(obj) == (SCHEDULES.group, SCHEDULES.kind) else {}
        await site.patch(obj, {"metadata": {"labels": {MOVED: "true"}}, **suspension})
