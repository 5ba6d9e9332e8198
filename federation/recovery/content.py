"""Reads back what the federation applied to a copy, compares it with a rendered template, and merges the two. Pure."""

from collections.abc import Iterable, Iterator
from typing import Any

import orjson

from cluster.api.defaults import apply_defaults
from cluster.api.resources import by_kind
from cluster.data.applications.carrying.table import MARKS
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from federation.applications.decisions.stopping import without_stop
from federation.member_copies.copies import LAST_APPLIED, item_of, own_fields
from federation.membership.retention.stateful_sets import POLICY_FIELD, users_policy
from federation.placement.kind_rules import Path, value_at
from federation.placement.volumes.patterns import as_fields
from federation.placement.workloads import BACKUP_SCHEDULE, group_kind

DRILL: Path = ("spec", "drill")
_ABSENT: Any = object()


def applied_of(live: Object) -> Object:
    """Return the fields of a member's object that the federation wrote, without those that the member added."""
    fields, metadata = own_fields(live), live["metadata"]
    applied: Object = orjson.loads(metadata["annotations"][LAST_APPLIED]) if fields is None else _owned(live, fields)
    identity = {name: metadata[name] for name in ("name", "namespace") if name in metadata}
    head = {"apiVersion": live["apiVersion"], "kind": live["kind"]}
    return without_stop({**applied, **head, "metadata": {**(applied.get("metadata") or {}), **identity}})


def _owned(value: Any, fields: Object) -> Any:
    """Return the parts of the value that `fields` names. Lists keep their order, or Pods would be restarted."""
    if fields and isinstance(value, dict):
        return {name: _owned(below, fields[f"f:{name}"]) for name, below in value.items() if f"f:{name}" in fields}
    if fields and isinstance(value, list):
        items = [(item_of(value, key), node) for key, node in fields.items() if key != "."]
        return [_owned(item, node) for item in value for owned, node in items if json_equal(owned, item)]
    return value


def is_failover_schedule(copy: Object) -> bool:
    """Return whether a copy is the BackupSchedule of an application that fails over with its data."""
    return group_kind(copy) == BACKUP_SCHEDULE and "generation" in copy["spec"]


def failover_paths(schedule: Object, placement: Object | None) -> list[Path]:
    """
    Return the fields of such a copy that the federation sets or removes, so that they say nothing about the template.

    Other claims than those of the stored Placement do count, because a user may have added one since.
    """
    claims = as_fields(value_at(placement or {}, ("spec", "data", "claims")) or ())
    return [DRILL, ("spec", "origin"), *(("spec", key) for key in claims if schedule["spec"].get(key) == claims[key])]


def comparable(applied: Object, ignored: Iterable[Path] = ()) -> Object:
    """Return an applied or rendered object with defaults, without the federation's marks and the `ignored` paths."""
    normalized = copy_object(applied)
    if policy := users_policy(normalized):
        normalized["spec"][POLICY_FIELD] = policy
    metadata = normalized["metadata"]
    for field in ("labels", "annotations"):
        metadata[field] = {
            key: value for key, value in (metadata.get(field) or {}).items() if not key.startswith(MARKS)
        }
    if (resource := by_kind(normalized["apiVersion"], normalized["kind"])) is not None:
        apply_defaults(resource, normalized)
    normalized.pop("status", None)
    if is_failover_schedule(normalized):
        for ordered in ("generation", "replaces", "finalBackup"):  # in a template, they would act for ever
            normalized["spec"].pop(ordered, None)
    for path in ignored:
        parent = value_at(normalized, path[:-1]) if len(path) > 1 else normalized
        if isinstance(parent, dict):
            parent.pop(path[-1], None)
    return normalized


def changes(before: Any, after: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield the path and both values of each difference. An absent value and an empty one are equal."""
    if isinstance(before, dict | None) and isinstance(after, dict | None):
        first, other = before or {}, after or {}
        for name in sorted(first.keys() | other.keys()):
            yield from changes(first.get(name), other.get(name), f"{path}.{name}" if path else name)
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, pair in enumerate(zip(before, after, strict=True)):
            yield from changes(*pair, f"{path}[{index}]")
    elif not json_equal(before, after) and (before not in (None, []) or after not in (None, [])):
        yield path, before, after


def differs(before: Any, after: Any) -> bool:
    return next(changes(before, after), None) is not None


def merged(template: Any, rendered: Any, live: Any) -> Any:
    """Return the template with the changes that lead from its rendered form to the live one. Overrides stay out."""
    if not differs(None if rendered is _ABSENT else rendered, None if live is _ABSENT else live):
        return template
    if isinstance(rendered, dict) and isinstance(live, dict):
        base = template if isinstance(template, dict) else {}
        result = {
            name: merged(base.get(name, _ABSENT), rendered.get(name, _ABSENT), live.get(name, _ABSENT))
            for name in {**base, **live}
        }
        return {name: value for name, value in result.items() if value is not _ABSENT}
    if all(isinstance(value, list) for value in (template, rendered, live)):
        return _merged_items(template, rendered, live)
    return live


def _merged_items(template: list[Any], rendered: list[Any], live: list[Any]) -> list[Any]:
    """Merge lists by the items' names or values. Items that an override removes keep their positions."""
    stored, written, running = ([_identity(item) for item in items] for items in (template, rendered, live))
    is_named = all(isinstance(identity, str) and running.count(identity) == 1 for identity in running)
    if len(template) == len(rendered) == len(live) and (written == running or not is_named):
        return [merged(*three) for three in zip(template, rendered, live, strict=True)]
    sources = written if len(template) == len(rendered) else stored  # an override may have replaced an item
    result = [
        merged(template[sources.index(identity)], rendered[written.index(identity)], item)
        if running.count(identity) == 1 and identity in sources and identity in written
        else item
        for identity, item in zip(running, live, strict=True)
    ]
    for index, identity in enumerate(stored if len(rendered) < len(template) else ()):
        if identity not in written and identity not in running:
            result.insert(index, template[index])
    return result


def _identity(item: Any) -> Any:
    return item.get("name", item) if isinstance(item, dict) else item
