"""Marks objects in a view with their cluster: a label on objects, a column in tables. Modifies its arguments."""

from collections.abc import Sequence
from typing import Any

from cluster.machinery.objects import Object
from federation.apiserver.views.view_request import CLUSTER_LABEL

COLUMN: Object = {
    "name": "Cluster",
    "type": "string",
    "format": "",
    "description": "Member cluster that contains this object.",
    "priority": 0,
}
_AT = 1
"""Position of the cluster column, after the name."""


def mark(obj: Object, cluster: str, name: str = "") -> Object:
    """Add the cluster label. `name` replaces the object's name if the client used a qualified one."""
    metadata = obj.setdefault("metadata", {})
    metadata["labels"] = {**(metadata.get("labels") or {}), CLUSTER_LABEL: cluster}
    if name:
        metadata["name"] = name
    return obj


def mark_source(event: Object, cluster: str) -> None:
    """Put the cluster before the Event's source. `kubectl describe` shows the source, but no labels."""
    if "involvedObject" in event:  # not if only metadata was requested
        source = event.get("source") or {}
        component = source.get("component") or event.get("reportingComponent")
        event["source"] = {**source, "component": f"{cluster}/{component}" if component else cluster}


class Columns:
    """Merges tables from several members. The first table defines the columns, and later cells are aligned to them."""

    def __init__(self) -> None:
        self.definitions: list[Object] = []
        self._names: list[str] = []

    def take(self, table: Object, cluster: str, foreign: Sequence[str], name: str = "") -> list[Object]:
        """
        Return a table's rows with the cluster column added and the cells aligned.

        `foreign` has this member's column names, which it sends only with its first table.
        """
        if not self.definitions and foreign:
            self._names = list(foreign)
            columns = table.get("columnDefinitions") or [
                {"name": column_name, "type": "string"} for column_name in foreign
            ]
            self.definitions = [*columns[:_AT], COLUMN, *columns[_AT:]]
        same = list(foreign) == self._names
        rows: list[Object] = table.get("rows") or []
        for row in rows:
            cells = row.get("cells") or []
            if not same:
                by_name: dict[str, Any] = dict(zip(foreign, cells, strict=False))
                cells = [by_name.get(column_name) for column_name in self._names]
            row["cells"] = [*cells[:_AT], cluster, *cells[_AT:]]
            if name and row["cells"]:
                row["cells"][0] = name
            if isinstance(row.get("object"), dict):
                mark(row["object"], cluster, name)
        return rows


def column_names(table: Object) -> list[str]:
    return [str(definition.get("name")) for definition in table.get("columnDefinitions") or []]
