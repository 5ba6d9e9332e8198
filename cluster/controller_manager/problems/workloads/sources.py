"""The kinds that the checks of workloads read, and their indexes. Pure."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import NamedTuple

from cluster.api import resources
from cluster.controller_manager.problems.observed import WARNINGS, Observed, Selection
from cluster.controller_manager.problems.workloads.faults import seconds_of
from cluster.machinery.causes import Cause, cause_of
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object
from cluster.wording import printable


def _without_values(secret: Object) -> Object:
    """Return a Secret with only its name and its keys. An annotation can repeat the values."""
    metadata = {field: secret["metadata"].get(field) for field in ("name", "namespace", "uid", "resourceVersion")}
    return {"metadata": metadata, "data": dict.fromkeys(secret.get("data") or (), "")}


SECRETS = Selection(resources.SECRETS, field_selector="type!=helm.sh/release.v1", keep=_without_values)
WEBHOOKS = (
    resources.named("mutatingwebhookconfigurations.admissionregistration.k8s.io"),
    resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io"),
)

REPEATED_WITHIN = 450.0
"""Seconds within which a lasting failure is recorded again. A source may send one Event every five minutes."""


class Warned(NamedTuple):
    """A Warning Event. Times are in seconds since the epoch."""

    reason: str
    cause: Cause
    field_path: str
    first: float
    last: float


def warnings_about(observed: Observed, obj: Object, reasons: Collection[str]) -> list[Warned]:
    """Return the Warning Events about an object that have one of these reasons, newest first."""
    metadata = obj["metadata"]
    events = observed.shared(_by_object).get((metadata.get("namespace"), metadata["uid"]), ())
    chosen = [event for event in events if event.get("reason") in reasons]
    chosen.sort(key=lambda event: int(event["metadata"]["resourceVersion"]), reverse=True)
    return [_warned(event) for event in chosen]


def _by_object(observed: Observed) -> Mapping[tuple[str, str], list[Object]]:
    events = defaultdict(list)
    for event in observed.all(WARNINGS):
        events[event["metadata"]["namespace"], (event.get("involvedObject") or {}).get("uid", "")].append(event)
    return events


def _warned(event: Object) -> Warned:
    """Users can write Events, so a cause counts only if its name is one that an object can have."""
    cause = cause_of(event)
    if cause is None or (cause.name and dns_subdomain(cause.name)):
        cause = Cause("")
    return Warned(
        event["reason"],
        cause._replace(detail=printable(cause.detail)),
        event["involvedObject"].get("fieldPath", ""),
        seconds_of(event.get("firstTimestamp")),
        seconds_of(event.get("lastTimestamp")),
    )
