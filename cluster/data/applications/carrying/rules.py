"""Applies the table of what stays behind to an object. Pure."""

from collections.abc import Callable, Collection, Iterator
from typing import Any

from cluster.data.applications.carrying.table import (
    CLAIM_TEMPLATE,
    DEFAULT_ACCOUNT,
    FIELDS,
    KEPT_METADATA,
    MERGED_LISTS,
    NO_ADDRESS,
    STAYING,
    Field,
    Way,
)
from cluster.data.kinds import kind_of
from cluster.machinery.objects import Object, annotations_of, kind_name, labels_of, name_of

_KINDS = {"", *(kind for rows in (STAYING, FIELDS) for row in rows for kind in row.kinds)}
"""The empty one stands for those that no row names."""
_STAYING = {
    way: {kind: [row for row in STAYING if way in row.ways and kind in (row.kinds or [kind])] for kind in _KINDS}
    for way in Way
}
_FIELDS = {
    way: {
        kind: [
            (row, way in row.unless_set)
            for row in FIELDS
            if way in row.dropped | row.unless_set and (kind in row.kinds if row.kinds else kind != CLAIM_TEMPLATE)
        ]
        for kind in _KINDS
    }
    for way in Way
}
"""Each row, and whether it keeps a value that a user has set."""


def _known(kind: str) -> str:
    return kind if kind in _KINDS else ""


def stays(obj: Object, way: Way) -> bool:
    """Return whether the object does not take this way."""
    return any(row.when is None or row.when(obj) for row in _STAYING[way][_known(kind_of(obj))])


def kind_stays(group: str, kind: str, way: Way) -> bool:
    """Return whether no object of the kind takes this way."""
    return any(row.when is None for row in _STAYING[way][_known(kind_name(group, kind))])


def needs_managed_fields(group: str, kind: str, way: Way) -> bool:
    """Return whether `drop_fields` reads the field managers of this kind."""
    return any(unless_set for _, unless_set in _FIELDS[way][_known(kind_name(group, kind))])


def drop_fields(obj: Object, way: Way, *, kept: Collection[Field] = (), dropped: Collection[Field] = ()) -> None:
    """
    Remove the fields that stay behind from the object.

    The fields in `kept` are not removed. Those in `dropped` are removed even if a user has set them.
    """
    metadata = obj.setdefault("metadata", {})
    kind, owned = kind_of({"apiVersion": "", "kind": "", **obj}), _owned_fields(obj)
    templates = (obj.get("spec") or {}).get(CLAIM_TEMPLATE) if kind == "StatefulSet.apps" else None
    parts = [(obj, _known(kind)), *((each, CLAIM_TEMPLATE) for each in templates or () if isinstance(each, dict))]
    for part, part_kind in parts:
        rows = [each for each in _FIELDS[way][part_kind] if each[0].when is None or each[0].when(part)]
        for row, unless_set in rows:
            if row not in kept:
                _drop(part, row.path, (owned if row not in dropped else []) if unless_set else None)
        if part is not obj and not (part.get("metadata") or {}).get("annotations", True):
            del part["metadata"]["annotations"]
    for name in [name for name, value in metadata.items() if name not in KEPT_METADATA or value in ({}, None)]:
        del metadata[name]


def drop_unless_set(obj: Object, row: Field) -> None:
    """Remove one field if no user has set it."""
    _drop(obj, row.path, _owned_fields(obj))


def _owned_fields(obj: Object) -> list[Object]:
    return [entry.get("fieldsV1") or {} for entry in obj["metadata"].get("managedFields") or ()]


def _drop(value: Any, path: tuple[str, ...], owned: list[Object] | None) -> None:
    """`owned` is None for a field that is always dropped, and otherwise has what each manager owns of `value`."""
    first, rest = path[0], path[1:]
    if first == "*":
        for port in value if isinstance(value, list) else ():
            if isinstance(port, dict):
                key = f'k:{{"port":{port.get("port")},"protocol":"{port.get("protocol") or "TCP"}"}}'
                _drop(port, rest, _below(owned, key))
    elif not isinstance(value, dict):
        return
    elif first.endswith("*"):
        for key in [key for key in value if key.startswith(first[:-1])]:
            del value[key]
    elif first in value and rest:
        _drop(value[first], rest, _below(owned, f"f:{first}"))
    elif first in value and not (owned is not None and _is_set(value[first], _below(owned, f"f:{first}"))):
        del value[first]


def _below(owned: list[Object] | None, key: str) -> list[Object] | None:
    return None if owned is None else [fields[key] for fields in owned if key in fields]


def _is_set(value: object, owners: list[Object] | None) -> bool:
    """The value "None" asks for a headless Service in every cluster."""
    return value in ("None", ["None"]) or (bool(owners) and value not in (NO_ADDRESS, [NO_ADDRESS]))


def is_default_account(obj: Object) -> bool:
    return (kind_of(obj), name_of(obj)) == DEFAULT_ACCOUNT


def is_changed_account(obj: Object) -> bool:
    """Return whether this is the account `default`, with more than what every cluster gives it."""
    return is_default_account(obj) and bool(account_patch({"metadata": {}}, {**obj, "secrets": None}, replaces=True))


def account_patch(live: Object, wanted: Object, *, replaces: bool) -> Object:
    """Return the merge patch that adds one account's settings to another's. With `replaces`, values also change."""

    def changes(part: Callable[[Object], Any]) -> Object:
        old = part(live)
        return {key: value for key, value in part(wanted).items() if key not in old or (replaces and old[key] != value)}

    def lists() -> Iterator[tuple[str, list[Object]]]:
        for name in MERGED_LISTS:
            own = live.get(name) or []
            if added := [entry for entry in wanted.get(name) or () if entry not in own]:
                yield name, [*own, *added]

    metadata = {"labels": changes(labels_of), "annotations": changes(annotations_of)}
    patch = changes(lambda obj: {key: value for key, value in obj.items() if key == "automountServiceAccountToken"})
    patch |= dict(lists())
    return patch | ({"metadata": added} if (added := {key: each for key, each in metadata.items() if each}) else {})
