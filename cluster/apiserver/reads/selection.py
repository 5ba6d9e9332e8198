"""
Filters the objects of a list or watch with label and field selectors.

No I/O. Field values are computed once per object and cached on its entry.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from cluster.api import selectable_fields
from cluster.api.custom_resource import CustomResource
from cluster.api.resources import EVENTS, PODS, Resource, named
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.labels import Selector
from cluster.machinery.status_errors import BadRequest
from cluster.store.encoding import Entry
from cluster.store.indexes import index_of, name_of, node_of
from cluster.store.watch_cache import Deliver, WatchCache, cache_key

Matches = Callable[[Entry], bool]

_EVENTS = (EVENTS, named("events.events.k8s.io"))


def everything(entry: Entry) -> bool:
    return True


@dataclass(frozen=True, slots=True)
class _Indexed:
    """A predicate that can only match objects for which `value_of` returns `value`."""

    matches: Matches
    value_of: Callable[[Entry], str]
    value: str

    def __call__(self, entry: Entry) -> bool:
        return self.value_of(entry) == self.value and self.matches(entry)


def candidates(cache: WatchCache, namespace: str, matches: Matches, after: str = "") -> Iterator[Entry]:
    """Like `WatchCache.entries`, but skip objects that cannot match if that needs no scan."""
    if isinstance(matches, _Indexed):
        if matches.value_of is node_of:
            return iter(index_of(cache, node_of).entries(matches.value, namespace, after))
        entry = cache.get(namespace, matches.value)
        if entry is not None:
            return iter([entry] if cache_key(namespace, matches.value) > after else [])
        if namespace:
            return iter(())
    return cache.entries(namespace, after)


def subscribe(
    cache: WatchCache, matches: Matches, deliver: Deliver, on_reset: Callable[[], None]
) -> Callable[[], None]:
    """Like `WatchCache.subscribe`, but skip changes of objects that cannot match if an index allows it."""
    if isinstance(matches, _Indexed):
        return index_of(cache, matches.value_of).subscribe(matches.value, deliver, on_reset)
    return cache.subscribe(deliver, on_reset)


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
    if fields is not None and not name and (wanted := fields.exact("metadata.name")):
        name, fields = wanted, _without(fields, "metadata.name", wanted)
    if name:
        return _Indexed(_predicate(resource, labels, fields), name_of, name)
    if fields is not None and resource is PODS and (node := fields.exact("spec.nodeName")):
        return _Indexed(_predicate(resource, labels, _without(fields, "spec.nodeName", node)), node_of, node)
    return _predicate(resource, labels, fields)


def _without(fields: FieldSelector, field: str, value: str) -> FieldSelector | None:
    """Return the selector without the term `field=value`, or None if it has no other term."""
    others = tuple(term for term in fields.terms if (term.field, term.value, term.equal) != (field, value, True))
    return FieldSelector(others) if others else None


def _predicate(resource: Resource, labels: Selector | None, fields: FieldSelector | None) -> Matches:
    if fields is None:
        return everything if labels is None else _label_predicate(labels)
    return lambda entry: (
        (labels is None or labels.matches(entry.labels)) and fields.matches(field_values(resource, entry))
    )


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
    values = entry.fields
    if values is None:
        obj = entry.decode()
        values = selectable_fields.selectable_fields(resource, obj)
        if resource.kind == "Event":  # both Event groups share one entry, and therefore its cached fields
            for alike in _EVENTS:
                values |= selectable_fields.selectable_fields(alike, obj)
        entry.fields = values
        values.setdefault("metadata.name", entry.name)
        if resource.namespaced:
            values.setdefault("metadata.namespace", entry.namespace)
    return values
