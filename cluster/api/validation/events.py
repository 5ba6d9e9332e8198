"""
Validation of Events in the core and events.k8s.io groups.

Source: k8s.io/kubernetes, pkg/apis/core/validation (events.go).
"""

from cluster.api.internal_types import shown
from cluster.api.validation.rules import IMMUTABLE, Errors, mapping, named, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_NOTE_LIMIT, _LIMIT = 1024, 128
_NEW_NAMES = {"involvedObject": "regarding", "message": "note", "source": "deprecatedSource",
              "firstTimestamp": "deprecatedFirstTimestamp", "lastTimestamp": "deprecatedLastTimestamp",
              "count": "deprecatedCount", "reportingComponent": "reportingController"}  # fmt: skip
"""The events.k8s.io names of the core group's fields. Error messages use the core names for both groups."""
_FIXED = (
    "involvedObject",
    "reason",
    "message",
    "source",
    "firstTimestamp",
    "lastTimestamp",
    "count",
    "reason",
    "type",
    "eventTime",
    "action",
    "related",
    "reportingController",
    "reportingInstance",
)

_SHOWN = {"involvedObject": "core.ObjectReference", "related": "*core.ObjectReference"}
_TEXTS = ("reason", "message", "type", "action", "reportingController", "reportingInstance")


def _is_new(event: Object) -> bool:
    return text(event, "apiVersion").startswith("events.k8s.io/")


def _core_view(event: Object) -> Object:
    """Return the Event with the core group's field names."""
    if not _is_new(event):
        return event
    return {**event, **{old: event[new] for old, new in _NEW_NAMES.items() if new in event}}


def validate_event(event: Object) -> Errors:
    core = _core_view(event)
    errors = _check_always(core, event)
    if not _is_new(event):
        return errors
    errors += _check_series(core)
    if not core.get("eventTime"):
        errors.append(field_errors.required("eventTime"))
    if text(core, "type") not in ("Normal", "Warning"):
        errors.append(field_errors.invalid("type", "", f"has invalid value: {text(core, 'type')}"))
    return errors + [
        field_errors.invalid(key, "", "needs to be unset")
        for key in ("firstTimestamp", "lastTimestamp", "count", "source")
        if core.get(key)
    ]


def _check_series(event: Object) -> Errors:
    series = event.get("series")
    if series is None:
        return []
    errors: Errors = []
    if (series.get("count") or 0) < 2:
        errors.append(field_errors.invalid("series.count", "", "should be at least 2"))
    if not series.get("lastObservedTime"):
        errors.append(field_errors.required("series.lastObservedTime"))
    return errors


def _check_always(event: Object, raw: Object) -> Errors:
    """Require the involved object's namespace, and additional fields if the Event has an eventTime."""
    namespace, object_namespace = (
        text(mapping(event, "metadata"), "namespace"),
        text(mapping(event, "involvedObject"), "namespace"),
    )
    misplaced = [field_errors.invalid("involvedObject.namespace", object_namespace, "does not match event.namespace")]
    if not event.get("eventTime"):
        return [] if object_namespace == namespace or (not object_namespace and namespace == "default") else misplaced
    errors: Errors = [] if object_namespace or namespace in ("default", "kube-system") else misplaced
    shown = "reportingController" if _is_new(raw) else "reportingComponent"
    controller = text(event, "reportingComponent")
    if not controller:
        errors.append(field_errors.required(shown))
    errors += named(shown, controller, names.qualified_name)
    for key in ("reportingInstance", "action", "reason"):
        if not text(event, key):
            errors.append(field_errors.required(key))
        if len(text(event, key)) > _LIMIT:
            errors.append(field_errors.invalid(key, "", f"can have at most {_LIMIT} characters"))
    if len(text(event, "message")) > _NOTE_LIMIT:
        errors.append(field_errors.invalid("message", "", f"can have at most {_NOTE_LIMIT} characters"))
    return errors


def validate_event_update(new: Object, old: Object) -> Errors:
    core, before = _core_view(new), _core_view(old)
    errors = _check_always(core, new)
    if not _is_new(new):
        return errors
    if core.get("series") != before.get("series"):
        errors += _check_series(core)
    for key in _FIXED:
        now, previous = core.get(key), before.get(key)
        if (now or None) == (previous or None):
            continue
        if key in _SHOWN:
            now = shown(_SHOWN[key], now)
        errors.append(field_errors.invalid(key, "" if now is None and key in _TEXTS else now, IMMUTABLE))
    return errors
