"""
The write path for all resources: create, update and delete, as transactions on the store.

The HTTP verbs, subresources and the apiserver's own writes all use it.
Source of the order of steps: k8s.io/apiserver, pkg/registry/generic/registry/store.go and pkg/registry/rest.
"""

import contextlib
import functools
import os
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

import orjson

from cluster.api.custom_resource import CustomResource
from cluster.api.gated_fields import drop_disabled_fields
from cluster.api.warnings import warnings_of
from cluster.apiserver import rules
from cluster.apiserver.limits import list_lengths, threads
from cluster.apiserver.registry import deletion
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.registry.strategy import Undo
from cluster.apiserver.requests import LOOPBACK, Admission, AdmissionRequest, UserInfo
from cluster.clock import unix_time, utc_now
from cluster.machinery.field_errors import FieldError
from cluster.machinery.given_empty import GivenEmpty, is_still_unset, restore_empty_values
from cluster.machinery.memo import KIB, memoized
from cluster.machinery.objects import Object, copy_for_update, copy_object
from cluster.machinery.status_errors import (
    ApiError,
    BadRequest,
    already_exists,
    conflict,
    invalid,
    not_found,
)
from cluster.machinery.timestamps import format_time
from cluster.store.backend import StoreError
from cluster.store.encoding import Entry, encode_stored
from cluster.store.object_store import KeyExistsError, KeyMissingError, ObjectStore, RevisionConflictError

_SUFFIX_LETTERS = "bcdfghjklmnpqrstvwxz2456789"
_MAX_GENERATED_PREFIX = 58
_NAME_TRIES = 8
_CLAIMED = frozenset({"uid", "deletionTimestamp", "deletionGracePeriodSeconds"})
_REPEATED_OWNERS = (
    ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may reject "
    "such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: "
)
_LARGE_WITH_RULES = 250
"""The number of values from which an object is large if CEL rules, which may compare all pairs, apply to it."""
STALE = "the object has been modified; please apply your changes to the latest version and try again"

Make = Callable[[Object], Awaitable[Object]]
"""Builds the new object from a copy of the stored one. It may be called again after a conflict."""


@dataclass(slots=True)
class WriteContext:
    """The user and options of a write."""

    user: UserInfo = LOOPBACK
    dry_run: bool = False
    field_manager: str = ""
    options: Object = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    audit_annotations: dict[str, str] = field(default_factory=dict)
    """The audit annotations from admission."""
    given_empty: list[GivenEmpty] = field(default_factory=list)
    """The lists and maps that were explicitly empty in the request and have been dropped from the object."""
    admit: bool = True
    track_fields: bool = True
    """False if the caller (server-side apply) has already updated managedFields."""
    check_creation: Callable[[], Awaitable[None]] | None = None
    """Authorizes a create that results from an update or apply. Raises Forbidden."""
    large: bool = False
    """Whether the request or the stored object is so large that threads process it."""


class _FinishDelete(Exception):
    """The update removed the last finalizer of an object that is being deleted."""

    def __init__(self, obj: Object, revision: int) -> None:
        super().__init__("no finalizer is left")
        self.obj = obj
        self.revision = revision


def now_text() -> str:
    return _format_second(int(unix_time()))


@memoized("current_time", 16 * KIB)
def _format_second(second: int) -> str:
    """Format a timestamp. Cached, because it changes once per second and is needed twice per write."""
    return format_time(datetime.fromtimestamp(second, UTC))


def new_uid() -> str:
    """Return a random version 4 UUID, four times faster than uuid.uuid4."""
    digits = os.urandom(16).hex()
    variant = "89ab"[int(digits[16], 16) & 3]
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"


def generated_name(prefix: str) -> str:
    letters = "".join(random.choices(_SUFFIX_LETTERS, k=5))  # noqa: S311
    return prefix[:_MAX_GENERATED_PREFIX] + letters


def invalid_error(kind: Kind, name: str, errors: "list[FieldError]") -> ApiError:
    causes = [(error.reason, error.message, error.field) for error in errors]
    # Upstream reports Events of both groups under the core group.
    group = "" if kind.resource.kind == "Event" else kind.resource.group
    return invalid(group, kind.resource.kind, name, causes)


