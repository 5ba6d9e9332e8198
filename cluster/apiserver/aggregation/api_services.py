"""
Computes the desired APIService objects and their Available condition. Pure functions.

Source: k8s.io/kube-aggregator, pkg/controllers/{autoregister,status}; pkg/controlplane/controller/crdregistration.
"""

import base64
import datetime as dt
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.api import resources
from cluster.apiserver.registry.bootstrap_objects import AUTOMANAGED
from cluster.machinery.objects import Object, condition_of, copy_object, has_condition
from cluster.machinery.timestamps import format_time

API_SERVICES = resources.named("apiservices.apiregistration.k8s.io")
OWN_GROUP = API_SERVICES.group
"""This group is never delegated, so that a broken APIService can always be deleted."""

ON_START, ALWAYS = "onstart", "true"
_CUSTOM_PRIORITIES = {"groupPriorityMinimum": 1000, "versionPriority": 100}
REPLACEABLE = frozenset({"metrics.k8s.io"})
"""Groups that are served without an APIService, so that the chart of an extension API server can create its own."""
_DEFAULT_PORT = 443

GroupVersion = tuple[str, str]


def group_version(api_service: Object) -> GroupVersion:
    spec = api_service.get("spec") or {}
    return spec.get("group") or "", spec.get("version") or ""


@dataclass(frozen=True, slots=True)
class Backend:
    """The Service of an extension API server, and how to verify its certificate."""

    namespace: str
    service: str
    port: int
    authorities: str = ""
    """The PEM CA bundle for the server's certificate. If empty, the system CAs are used."""
    insecure: bool = False

    @property
    def server_name(self) -> str:
        return f"{self.service}.{self.namespace}.svc"


def backend_of(api_service: Object) -> Backend | None:
    """Return the APIService's backend, or None if the APIService is local."""
    spec = api_service.get("spec") or {}
    service = spec.get("service")
    if not service:
        return None
    return Backend(
        str(service.get("namespace") or ""),
        str(service.get("name") or ""),
        int(service.get("port") or _DEFAULT_PORT),
        _decode_ca_bundle(spec.get("caBundle") or ""),
        bool(spec.get("insecureSkipTLSVerify")),
    )


def _decode_ca_bundle(bundle: str) -> str:
    try:
        return base64.b64decode(bundle).decode("latin-1")
    except ValueError:
        return "invalid certificate"  # validation rejects such bundles; loading this value fails with a clear error


def is_available(api_service: Object) -> bool:
    return has_condition(api_service, "Available")


# Desired state.


def desired_api_services(definitions: Iterable[Object], built_in: Iterable[GroupVersion]) -> dict[str, Object]:
    """Return, by name, an APIService for each group version that CustomResourceDefinitions serve."""
    own = set(built_in)
    api_services: dict[str, Object] = {}
    for definition in definitions:
        spec = definition.get("spec") or {}
        for version in spec.get("versions") or ():
            group, name = spec.get("group") or "", version.get("name") or ""
            if version.get("served") and (group, name) not in own and group not in REPLACEABLE:
                api_services[f"{name}.{group}"] = {
                    "apiVersion": API_SERVICES.api_version,
                    "kind": API_SERVICES.kind,
                    "metadata": {"name": f"{name}.{group}", "labels": {AUTOMANAGED: ALWAYS}},
                    "spec": {"group": group, "version": name, **_CUSTOM_PRIORITIES},
                }
    return api_services


@dataclass(frozen=True, slots=True)
class Changes:
    create: list[Object]
    update: list[Object]
    delete: list[str]


def next_changes(
    present: Mapping[str, Object], wanted: Mapping[str, Object], built_in: Iterable[str], at_start: Iterable[str]
) -> Changes:
    """
    Return the changes that reconcile the automanaged APIServices with `wanted`. Others are left alone.

    Args:
        built_in: Names of the APIServices that bootstrap creates.
        at_start: Names that existed when this server started.
    """
    keep, old = set(built_in), set(at_start)
    changes = Changes([wanted[name] for name in wanted if name not in present], [], [])
    for name, obj in present.items():
        managed = (obj["metadata"].get("labels") or {}).get(AUTOMANAGED)
        if managed not in (ON_START, ALWAYS) or name in keep:
            continue
        if managed == ON_START and name not in old:
            continue
        if name not in wanted:
            changes.delete.append(name)
        elif obj.get("spec") != wanted[name]["spec"]:
            changed = copy_object(obj)
            changed["spec"] = copy_object(wanted[name]["spec"])
            changes.update.append(changed)
    return changes


# Status.


@dataclass(frozen=True, slots=True)
class Availability:
    """The Available condition of an APIService."""

    status: str
    reason: str
    message: str

    @property
    def passed(self) -> bool:
        return self.status == "True"


LOCAL = Availability("True", "Local", "Local APIServices are always available")
PASSED = Availability("True", "Passed", "all checks passed")


def with_availability(api_service: Object, availability: Availability, now: dt.datetime) -> Object | None:
    """Return a copy with the condition set, or None if unchanged. The transition time changes only with the status."""
    conditions = (api_service.get("status") or {}).get("conditions") or []
    before = condition_of(api_service, "Available")
    if [before.get(key) for key in ("status", "reason", "message")] == [
        availability.status,
        availability.reason,
        availability.message,
    ]:
        return None
    same = before.get("status") == availability.status and before.get("lastTransitionTime")
    condition = {
        "type": "Available",
        "status": availability.status,
        "lastTransitionTime": same or format_time(now),
        "reason": availability.reason,
        "message": availability.message,
    }
    changed = copy_object(api_service)
    changed["status"] = {"conditions": [*(c for c in conditions if c.get("type") != "Available"), condition]}
    return changed


def availability_from_endpoints(
    backend: Backend, service: Object | None, slices: Iterable[Object]
) -> Availability | None:
    """Derive availability from the Service and its EndpointSlices. Return None if the server must be probed."""
    description = f'service/{backend.service} in "{backend.namespace}"'
    if service is None:
        return Availability("False", "ServiceNotFound", f"{description} is not present")
    spec = service.get("spec") or {}
    if spec.get("type", "ClusterIP") != "ClusterIP":
        return None
    port = next((p for p in spec.get("ports") or () if p.get("port") == backend.port), None)
    if port is None:
        return Availability("False", "ServicePortError", f"{description} is not listening on port {backend.port}")
    parts = list(slices)
    if not parts:
        return Availability("False", "EndpointsNotFound", f"cannot find endpointslices for {description}")
    name = port.get("name") or ""
    if not any(_has_ready(part) and _has_port(part, name) for part in parts):
        text = f'endpointslices for {description} have no addresses with port name "{name}"'
        return Availability("False", "MissingEndpoints", text)
    return None


def _has_ready(part: Object) -> bool:
    return any((e.get("conditions") or {}).get("ready") is not False for e in part.get("endpoints") or ())


def _has_port(part: Object, name: str) -> bool:
    return any((p.get("name") or "") == name and p.get("port") for p in part.get("ports") or ())
