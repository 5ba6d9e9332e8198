"""
Merges the exports of one Service from several clusters into one import, with conditions for each export. Pure.

If exports conflict, the oldest wins and all of them report the conflict.
Source: KEP-1645 (Multi-Cluster Services API), constraints and conflict resolution; the API's condition reasons.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster.machinery.objects import Object


class Condition(NamedTuple):
    type: str
    status: str
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Export:
    """One cluster's export of a Service."""

    cluster: str
    network: str
    """Empty if unknown."""
    export: Object
    service: Object | None
    slices: Sequence[Object] = ()
    """The Service's EndpointSlices."""
    nodes: Sequence[Object] = ()
    """The cluster's Nodes."""

    @property
    def is_headless(self) -> bool:
        return bool(self.service and self.service["spec"].get("clusterIP") == "None")


@dataclass(frozen=True, slots=True)
class Merged:
    spec: Object | None
    """The ServiceImport's spec without IPs, or None if no cluster exports the Service."""
    labels: dict[str, str]
    annotations: dict[str, str]
    members: tuple[Export, ...]
    """The exports whose endpoints are imported."""
    conditions: dict[str, list[Condition]]
    """The conditions for each cluster's export."""


def merge(exports: Iterable[Export]) -> Merged:
    ordered = sorted(
        exports, key=lambda candidate: (candidate.export["metadata"].get("creationTimestamp") or "", candidate.cluster)
    )
    conditions = {candidate.cluster: [_validity(candidate)] for candidate in ordered}
    valid = [candidate for candidate in ordered if conditions[candidate.cluster][0].status == "True"]
    if not valid:
        for source in ordered:
            conditions[source.cluster].append(Condition("Ready", "False", "Failed", "the Service cannot be exported"))
        return Merged(None, {}, {}, (), conditions)
    oldest = valid[0]
    spec, conflicts = _spec(valid)
    export = oldest.export.get("spec") or {}
    for source in valid:
        conditions[source.cluster] += [
            Condition("Ready", "True", "Exported", "the Service is offered to the other clusters"),
            _conflict(conflicts, oldest.cluster),
        ]
    members = tuple(candidate for candidate in valid if candidate.is_headless == oldest.is_headless)
    labels, annotations = export.get("exportedLabels") or {}, export.get("exportedAnnotations") or {}
    return Merged(spec, dict(labels), dict(annotations), members, conditions)


def _validity(export: Export) -> Condition:
    if export.service is None:
        return Condition("Valid", "False", "NoService", "there is no Service of this name")
    if export.service["spec"].get("type") == "ExternalName":
        return Condition("Valid", "False", "InvalidServiceType", "a Service of type ExternalName cannot be exported")
    return Condition("Valid", "True", "Valid", "the Service can be exported")


def _conflict(conflicts: Sequence[tuple[str, str]], winner: str) -> Condition:
    if not conflicts:
        return Condition("Conflict", "False", "NoConflicts", "all exports of the Service agree")
    fields = "; ".join(description for _, description in conflicts)
    reasons = ",".join(dict.fromkeys(reason for reason, _ in conflicts))
    return Condition("Conflict", "True", reasons, f"{fields}; the oldest export, of cluster {winner}, prevails")


def _spec(valid: Sequence[Export]) -> tuple[Object, list[tuple[str, str]]]:
    """Return the import's spec, and the (reason, message) of every conflict."""
    oldest, conflicts = valid[0], list[tuple[str, str]]()
    services = [export.service["spec"] for export in valid if export.service]
    spec: Object = {"type": "Headless" if oldest.is_headless else "ClusterSetIP"}
    if any(export.is_headless != oldest.is_headless for export in valid):
        conflicts.append(("TypeConflict", "some of the Services are headless and some are not"))
    spec["ports"], clashes = _ports(services)
    if clashes:
        conflicts.append(("PortConflict", f"ports differ: {', '.join(clashes)}"))
    affinity = services[0].get("sessionAffinity") or "None"
    spec["sessionAffinity"] = affinity
    if any((service.get("sessionAffinity") or "None") != affinity for service in services):
        conflicts.append(("SessionAffinityConflict", "session affinity differs"))
    elif any(service.get("sessionAffinityConfig") != services[0].get("sessionAffinityConfig") for service in services):
        conflicts.append(("SessionAffinityConfigConflict", "timeouts of session affinity differ"))
    if services[0].get("sessionAffinityConfig"):
        spec["sessionAffinityConfig"] = services[0]["sessionAffinityConfig"]
    for field, reason in (("exportedLabels", "LabelsConflict"), ("exportedAnnotations", "AnnotationsConflict")):
        values = [(export.export.get("spec") or {}).get(field) or {} for export in valid]
        if any(value != values[0] for value in values):
            conflicts.append((reason, f"{field} differ"))
    return spec, conflicts


def _ports(services: Iterable[Object]) -> tuple[list[Object], list[str]]:
    """Return the union of all ports and the names of conflicting ones. The older export wins a conflict."""
    ports: list[Object] = []
    clashes: list[str] = []
    for service in services:
        for raw in service.get("ports") or ():
            port = {
                key: value
                for key, value in (
                    ("name", raw.get("name") or ""),
                    ("protocol", raw.get("protocol") or "TCP"),
                    ("port", raw["port"]),
                    ("appProtocol", raw.get("appProtocol")),
                )
                if value
            }
            rival = next((existing for existing in ports if _ports_conflict(existing, port)), None)
            if rival is None:
                ports.append(port)
            elif rival != port:
                clashes.append(port.get("name") or f"{port['protocol']} {port['port']}")
    return ports, list(dict.fromkeys(clashes))


def _ports_conflict(port: Object, other: Object) -> bool:
    same_name = port.get("name") == other.get("name")
    return same_name or (port["protocol"], port["port"]) == (other["protocol"], other["port"])
