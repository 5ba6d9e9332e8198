"""
Filters the objects of a list or watch with label and field selectors.

No I/O. Field values are computed once per object and cached on its entry.
"""

from collections.abc import Callable

from cluster.api import selectable_fields
from cluster.api.custom_resource import CustomResource
from cluster.api.resources import EVENTS, Resource, named
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.labels import Selector
from cluster.machinery.status_errors import BadRequest
from cluster.store.encoding import Entry

Matches = Callable[[Entry], bool]

_EVENTS = (EVENTS, named("events.events.k8s.io"))


def everything(entry: Entry) -> bool:
    return True


def build(resource: Resource, label_text: str, field_text: str, name: str = "") -> Matches:
    """
    Return a predicate over entries, or `everything` without selectors. Raises BadRequest with upstream's message.

    Args:
        name: The object name in the URL of a single-object watch.
    """
    labels = Selector.parse(label_text) if label_text else None
    fields = FieldSelector.parse(field_text) if field_text else None
    if fields is not None:
        for term in fields.terms:
            if not selectable_fields.is_selectable(resource, term.field):
                raise BadRequest(_unsupported_field_message(resource, term.field))
    if labels is None and fields is None and not name:
        return everything
    if labels is not None and fields is None and not name:
        return _label_predicate(labels)

    def matches(entry: Entry) -> bool:
        if name and entry.name != name:
            return False
        if labels is not None and not labels.matches(entry.labels):
            return False
        return fields is None or fields.matches(field_values(resource, entry))

    return matches


def _label_predicate(labels: Selector) -> Matches:
    """Return a predicate optimized for the common label-only case, because a list calls it for every object."""
    equal = labels.only_equal
    if equal is not None and len(equal) == 1:
        ((key, value),) = equal.items()
        return lambda entry: entry.labels.get(key) == value
    matches = labels.matches
    return lambda entry: matches(entry.labels)


def _unsupported_field_message(resource: Resource, field: str) -> str:
    if isinstance(resource, CustomResource):
        return f"field label not supported: {field}"
    return selectable_fields.unsupported_field_message(resource, field)


def field_values(resource: Resource, entry: Entry) -> dict[str, str]:
    found = entry.fields
    if found is None:
        obj = entry.decode()
        found = selectable_fields.selectable_fields(resource, obj)
        if resource.kind == "Event":  # both Event groups share one entry, and therefore its cached fields
            for alike in _EVENTS:
                found |= selectable_fields.selectable_fields(alike, obj)
        entry.fields = found
        found.setdefault("metadata.name", entry.name)
        if resource.namespaced:
            found.setdefault("metadata.namespace", entry.namespace)
    return found
