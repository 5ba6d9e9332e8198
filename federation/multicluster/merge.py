"""
Merges the exports of one Service from several clusters into one import, with conditions for each export. Pure.

If exports conflict, the oldest wins and all of them report the conflict.
Source: KEP-1645 (Multi-Cluster Services API), constraints and conflict resolution; the API's condition reasons.
"""

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster.machinery.labels import validate_annotations, validate_labels
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time

PORT_FIELDS = ("name", "protocol", "port", "appProtocol")
MAX_EXPORTED_PORTS = 1000


class Condition(NamedTuple):
    type: str
    status: str
    reason: str
    message: str

    def as_status(self, before: Object | None, now: dt.datetime) -> Object:
        """Build the entry of `status.conditions`, keeping lastTransitionTime if the status is unchanged."""
        since = before.get("lastTransitionTime") if before and before.get("status") == self.status else None
        return {**self._asdict(), "lastTransitionTime": since or format_time(now)}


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
    gateway_refusal: str = ""
    """Why the Service exceeds its namespace's share of the cluster's gateway."""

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


def is_tcp(port: Object) -> bool:
    return (port.get("protocol") or "TCP") == "TCP"


def tcp_ports(service: Object | None) -> list[Object]:
    """Return the TCP ports of a Service's cluster IP."""
    if service is None or service["spec"].get("clusterIP") in (None, "", "None"):
        return []
    return [port for port in service["spec"].get("ports") or () if is_tcp(port)]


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
    errors = validate_labels(labels, "spec.exportedLabels")
    errors += validate_annotations(annotations, "spec.exportedAnnotations")
    if errors:  # every member would reject the ServiceImport
        labels, annotations = {}, {}
        message = str(errors[0])[:1024]
        conditions[oldest.cluster].append(Condition("MetadataExported", "False", "InvalidMetadata", message))
    return Merged(spec, dict(labels), dict(annotations), members, conditions)


def _validity(export: Export) -> Condition:
    if export.service is None:
        return Condition("Valid", "False", "NoService", "there is no Service of this name")
    if export.service["spec"].get("type") == "ExternalName":
        return Condition("Valid", "False", "InvalidServiceType", "a Service of type ExternalName cannot be exported")
    if excess := excess_of_ports(export.service):
        return Condition("Valid", "False", "TooManyPorts", excess)
    return Condition("Valid", "True", "Valid", "the Service can be exported")


def excess_of_ports(service: Object) -> str:
    """Return why a Service has too many ports to be exported, or an empty string."""
    count = len(service["spec"].get("ports") or ())
    return f"the Service has {count} ports; the limit is {MAX_EXPORTED_PORTS}" if count > MAX_EXPORTED_PORTS else ""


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
    for field, reason in (
        ("internalTrafficPolicy", "InternalTrafficPolicyConflict"),
        ("trafficDistribution", "TrafficDistributionConflict"),
    ):
        if services[0].get(field):
            spec[field] = services[0][field]
        if any(service.get(field) != services[0].get(field) for service in services):
            conflicts.append((reason, f"{field} differs"))
    if services[0].get("ipFamilies"):
        spec["ipFamilies"] = services[0]["ipFamilies"]
    alike = [
        service for service, export in zip(services, valid, strict=True) if export.is_headless == oldest.is_headless
    ]
    if len({frozenset(service.get("ipFamilies") or ()) for service in alike}) > 1:
        conflicts.append(("IPFamilyConflict", "IP families differ"))
    for field, reason in (("exportedLabels", "LabelsConflict"), ("exportedAnnotations", "AnnotationsConflict")):
        values = [(export.export.get("spec") or {}).get(field) or {} for export in valid]
        if any(value != values[0] for value in values):
            conflicts.append((reason, f"{field} differ"))
    return spec, conflicts


def _ports(services: Iterable[Object]) -> tuple[list[Object], list[str]]:
    """Return the union of all ports, in which the older export wins, and the names of those that not all have."""
    offered = [[_import_port(port) for port in service.get("ports") or ()] for service in services]
    everywhere = Counter(fields for own in offered for fields in {tuple(port.items()) for port in own})
    ports: list[Object] = []
    names: set[str | None] = set()
    numbers: set[tuple[str, int]] = set()
    clashes: list[str] = []
    for port in (port for own in offered for port in own):
        name, number = port.get("name"), (port["protocol"], port["port"])
        # A port without a name must be the only port of a Service.
        if not ports or not (name is None or None in names or name in names or number in numbers):
            ports.append(port)
            names.add(name)
            numbers.add(number)
        if everywhere[tuple(port.items())] < len(offered):
            clashes.append(name or f"{port['protocol']} {port['port']}")
    return ports, list(dict.fromkeys(clashes))


def _import_port(port: Object) -> Object:
    return {"protocol": "TCP"} | {field: port[field] for field in PORT_FIELDS if port.get(field)}


def lost_ports(export: Export, spec: Object) -> set[str]:
    """Return the names of an export's ports that the import has with another number or protocol, or not at all."""
    merged = {(port.get("name"), port["protocol"], port["port"]) for port in spec["ports"]}
    own = map(_import_port, (export.service or {})["spec"].get("ports") or ())
    return {port.get("name", "") for port in own if (port.get("name"), port["protocol"], port["port"]) not in merged}
