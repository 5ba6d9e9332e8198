"""
Executes the decided action for one object in a member cluster.

Uses server-side apply where available, and otherwise a three-way merge against the annotation
`federation.hanse.io/last-applied`.
"""

from dataclasses import replace

import orjson

from cluster.acme.tls_secrets import supersedes
from cluster.api.resources import Resource, by_kind
from cluster.api.storage.classes import INSTANT_CLASS, REPLICATED_CLASS, STORAGE_CLASSES
from cluster.api.storage.local_volumes import has_btrfs
from cluster.client.rest import PatchType
from cluster.data.applications.carrying.table import CLAIM_RECORDS, DATA_SOURCES
from cluster.data.kinds import CLAIMS, SCHEDULES, is_protection_schedule
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.shapes import Shape
from cluster.machinery.status_errors import ApiError, Conflict, Forbidden, Invalid, NotFound
from federation.api.refs import Ref
from federation.applications.members.restores import MemberRestores
from federation.controllers.member_sync.colliding_edits import undo_patch
from federation.controllers.member_sync.decide import Adopt, Apply, Create, Rendered
from federation.controllers.member_sync.replacement import Replacing, is_orphaned, replace_if_different
from federation.controllers.member_sync.three_way_patch import three_way_patch
from federation.member_copies.copies import HANDED_OVER, LAST_APPLIED, Copy, copy_of, owns, sole_ownership
from federation.member_copies.member_api import MemberApi
from federation.member_copies.member_fields import owned_records, without_program_keys
from federation.member_copies.tracking import ORPHANED, change_between, release_patch, with_tracking_annotations
from federation.membership.retention.claims import MemberClaims
from federation.membership.retention.marks import DATA_KINDS, is_retained, reuse_patch
from federation.membership.retention.protect import protect_data, vacate
from federation.membership.retention.stateful_sets import has_claims, ordinals_of, scaled_away
from federation.membership.retention.unmerged import mark_claims_of
from federation.placement.kind_rules import value_at, with_value

_WORKLOADS = frozenset({"statefulsets.apps", "deployments.apps", "daemonsets.apps", "replicasets.apps"})
_IDENTITY = ("name", "namespace", "uid", "resourceVersion")


class AdoptionConflict(Exception):
    """An unmanaged object with the same name exists and differs. The message names the first differing field."""


