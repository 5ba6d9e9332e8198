"""
Generates Events from a template's Placement and ManagedCertificates when a client requests those of that one object.

Unfiltered Event lists omit them, since they would include some for every federated object.
"""

import datetime as dt
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from cluster.acme.conditions import condition_in
from cluster.api.acme.kinds import UP_TO_DATE, event_type
from cluster.api.resources import Resource
from cluster.apiserver.negotiation import OBJECT, PARTIAL, View
from cluster.clock import utc_now
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import parse_time
from federation.controllers.status.events import EventEntry, as_events

EventsOf = Callable[[str, Key], Sequence[Object]]
"""Returns the Events of objects with this kind (in any group), namespace and name."""
_SIMPLE = {"involvedObject": "regarding", "source": "deprecatedSource", "message": "note", "count": "deprecatedCount"}
_SIMPLE |= {"firstTimestamp": "deprecatedFirstTimestamp", "lastTimestamp": "deprecatedLastTimestamp"}
_SIMPLE |= {"reportingComponent": "reportingController"}
"""Core v1 Event fields that have different names in events.k8s.io."""
_COLUMNS = ("Last Seen", "Type", "Reason", "Object", "Message")


def placement_events_for(
    resource: Resource, namespace: str, fields: str, view: View, events_of: EventsOf
) -> Object | None:
    """Return the Events in the form of a member response, or None if the request is not for a single object."""
    involved = _involved_object(fields, namespace)
    if involved is None:
        return None
    kind, keys = involved
    selector = FieldSelector.parse(fields)
    kept = [
        event
        for key in keys
        for event in events_of(kind, key)
        if namespace in ("", event["metadata"]["namespace"])
        and all(_matches_field(event, term.field, term.value) is term.equal for term in selector.terms)
    ]
    return _format_for_view(kept, resource, view) if kept else None


def certificate_events(certificates: Iterable[Object], kind: str, key: Key) -> Iterator[Object]:
    """Yield an Event with the state of each certificate that an Ingress or Gateway requests."""
    for certificate in certificates:
        metadata, state = certificate["metadata"], condition_in(certificate, UP_TO_DATE)
        for owner in metadata.get("ownerReferences") or ():
            if state and (owner["kind"], owner["name"]) == (kind, key.name):
                message, reason = f"Secret {metadata['name']}: {state['message']}", state["reason"]
                entry = EventEntry(event_type(reason), f"Certificate{reason}", message, state["lastTransitionTime"])
                yield from as_events([entry], {**owner, "namespace": key.namespace}, metadata)


def _involved_object(fields: str, namespace: str) -> tuple[str, list[Key]] | None:
    """Return the kind and possible keys of the object that a selector names. The namespace may be omitted."""
    values = {term.field: term.value for term in FieldSelector.parse(fields).terms if term.equal} if fields else {}
    for prefix in ("involvedObject", "regarding"):
        kind, name = values.get(f"{prefix}.kind"), values.get(f"{prefix}.name")
        if kind and name:
            message = values.get(f"{prefix}.namespace")
            homes = [message] if message is not None else dict.fromkeys((namespace, ""))
            return kind, [Key(home, name) for home in homes]
    return None


def _matches_field(event: Object, field: str, value: str) -> bool:
    path = field.split(".")
    path[0] = {"regarding": "involvedObject", "reportingController": "reportingComponent"}.get(path[0], path[0])
    current: object = event
    for step in path:
        current = current.get(step) if isinstance(current, Mapping) else None
    return str(current or "") == value


def _format_for_view(entries: list[Object], resource: Resource, view: View) -> Object:
    if view.shape == OBJECT:
        return {"items": [_convert_event(event, resource) for event in entries]}
    if view.shape == PARTIAL:
        return {"items": [{"metadata": event["metadata"]} for event in entries]}
    columns = [{"name": name, "type": "string", "format": "", "description": "", "priority": 0} for name in _COLUMNS]
    rows = [{"cells": _cells(event), "object": _partial(event, view)} for event in entries]
    return {"columnDefinitions": columns, "rows": rows}


def _convert_event(event: Object, resource: Resource) -> Object:
    if not resource.group:
        return event
    return {_SIMPLE.get(name, name): value for name, value in event.items()}


def _partial(event: Object, view: View) -> Object:
    return {
        "kind": "PartialObjectMetadata",
        "apiVersion": f"meta.k8s.io/{view.version}",
        "metadata": event["metadata"],
    }


def _cells(event: Object) -> list[str]:
    involved = event["involvedObject"]
    seen = _age(utc_now() - parse_time(event["lastTimestamp"]))
    return [seen, event["type"], event["reason"], f"{involved['kind'].lower()}/{involved['name']}", event["message"]]


def _age(passed: dt.timedelta) -> str:
    """Format a duration in the largest unit that fits at least twice."""
    seconds = max(0, int(passed.total_seconds()))
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length}{unit}"
    return f"{seconds}s"
