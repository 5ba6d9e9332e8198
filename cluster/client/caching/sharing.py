"""
Make cached objects share their equal parts, so that a replica costs little more than what distinguishes it.

A new object is compared with two models: its previous version, and the last object of the same owner. This is much
cheaper than looking up every subtree in a table, and no table has to be cleaned up.
"""

from typing import Any

from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object

SHAREABLE = frozenset(
    {"pods", "nodes", "services", "endpoints", "endpointslices.discovery.k8s.io", "replicasets.apps", "jobs.batch"}
)
"""Numerous resources whose fields all have a fixed type. In free-form JSON, `1` would be mistaken for `true`."""
_KEPT_MODELS = 256
_NOTHING: Object = {}


class Sharer:
    """Shares the equal parts of the objects of one informer."""

    def __init__(self) -> None:
        self._last_by_owner: dict[str, Object] = {}
        self._last = _NOTHING

    def share(self, obj: Object, previous: Object | None) -> None:
        """Replace parts of `obj`, which nothing else may refer to yet, with equal parts of earlier objects."""
        owner = _owner_of(obj)
        _share_fields(obj, previous or _NOTHING, self._last_by_owner.pop(owner, self._last))
        self._last = self._last_by_owner[owner] = obj
        if len(self._last_by_owner) > _KEPT_MODELS:
            del self._last_by_owner[next(iter(self._last_by_owner))]

    def forget(self, obj: Object) -> None:
        """Stop using a deleted object as a model, so that the models take no memory besides the informer's objects."""
        if self._last_by_owner.get(owner := _owner_of(obj)) is obj:
            del self._last_by_owner[owner]


def _owner_of(obj: Object) -> str:
    owners = obj["metadata"].get("ownerReferences")
    return str(owners[0].get("uid", "")) if owners else ""


def _share_fields(fields: Object, first: Object, second: Object) -> None:
    for name, value in fields.items():
        if json_equal(value, shared := first.get(name)):
            fields[name] = shared
        elif json_equal(value, other := second.get(name)):
            fields[name] = other
        elif type(value) is not str:
            _share_inside(value, shared, other)


def _share_items(items: list[Any], first: list[Any], second: list[Any]) -> None:
    for at, value in enumerate(items):
        if json_equal(value, shared := first[at] if at < len(first) else None):
            items[at] = shared
        elif json_equal(value, other := second[at] if at < len(second) else None):
            items[at] = other
        else:
            _share_inside(value, shared, other)


def _share_inside(value: Any, first: Any, second: Any) -> None:
    if not first and not second:
        return
    if type(value) is dict:
        _share_fields(value, first if type(first) is dict else _NOTHING, second if type(second) is dict else _NOTHING)
    elif type(value) is list:
        _share_items(value, first if type(first) is list else [], second if type(second) is list else [])