class Writer:
    """Writes objects to one member. Every method raises ApiError."""

    def __init__(self, api: MemberApi) -> None:
        self._api = api
        self.restores = MemberRestores(api.client)

    async def put(
        self, action: Create | Apply, resource: Resource, rendered: Rendered, generation: int | None, copy: Copy | None
    ) -> Object:
        """Create or update the object from its rendered form, and return the result. Reuses retained data."""
        if has_claims(rendered.obj):
            return await self._put_stateful_set(action, resource, rendered, generation, copy)
        result = await self._put(action, resource, rendered, generation, copy)
        if is_retained(result):
            return await self._api.patch(resource, result["metadata"], reuse_patch(result), "merge")
        return result

    async def _put_stateful_set(
        self, action: Create | Apply, resource: Resource, rendered: Rendered, generation: int | None, copy: Copy | None
    ) -> Object:
        """Write a StatefulSet. Claims are marked first and deleted last, so that a failure in between loses nothing."""
        claims = MemberClaims(self._api.client)
        before = None if isinstance(action, Create) else await self._live(resource, rendered.obj)
        await claims.follow(rendered.obj)
        result = await self._put(action, resource, rendered, generation, copy)
        if before is not None and rendered.template is not None:
            await claims.delete(before, scaled_away(before, rendered.template) - set(ordinals_of(result)))
        return result

    async def _put(
        self, action: Create | Apply, resource: Resource, rendered: Rendered, generation: int | None, copy: Copy | None
    ) -> Object:
        adopted = copy is not None and copy.adopted
        wanted = with_tracking_annotations(
            rendered.obj, generation=generation, adopted=adopted, uid=copy.uid if copy else ""
        )
        if self._api.applies and copy is not None and copy.hash != rendered.hash and copy.is_shared:
            await self._own_alone(resource, rendered)
        is_shared = rendered.is_program is not None or resource.qualified == CLAIMS.qualified
        if is_shared and isinstance(action, Apply) and (live := await self._live(resource, wanted)):
            await self._hand_over_records(resource, live)
            wanted = without_program_keys(await _as_claim_exists(self._api, wanted, live), live, rendered.is_program)
        if self._api.applies:
            if rendered.autoscaled:
                await self._hand_over(action, resource, rendered, wanted)
            return await self._apply(resource, wanted)
        live = None if isinstance(action, Create) else await self._live(resource, wanted)
        return await self._merge(resource, wanted, live, rendered)

    async def _own_alone(self, resource: Resource, rendered: Rendered) -> None:
        live = await self._live(resource, rendered.obj)
        if live is not None and (patch := sole_ownership(live, rendered.is_program)):
            await self._api.patch(resource, live["metadata"], patch, "merge")

    async def _apply(self, resource: Resource, wanted: Object) -> Object:
        """Apply the object. If it is invalid together with an edit in the member, revert that edit first."""
        try:
            return await self._api.apply(resource, wanted)
        except Invalid as rejected:
            live, shape = await self._live(resource, wanted), _shape_of(resource)
            if live is None or not (patch := undo_patch(shape, wanted, live, _refused_fields(rejected))):
                raise
        # The patch is refused too if the template itself is at fault, and then changes nothing.
        patch["metadata"] = {"resourceVersion": live["metadata"]["resourceVersion"]}
        await self._api.patch(resource, live["metadata"], patch, "merge" if shape is None else "strategic")
        return await self._api.apply(resource, wanted)

    async def _hand_over(self, action: Create | Apply, resource: Resource, rendered: Rendered, wanted: Object) -> None:
        """
        Hand the replica count over to the member's autoscaler, after applying the last planned count.

        A field with no owner resets to its default of one replica. A second field manager therefore holds the count
        from before the federation releases it until the autoscaler writes its own.
        """
        path = rendered.autoscaled
        if isinstance(action, Create):
            if rendered.initial is None:
                return
            live: Object | None = await self._api.apply(resource, with_value(wanted, path, rendered.initial))
        else:
            live = await self._live(resource, wanted)
        if live is None:
            return
        owned, count = owns(live, path), value_at(live, path) or 0
        if not owned and count >= rendered.least:
            return
        least = max(rendered.least, (rendered.initial or 0) if owned else 0)
        metadata = {name: value for name in _IDENTITY if (value := live["metadata"].get(name)) is not None}
        held = {"apiVersion": wanted["apiVersion"], "kind": wanted["kind"], "metadata": metadata}
        await self._api.apply(resource, with_value(held, path, max(count, least)), manager=HANDED_OVER)

    async def _hand_over_records(self, resource: Resource, live: Object) -> None:
        """
        Give the annotations with a claim's identity to another field manager, so that no apply removes them.

        The federation owns them in a member's claim that Hanse 0.4.0 took over. No migration can precede the first
        write to that claim, because the member may be away during the upgrade.
        """
        if records := owned_records(live):
            metadata = {name: live["metadata"][name] for name in _IDENTITY} | {"annotations": records}
            held = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
            await self._api.apply(resource, held, manager=HANDED_OVER)

    async def adopt(self, action: Adopt, resource: Resource, rendered: Rendered, generation: int | None) -> Object:
        """Adopt an existing unmanaged object. Raises AdoptionConflict if it differs, or Replacing."""
        live = await self._live(resource, rendered.obj)
        if live is None:
            raise Conflict(f"{resource.qualified} {rendered.obj['metadata']['name']} has just been deleted")
        if resource.qualified == SCHEDULES.qualified and is_protection_schedule(live):
            await self._api.delete(resource, *key_of(live), live["metadata"]["uid"], "Background")
            raise Replacing("it takes the place of the schedule of the cluster's protection")
        wanted = with_tracking_annotations(
            rendered.obj, generation=generation, adopted=True, uid=live["metadata"]["uid"]
        )
        wanted = await _as_claim_exists(self._api, wanted, live)
        if resource.qualified in _WORKLOADS and is_orphaned(live):
            return await self._adopt_orphan(resource, rendered, generation, live)
        wanted = without_program_keys(wanted, live, rendered.is_program)
        # A member stops renewing its own certificate once the Ingress is federated.
        may_differ = action.overwrite or (resource.qualified == "secrets" and supersedes(rendered.obj, live))
        if not may_differ and (field := await self._would_change(resource, wanted, live)):
            advice = "make it match, delete it there, or set conflictResolution: Overwrite in the policy"
            if (resource.group, resource.kind) in DATA_KINDS:
                advice = "it may hold the application's data, so keep it, and make the two match"
            raise AdoptionConflict(
                f"the cluster has an unmanaged object with this name whose {field} differs; {advice}"
            )
        if self._api.applies:
            return await self._api.apply(resource, wanted)
        return await self._merge(resource, wanted, live, rendered)

    async def _adopt_orphan(
        self, resource: Resource, rendered: Rendered, generation: int | None, live: Object
    ) -> Object:
        """Apply a template to the workload of its predecessor, whatever the difference. Raises Replacing."""
        await replace_if_different(self._api, resource, rendered.obj, live)
        result = await self.put(Apply(), resource, rendered, generation, replace(copy_of(live), adopted=True))
        unmark = {"metadata": {"uid": live["metadata"]["uid"], "annotations": {ORPHANED: None}}}
        return await self._api.patch(resource, result["metadata"], unmark, "merge")

    async def verify(self, resource: Resource, rendered: Rendered, copy: Copy) -> bool:
        """Return whether a server-side dry run shows the object as up to date."""
        live = copy.full_object() or await self._live(resource, rendered.obj)
        if live is None:
            raise Conflict(f"{resource.qualified} {rendered.obj['metadata']['name']} has just been deleted")
        wanted = with_tracking_annotations(rendered.obj, generation=None, adopted=copy.adopted, uid=copy.uid)
        wanted = without_program_keys(wanted, live, rendered.is_program)
        return not await self._would_change(resource, await _as_claim_exists(self._api, wanted, live), live)

    async def set_status(self, resource: Resource, ref: Ref, uid: str, patch: Object) -> Object:
        metadata = {"namespace": ref.namespace, "name": ref.name, "uid": uid}
        return await self._api.patch_status(resource, {**patch, "metadata": metadata})

    async def release(
        self, resource: Resource, ref: Ref, *, is_requested: bool = False, keeps_uid: bool = False
    ) -> None:
        """Remove the federation's label, annotations and field ownership, and keep the object."""
        live = await self._api.get(resource, ref.namespace, ref.name)
        if live is not None:
            marks_orphan = is_requested and resource.qualified in _WORKLOADS
            patch = release_patch(live, marks_orphan=marks_orphan, keeps_uid=keeps_uid)
            await self._api.patch(resource, live["metadata"], patch, "merge")

    async def vacate(self, resource: Resource, ref: Ref, kept_for: str) -> None:
        """Release a deleted namespace that stays in the member, without the claims that were retained in it."""
        await vacate(self._api.client, ref.name, kept_for)
        await self.release(resource, ref)

    async def protect(
        self, resource: Resource, ref: Ref, uid: str, cause: str, template: Object | None, kept_for: str
    ) -> bool:
        """Keep the data that deleting the object would destroy. Return whether the object itself was retained."""
        member = self._api.client
        return await protect_data(
            member, resource, ref.namespace, ref.name, uid=uid, cause=cause, template=template, kept_for=kept_for
        )

    async def mark_left_behind(self, schedule: Ref, since: str) -> None:
        await mark_claims_of(self._api.client, schedule.namespace, schedule.name, since)

    async def delete(self, resource: Resource, ref: Ref, uid: str, propagation: str) -> bool:
        """Delete the object and return False if finalizers keep it. Raises Conflict if it was replaced."""
        try:
            await self._api.delete(resource, ref.namespace, ref.name, uid, propagation)
        except NotFound:
            return True
        live = await self._api.get(resource, ref.namespace, ref.name)
        return live is None or live["metadata"].get("uid") != uid

    async def look(self, resource: Resource, ref: Ref) -> Copy | None:
        live = await self._api.get(resource, ref.namespace, ref.name)
        return copy_of(live) if live is not None else None

    async def _live(self, resource: Resource, obj: Object) -> Object | None:
        metadata = obj["metadata"]
        return await self._api.get(resource, metadata.get("namespace") or "", metadata["name"])

    async def _would_change(self, resource: Resource, wanted: Object, live: Object) -> str:
        """Return the path of the first field that a dry run changes, or an empty string."""
        try:
            if self._api.applies:
                result = await self._api.apply(resource, wanted, dry_run=True)
            else:
                patch, patch_type = _patch(resource, wanted, live)
                result = await self._api.patch(resource, wanted["metadata"], patch, patch_type, dry_run=True)
        except Invalid as rejected:  # usually an immutable field that differs
            return next(iter(_refused_fields(rejected)), "a field that cannot be changed")
        return change_between(live, result)

    async def _merge(self, resource: Resource, wanted: Object, live: Object | None, rendered: Rendered) -> Object:
        wanted, path = _with_last_applied(wanted), rendered.autoscaled
        if path and live is None and rendered.initial is not None:
            wanted = with_value(wanted, path, rendered.initial)
        elif path and live is not None:
            count = value_at(live, path) or 0
            # If the federation owned the count until now, keep its value but drop it from last-applied.
            owned = value_at(_last_applied(live), path) is not None
            if owned or count < rendered.least:
                least = max(rendered.least, (rendered.initial or 0) if owned else 0)
                wanted = with_value(wanted, path, max(count, least))
        if live is None:
            return await self._api.create(resource, _without_uid(wanted))
        patch, patch_type = _patch(resource, wanted, live)
        if not patch:
            return live
        return await self._api.patch(resource, wanted["metadata"], patch, patch_type)


