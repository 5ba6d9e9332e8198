"""
The four PATCH types: JSON patch, merge patch, strategic merge patch and server-side apply.

A patch is reapplied to the current object on every retry, so it causes a conflict only if it sets a resourceVersion.
"""

from collections.abc import Awaitable, Callable
from typing import Any

from cluster.api.resources import Resource
from cluster.api.schema import Undecodable
from cluster.apiserver import rules, write_options
from cluster.apiserver.call import Call
from cluster.apiserver.limits import threads
from cluster.apiserver.registry.generic import Writer, now_text
from cluster.machinery.decode import decode_json, decode_yaml, go_kind, media_type
from cluster.machinery.field_errors import quoted
from cluster.machinery.go_compat.go_printing import format_go_value
from cluster.machinery.json_document import in_reading_order
from cluster.machinery.objects import Object, copy_for_update, copy_object
from cluster.machinery.patches import patched_text
from cluster.machinery.status_errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    NotFound,
    UnsupportedMediaType,
    conflict,
    invalid,
)
from cluster.store.encoding import Entry

CheckCreation = Callable[[], Awaitable[None]]
JSON_PATCH = "application/json-patch+json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"
_BESIDE_SPEC = frozenset({"metadata", "status"})
_ALL = (JSON_PATCH, MERGE, STRATEGIC, APPLY)


async def patch(writer: Writer, call: Call, check_creation: CheckCreation, subresource: str = "") -> tuple[Entry, int]:
    """
    Apply the patch and return the stored entry and the HTTP status. Server-side apply creates a missing object.

    Args:
        check_creation: Raises Forbidden if the user may not create the object.

    Raises:
        BadRequest, Conflict, Invalid, UnsupportedMediaType
    """
    call.view()
    media = media_type(call.request.headers.get("Content-Type", ""))
    accepted = tuple(m for m in _ALL if m != STRATEGIC or not call.kind.custom)
    if media not in accepted:
        if not call.kind.custom:
            raise UnsupportedMediaType("415: Unsupported Media Type", details={})
        listed = ", ".join(accepted)
        raise UnsupportedMediaType(
            f"the body of the request was in an unknown format - accepted media types include: {listed}"
        )
    data = await call.body()
    if media == APPLY:
        return await _apply(writer, call, data, check_creation, subresource)
    options = write_options.check_patch(call.route, apply=False)
    document, repeated = await threads.run_if(call.large, call.user, parse, media, data)
    resource = call.kind.resource
    context = call.context(options)
    if media == JSON_PATCH and not context.large:
        # Each copy can double the object.
        context.large = any(isinstance(step, dict) and step.get("op") == "copy" for step in document)

    shared = call.kind.strategy.unread_by_status if subresource == "status" and _is_beside_spec(document) else ()

    def apply(old: Object) -> Object:
        result = patched(media, call, copy_for_update(old, shared), document)

        def invalid_patch(detail: str) -> ApiError:
            unpruned = patched(media, call, copy_object(old), document)  # includes the fields that `normalize` removed
            return _invalid_patch(resource, media, document, unpruned, detail)

        try:
            errors = _normalize(call, result, document)
        except Undecodable as error:
            raise invalid_patch(error.converting if media == STRATEGIC else error.decoding) from None
        except BadRequest as error:
            raise invalid_patch(error.message) from None
        if len(errors) > 1 and media != STRATEGIC and not call.kind.custom:
            unpruned = patched(media, call, copy_object(old), document)
            errors = in_reading_order(patched_text.as_json(resource.shape, unpruned, document).encode(), errors)
        _check_field_validation([*repeated, *errors], options, call, invalid_patch)
        write_options.check_name(call.route.name, result)
        return result

    async def make(old: Object) -> Object:
        return await threads.run_if(context.large, call.user, apply, old)

    entry = await writer.update(
        call.kind, call.route.namespace, call.route.name, make, context, subresource=subresource, copy=False
    )
    return entry, 200


def _is_beside_spec(document: Any) -> bool:
    return isinstance(document, dict) and document.keys() <= _BESIDE_SPEC


def _normalize(call: Call, result: Object, document: Any) -> list[str]:
    """Normalize a patched object. The spec of a built-in kind is skipped if the patch does not mention it."""
    spec = result.get("spec")
    is_untouched = spec and not call.kind.custom and _is_beside_spec(document)
    if is_untouched:
        result["spec"] = {}
    errors: list[str] = rules.normalize(call.kind.resource, result, call.given_empty)
    if is_untouched:
        result["spec"] = spec
    return errors