def _errors_as_submitted(
    errors: Sequence[FieldError],
    obj: Object,
    context: WriteContext,
    validator: Callable[[Object], Sequence[FieldError]],
) -> list[FieldError]:
    """Revalidate with the explicitly empty fields restored, so that the errors show the values as submitted."""
    if not context.given_empty:
        return list(errors)
    submitted = copy_object(obj)
    restore_empty_values(submitted, context.given_empty)
    return list(validator(submitted) or errors)


def is_large(kind: Kind, data: bytes) -> bool:
    """Return whether threads must process this request body or stored object."""
    if isinstance(kind.resource, CustomResource) and kind.resource.has_rules:
        return threads.is_large(data, _LARGE_WITH_RULES)
    return threads.is_large(data)


def _apply_defaults(kind: Kind, new: Object, old: Object | None, context: WriteContext, subresource: str) -> None:
    if context.large and not kind.custom:
        list_lengths.check(kind.resource.shape, new, old)
    kind.strategy.apply_defaults(new, subresource)
    drop_repeated_owners(new["metadata"], context.warnings)


def _validate_create(kind: Kind, name: str, obj: Object, context: WriteContext) -> None:
    errors = rules.validate_create(kind.resource, obj)
    if errors:
        validator = functools.partial(rules.validate_create, kind.resource)
        raise invalid_error(kind, name, _errors_as_submitted(errors, obj, context, validator))
    context.warnings.extend(warnings_of(kind.resource, obj))


def _validate_update(
    kind: Kind, name: str, new: Object, old: Object, context: WriteContext, subresource: str, validate: bool
) -> None:
    before = kind.strategy.old_for_validation(new, old)
    errors = rules.validate_update(kind.resource, new, before, subresource) if validate else []
    if errors:
        validator = functools.partial(rules.validate_update, kind.resource, old=before, subresource=subresource)
        raise invalid_error(kind, name, _errors_as_submitted(errors, new, context, validator))
    context.warnings.extend(warnings_of(kind.resource, new, old, "" if subresource == "scale" else subresource))


def unstored(obj: Object, revision: int = 0) -> Entry:
    """Return an entry for an object that was not stored, such as a dry-run result."""
    return Entry(encode_stored(obj), revision)


async def _dry_run_result(kind: Kind, obj: Object, revision: int = 0) -> Entry:
    """Convert to the storage version and back, so that a dry run fails if the conversion webhook does."""
    return unstored(await kind.to_version(await kind.stored(obj)) if kind.converts else obj, revision)