async def _as_claim_exists(api: MemberApi, wanted: Object, live: Object | None) -> Object:
    """
    Return a claim as the member has it, where that cannot be changed and its template describes only its beginning.

    A conversion has given it a class with instant copies, or a restore has created it without its data source.
    """
    if (wanted["apiVersion"], wanted["kind"]) != (CLAIMS.api_version, CLAIMS.kind) or live is None:
        return wanted
    is_copy = not annotations_of(live).keys().isdisjoint(CLAIM_RECORDS)
    lacking = [name for name in DATA_SOURCES if is_copy and name not in live["spec"]]
    spec = {name: value for name, value in wanted["spec"].items() if name not in lacking}
    present = live["spec"].get("storageClassName")
    if present and present != spec.get("storageClassName") and await _has_instant_copies(api, present):
        spec["storageClassName"] = present
    return {**wanted, "spec": spec}


async def _has_instant_copies(api: MemberApi, storage_class: str) -> bool:
    if storage_class in (INSTANT_CLASS, REPLICATED_CLASS):
        return True
    try:
        return has_btrfs(await api.get(STORAGE_CLASSES, "", storage_class))
    except Forbidden:  # the member then rejects a template that names another class, and the status reports that
        return False


def _with_last_applied(wanted: Object) -> Object:
    """Return the object with its own JSON in the last-applied annotation."""
    metadata = wanted["metadata"]
    text = orjson.dumps(_without_uid(wanted)).decode()
    return {**wanted, "metadata": {**metadata, "annotations": {**metadata["annotations"], LAST_APPLIED: text}}}