def _check_field_validation(
    errors: list[str], options: Object, call: Call, invalid_patch: Callable[[str], ApiError]
) -> None:
    """Handle unknown and duplicate fields according to fieldValidation. For patches, Strict raises Invalid."""
    level = options.get("fieldValidation") or write_options.WARN
    if errors and level == write_options.STRICT:
        raise invalid_patch(f"strict decoding error: {', '.join(errors)}")
    if errors and level == write_options.WARN:
        call.warnings.extend(errors)


def parse(media: str, data: bytes) -> tuple[Any, list[str]]:
    """Return the parsed patch and its duplicate fields. Raises BadRequest."""
    expected, go_type = (list, "[]handlers.jsonPatchOp") if media == JSON_PATCH else (dict, "map[string]interface {}")
    try:
        document, repeated = decode_json(data)
    except ValueError as error:
        raise BadRequest(f"error decoding patch: {error}") from None
    if document is None:
        if media == MERGE:
            raise BadRequest("Invalid JSON Patch")
        document = expected()
    if not isinstance(document, expected):
        raise BadRequest(
            f"error decoding patch: json: cannot unmarshal {go_kind(document)} into Go value of type {go_type}"
        )
    return document, [f"json patch {fault}" for fault in repeated] if media == JSON_PATCH else repeated


def patched(media: str, call: Call, old: Object, document: Any) -> Object:
    """Return `old` with the patch applied. `old` may be modified."""
    from cluster.machinery.patches import json_patch, merge_patch, strategic_merge

    if media == JSON_PATCH:
        result = json_patch.apply(old, document)
    elif media == MERGE:
        result = merge_patch.apply(old, document)
    else:
        result = strategic_merge.apply_in_place(call.kind.resource.shape, old, document)
    if not isinstance(result, dict):
        raise BadRequest(f"the result of the patch is of type {go_kind(result)}, not an object")
    return result


def _invalid_patch(resource: Resource, media: str, document: Any, patched: Object, detail: str) -> ApiError:
    """Return the error for a patch whose result is not a valid object of its kind."""
    if media == STRATEGIC:
        shown = quoted(format_go_value(document))
    else:
        shown = quoted(patched_text.as_json(resource.shape, patched, document))
    return invalid("", "", "", [("FieldValueInvalid", f"Invalid value: {shown}: {detail}", "patch")])


async def _apply(
    writer: Writer, call: Call, data: bytes, check_creation: CheckCreation, subresource: str
) -> tuple[Entry, int]:
    options = write_options.check_patch(call.route, apply=True)
    kind, route = call.kind, call.route
    resource = kind.resource
    try:
        applied, duplicates = await threads.run_if(call.large, call.user, decode_yaml, data)
    except ValueError as error:
        raise BadRequest(f"error decoding YAML: {error}") from None
    if not isinstance(applied, dict):
        detail = f"json: cannot unmarshal {go_kind(applied)} into Go value of type map[string]interface {{}}"
        raise BadRequest(f"error decoding YAML: {detail}")
    # Not normalized, so that the applier does not own fields the server fills in. Apply rejects unknown fields.
    write_options.check_strictness(resource, options, duplicates, call.warnings)
    if (applied.get("metadata") or {}).get("name"):
        write_options.check_name(route.name, applied)
    context = call.context(options)
    context.track_fields = False
    context.check_creation = check_creation
    force = bool(options.get("force"))

    def merge(live: Object | None) -> Object:
        merged: Object = rules.managed_fields.apply(
            resource, live, applied, context.field_manager, force, now_text(), subresource
        )
        rules.normalize(resource, merged, call.given_empty)
        return merged

    async def make(old: Object) -> Object:
        return await threads.run_if(context.large, call.user, merge, old)

    while True:
        try:
            entry = await writer.update(
                kind, route.namespace, route.name, make, context, subresource=subresource, copy=False
            )
            return entry, 200
        except NotFound:
            if subresource:
                raise
        if uid := (applied.get("metadata") or {}).get("uid"):
            detail = f"uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            raise conflict(resource.group, resource.plural, route.name, detail)
        obj = await threads.run_if(context.large, call.user, merge, None)
        obj.setdefault("metadata", {})["name"] = route.name
        try:
            entry = await writer.create(kind, route.namespace, obj, context)
        except AlreadyExists:
            continue  # created concurrently; retry as an update
        return entry, 201