class Writer:
    def __init__(self, store: ObjectStore, admission: Admission | None = None) -> None:
        self.store = store
        self.admission = admission

    async def create(self, kind: Kind, namespace: str, obj: Object, context: WriteContext) -> Entry:
        """Create a normalized object, modifying it in place. Raises AlreadyExists, Invalid, Forbidden or BadRequest."""
        resource, strategy = kind.resource, kind.strategy
        metadata = obj.setdefault("metadata", {})
        check_namespace(kind, namespace, metadata)
        await threads.run_if(context.large, context.user, _apply_defaults, kind, obj, None, context, "")
        strategy.reset_for_create(obj)
        strategy.set_requester(obj, context.user)
        version = metadata.get("resourceVersion") if context.check_creation is None else None
        versioned = bool(version and version != "0" and version.isdigit())
        for name in ("resourceVersion", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"):
            metadata.pop(name, None)
        if context.track_fields:
            await threads.run_if(context.large, context.user, self._track, kind, None, obj, context, "")
        request = AdmissionRequest(
            "CREATE",
            resource,
            "",
            namespace,
            metadata.get("name", ""),
            obj,
            None,
            context.user,
            context.dry_run,
            context.options,
            context.warnings,
            context.audit_annotations,
        )
        if self.admission is not None and context.admit:
            await self.admission.mutate(request)
            if request.changed:
                check_namespace(kind, namespace, obj["metadata"])
                strategy.reset_for_create(obj)
                strategy.set_requester(obj, context.user)
        drop_disabled_fields(resource, obj)
        metadata = obj["metadata"]
        metadata["uid"] = new_uid()
        metadata["creationTimestamp"] = now_text()
        generate = metadata.get("generateName") if not metadata.get("name") else None
        unnamed = orjson.dumps(obj) if generate else b""
        for attempt in range(_NAME_TRIES):
            if generate:
                if attempt:
                    obj = request.obj = orjson.loads(unnamed)
                obj["metadata"]["name"] = generated_name(generate)
            strategy.prepare_for_create(obj)  # inside the loop, because a Job's labels contain its name
            try:
                entry = await self._store_new(kind, namespace, obj, request, context, versioned=versioned)
                return await kind.converted_entry(entry) if kind.converts else entry
            except KeyExistsError:
                if not generate or attempt == _NAME_TRIES - 1:
                    raise already_exists(resource.group, resource.plural, obj["metadata"]["name"]) from None
        raise AssertionError("unreachable")

    async def _store_new(
        self,
        kind: Kind,
        namespace: str,
        obj: Object,
        request: AdmissionRequest,
        context: WriteContext,
        *,
        versioned: bool,
    ) -> Entry:
        """`versioned` means that the request had a resourceVersion, which upstream rejects only after admission."""
        name = obj["metadata"].get("name", "")
        undo = await kind.strategy.begin_create(obj, dry_run=context.dry_run)
        try:
            await threads.run_if(context.large, context.user, _validate_create, kind, name, obj, context)
            if context.check_creation is not None:
                await context.check_creation()
            if self.admission is not None and context.admit:
                request.name = name
                await self.admission.validate(request)
            if context.dry_run:
                if await self.store.get(kind.place, namespace, name) is not None:
                    raise KeyExistsError(name)
                return await _dry_run_result(kind, obj)
            if versioned:
                raise ApiError("resourceVersion should not be set on objects to be created", code=500, reason="")
            stored = await kind.stored(obj) if kind.converts else kind.to_storage(obj)
            return await self.store.create(kind.place, namespace, name, stored, kind.ttl)
        except Exception as error:
            if undo is not None and surely_not_written(error):
                await undo()
            raise

    def _track(self, kind: Kind, old: Object | None, new: Object, context: WriteContext, subresource: str) -> None:
        restored = restore_empty_values(
            new, [empty_value for empty_value in context.given_empty if empty_value.written]
        )
        rules.managed_fields.on_update(
            kind.resource, old, new, context.field_manager or "unknown", now_text(), subresource
        )
        for holder, key in restored:
            holder[key] = None

    async def admit_subresource(
        self,
        kind: Kind,
        subresource: str,
        namespace: str,
        name: str,
        obj: Object,
        context: WriteContext,
        old: Object | None = None,
    ) -> None:
        """
        Run admission on a subresource's object, such as a Binding or Scale, which may be mutated. Raises ApiError.
        """
        if self.admission is None or not context.admit:
            return
        request = AdmissionRequest(
            "CREATE" if old is None else "UPDATE",
            kind.resource,
            subresource,
            namespace,
            name,
            obj,
            old,
            context.user,
            context.dry_run,
            context.options,
            context.warnings,
            context.audit_annotations,
        )
        await self.admission.mutate(request)
        await self.admission.validate(request)

    async def update(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        make: Make,
        context: WriteContext,
        *,
        subresource: str = "",
        validate: bool = True,
        copy: bool = True,
    ) -> Entry:
        """
        Update an object and return the stored entry. `make` receives a copy of the current object.

        Without `copy`, it receives the current object itself, which it must not modify. Its result may
        share only the parts that the write does not modify either.

        Raises NotFound, Conflict or Invalid.
        """
        resource = kind.resource
        result: Entry | None = None
        last: tuple[Object, Object] | None = None
        undo: Undo | None = None

        async def release() -> None:
            """Release the allocations of the last attempt, which was not stored."""
            nonlocal undo
            if undo is not None:
                taken, undo = undo, None
                await taken()

        async def change(entry: Entry) -> Object:
            nonlocal result, last, undo
            await release()
            context.large = context.large or is_large(kind, entry.item)
            old = kind.decode(await kind.converted_entry(entry) if kind.converts else entry)
            new = await make(copy_for_update(old) if copy else old)
            undo = await self._prepare_update(kind, namespace, name, old, new, context, subresource, validate=validate)
            metadata = new["metadata"]
            if metadata.get("deletionTimestamp") and not metadata.get("finalizers"):
                held = kind.strategy.is_held
                was_held = bool(old["metadata"].get("finalizers")) or held(old)
                if deletion.grace_is_over(old) and was_held and not held(new):
                    raise _FinishDelete(new, entry.revision)
            if context.dry_run:
                result = await _dry_run_result(kind, new, entry.revision)
                return entry.decode()
            last = new, old
            return await kind.stored(new) if kind.converts else kind.to_storage(new)

        while True:
            try:
                known = kind.cache.get(namespace, name)
                entry, written = await self.store.update(
                    kind.place, namespace, name, change, known=known, ttl=kind.ttl, reencrypt=not context.dry_run
                )
                if not written:
                    await release()
                elif last is not None:
                    await kind.strategy.after_update(*last)
                return result or (await kind.converted_entry(entry) if kind.converts else entry)
            except KeyMissingError:
                await release()
                raise not_found(resource.group, resource.plural, name) from None
            except (ApiError, StoreError) as error:
                if surely_not_written(error):
                    await release()
                raise
            except _FinishDelete as ending:
                await release()
                if context.dry_run:
                    return unstored(ending.obj, ending.revision)
                with contextlib.suppress(RevisionConflictError):
                    revision = await self.store.remove(kind.place, namespace, name, ending.revision)
                    await kind.strategy.after_delete(ending.obj)
                    return unstored(ending.obj, revision)

    async def _prepare_update(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        old: Object,
        new: Object,
        context: WriteContext,
        subresource: str,
        *,
        validate: bool,
    ) -> Undo | None:
        """Default, admit and validate `new` in place. Return a callback that releases its allocations."""
        resource, strategy = kind.resource, kind.strategy
        metadata, before = new.setdefault("metadata", {}), old["metadata"]
        check_namespace(kind, namespace, metadata)
        # As upstream, resourceVersion 0 means no precondition.
        version = metadata.get("resourceVersion") if metadata.get("resourceVersion") != "0" else ""
        if version and version != before["resourceVersion"]:
            raise conflict(resource.group, resource.plural, name, STALE)
        if not version and not strategy.unconditional_update:
            detail = "Invalid value: 0: must be specified for an update"
            causes = [("FieldValueInvalid", detail, "metadata.resourceVersion")]
            raise invalid(resource.group, resource.plural, name, causes)
        keep_metadata(metadata, before)
        await threads.run_if(context.large, context.user, _apply_defaults, kind, new, old, context, subresource)
        strategy.reset_for_update(new, old, subresource)
        metadata = new["metadata"]
        if context.track_fields:
            await threads.run_if(context.large, context.user, self._track, kind, old, new, context, subresource)
        request = AdmissionRequest(
            "UPDATE",
            resource,
            subresource,
            namespace,
            name,
            new,
            old,
            context.user,
            context.dry_run,
            context.options,
            context.warnings,
            context.audit_annotations,
        )
        if self.admission is not None and context.admit:
            await self.admission.mutate(request)
            if request.changed:
                check_namespace(kind, namespace, new["metadata"])
                keep_metadata(new["metadata"], before)
                strategy.reset_for_update(new, old, subresource)
                metadata = new["metadata"]
        drop_disabled_fields(resource, new, old)
        metadata["resourceVersion"] = before["resourceVersion"]
        undo = None
        if not subresource:
            undo = await strategy.begin_update(new, old, dry_run=context.dry_run)
        try:
            strategy.prepare_for_update(new, old, subresource)
            if strategy.counts_empty and any(
                empty_value.path[0] != "metadata" and is_still_unset(new, empty_value)
                for empty_value in context.given_empty
            ):
                metadata["generation"] = before.get("generation", 0) + 1
            await threads.run_if(
                context.large, context.user, _validate_update, kind, name, new, old, context, subresource, validate
            )
            if self.admission is not None and context.admit:
                await self.admission.validate(request)
        except BaseException:
            if undo is not None:
                await undo()
            raise
        return undo

    async def delete(
        self, kind: Kind, namespace: str, name: str, options: Object, context: WriteContext
    ) -> tuple[Entry, bool]:
        """
        Delete an object, or mark it for deletion if it has finalizers or a grace period.

        Return the object's last state and whether it was removed.
        """
        resource, strategy = kind.resource, kind.strategy
        if strategy.orphan_warning and {"propagationPolicy", "orphanDependents"}.isdisjoint(options):
            context.warnings.append(strategy.orphan_warning)
        entry, fresh = kind.cache.get(namespace, name), False
        while True:
            if entry is None:
                entry, fresh = await self.store.get(kind.place, namespace, name), True
            if entry is None:
                raise not_found(resource.group, resource.plural, name)
            old = kind.decode(await kind.converted_entry(entry) if kind.converts else entry)
            try:
                deletion.check_preconditions(kind.resource, old, options.get("preconditions") or {})
                if self.admission is not None and context.admit:
                    request = AdmissionRequest(
                        "DELETE",
                        resource,
                        "",
                        namespace,
                        name,
                        None,
                        old,
                        context.user,
                        context.dry_run,
                        options,
                        context.warnings,
                        context.audit_annotations,
                    )
                    await self.admission.mutate(request)
                    await self.admission.validate(request)
            except ApiError:
                if fresh:
                    raise
                seen, entry, fresh = entry.revision, await self.store.get(kind.place, namespace, name), True
                if entry is not None and entry.revision == seen:
                    raise  # the cached object was current, so the error stands
                continue
            plan = strategy.plan_delete(old, options.get("gracePeriodSeconds"))
            now = utc_now()
            marked = deletion.mark(old, plan, options, strategy.default_propagation, now)
            if marked is not None and not old["metadata"].get("deletionTimestamp"):
                strategy.on_marked(marked)
            try:
                if marked is not None:
                    if context.dry_run or marked == old:
                        return unstored(marked, entry.revision), False
                    wanted = await kind.stored(marked) if kind.converts else kind.to_storage(marked)
                    stored = await self.store.replace(kind.place, namespace, name, wanted, entry.revision)
                    return await kind.converted_entry(stored) if kind.converts else stored, False
                last = unstored(deletion.final_state(old, now), entry.revision) if plan.marks else entry
                if context.dry_run:
                    return last, True
                revision = await self.store.remove(kind.place, namespace, name, entry.revision)
                await strategy.after_delete(old)
                return last.at_revision(revision), True
            except RevisionConflictError as changed:
                entry, fresh = changed.current, True
                if entry is None:
                    raise not_found(resource.group, resource.plural, name) from None


def surely_not_written(error: Exception) -> bool:
    """Return False if the write may have succeeded, in which case its allocations must not be released."""
    return not (isinstance(error, StoreError) and error.ambiguous)


def check_namespace(kind: Kind, namespace: str, metadata: Object) -> None:
    """Set the namespace from the URL, and reject a body that specifies another one."""
    object_namespace = metadata.get("namespace") or ""
    if not kind.resource.namespaced:
        if object_namespace:
            raise BadRequest("the namespace of the provided object does not match the namespace sent on the request")
        metadata.pop("namespace", None)
        return
    if object_namespace and object_namespace != namespace:
        raise BadRequest("the namespace of the provided object does not match the namespace sent on the request")
    metadata["namespace"] = namespace


def drop_repeated_owners(metadata: Object, warnings: list[str]) -> None:
    owners = metadata.get("ownerReferences")
    if not owners or len(owners) < 2:
        return
    kept: dict[bytes, Object] = {}
    repeated = []
    for owner in owners:
        key = orjson.dumps(owner, option=orjson.OPT_SORT_KEYS)
        if key in kept:
            repeated.append(owner.get("uid", ""))
        else:
            kept[key] = owner
    if repeated:
        metadata["ownerReferences"] = list(kept.values())
        warnings.append(_REPEATED_OWNERS + ", ".join(repeated))


def check_conditions(kind: Kind, metadata: Object, before: Object) -> None:
    """Check the UID precondition of an update. Raises Conflict, or ApiError for a malformed resourceVersion."""
    version, resource = metadata.get("resourceVersion") or "0", kind.resource
    if not (version.isascii() and version.isdigit()):
        raise ApiError(f'strconv.ParseUint: parsing "{version}": invalid syntax', code=500, reason="")
    if metadata.get("uid") and metadata["uid"] != before["uid"]:
        namespace, name = before.get("namespace", ""), before["name"]
        message = (
            f"StorageError: invalid object, Code: 4, Key: /registry/{kind.place}/"
            f"{namespace + '/' if namespace else ''}{name}, ResourceVersion: 0, AdditionalErrorMsg: "
            f"Precondition failed: UID in precondition: {metadata['uid']}, UID in object meta: {before['uid']}"
        )
        raise conflict(resource.group, resource.plural, name, message)


def keep_metadata(metadata: Object, before: Object) -> None:
    """Restore the server-managed metadata. A changed UID or deletion field is kept, so that validation rejects it."""
    metadata["name"] = before["name"]
    for name in ("uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"):
        if metadata.get(name) and name in _CLAIMED and not before.get("deletionTimestamp"):
            continue
        if name in before:
            metadata[name] = before[name]
        else:
            metadata.pop(name, None)
    metadata.pop("selfLink", None)