def _without_uid(wanted: Object) -> Object:
    metadata = {name: value for name, value in wanted["metadata"].items() if name != "uid"}
    return {**wanted, "metadata": metadata}


def _patch(resource: Resource, wanted: Object, live: Object) -> tuple[Object, PatchType]:
    """Return a strategic merge patch for a built-in kind, and a JSON merge patch for any other."""
    last = _last_applied(live)
    shape = _shape_of(resource)
    patch = three_way_patch(shape, last, _without_uid(wanted), live)
    if patch:
        patch.setdefault("metadata", {})["uid"] = live["metadata"]["uid"]
    return patch, "strategic" if shape is not None else "merge"


def _shape_of(resource: Resource) -> Shape | None:
    known = by_kind(resource.api_version, resource.kind)
    return known.shape if known is not None else None


def _last_applied(live: Object) -> Object:
    """Return the last applied object from its annotation."""
    text = (live["metadata"].get("annotations") or {}).get(LAST_APPLIED)
    try:
        last = orjson.loads(text) if text else {}
    except orjson.JSONDecodeError:
        last = {}
    return last if isinstance(last, dict) else {}


def _refused_fields(rejected: ApiError) -> list[str]:
    causes = (rejected.details or {}).get("causes") or ()
    return [str(cause["field"]) for cause in causes if cause.get("field")]
