"""
Creates the bootstrap objects: namespaces, default RBAC roles, priority classes, flow control and APIServices.

Every apiserver does this at startup, possibly concurrently. Existing objects only get what they lack, and a server that
loses a race reads the object again. Nothing is written if nothing is missing. The objects are defined in
cluster/api/tables/bootstrap_*.json.

Source: kubernetes, pkg/registry/rbac/rest/storage_rbac.go and related files.
"""

import asyncio
import json
import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.api.versions import enabled_rows
from cluster.apiserver.authorization.rbac import rules_of
from cluster.apiserver.authorization.rbac_escalation import missing_rules
from cluster.apiserver.requests import ObjectReader, ObjectWriter
from cluster.clock import utc_now
from cluster.machinery.json_values import contains
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.pki.legacy_tokens import TRACKING, is_day

log = logging.getLogger(__name__)

PARALLEL_WRITES = 32
"""The number of concurrent writes: enough to fill etcd's batches without starving other clients."""
ATTEMPTS = 5

RBAC_AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"
AUTOMANAGED = "kube-aggregator.kubernetes.io/automanaged"
FLOW_AUTOUPDATE = "apf.kubernetes.io/autoupdate-spec"
TABLES = Path(resources.__file__).parent / "tables"

Merge = Callable[[Object, Object], Object | None]
"""(present, wanted) -> the object to write, or None if no change is needed."""


@dataclass(frozen=True, slots=True)
class BootstrapSettings:
    """The cluster-specific values in the bootstrap objects."""

    service_cidrs: tuple[str, ...] = ()
    """The CIDRs of the ServiceCIDR `kubernetes`, which is not created if this is empty."""
    client_ca: str = ""
    """PEM, published for extension API servers in kube-system/extension-apiserver-authentication."""
    request_header: Mapping[str, str] | None = None
    """Additional keys for that ConfigMap, e.g. `requestheader-client-ca-file` (PEM)."""
    namespaces: tuple[str, ...] = ()
    """Additional namespaces to create."""
    token_uses_since: str = ""
    """The date on which tracking of legacy ServiceAccount tokens starts; empty to disable it."""


async def ensure_bootstrap_objects(
    reader: ObjectReader, writer: ObjectWriter, settings: BootstrapSettings | None = None
) -> None:
    """
    Create missing bootstrap objects and complete existing ones. Idempotent.

    Store errors propagate. Raises Conflict after five lost races for one object; the next start tries again.
    """
    settings = settings or BootstrapSettings()
    for stage in _stages(settings):
        permits = asyncio.Semaphore(PARALLEL_WRITES)
        async with asyncio.TaskGroup() as tasks:
            for resource, wanted in stage:
                merge = _MERGES.get(resource.plural, _keep_existing)
                tasks.create_task(_ensure(reader, writer, resource, wanted, merge, permits))


async def publish_authorities(reader: ObjectReader, writer: ObjectWriter, settings: BootstrapSettings) -> None:
    """Update kube-system/extension-apiserver-authentication. Raises the same errors as `ensure_bootstrap_objects`."""
    for wanted in _extra(settings):
        if wanted["kind"] == "ConfigMap":
            resource = _resource_of(wanted)
            await _ensure(reader, writer, resource, wanted, _MERGES[resource.plural], asyncio.Semaphore(1))


def _stages(settings: BootstrapSettings) -> Iterable[list[tuple[Resource, Object]]]:
    """Yield the objects in stages: first the namespaces, then the rest."""
    objects = [*_table("bootstrap_objects.json"), *_extra(settings)]
    namespaces = [obj for obj in objects if obj["kind"] == "Namespace"]
    rest = [obj for obj in objects if obj["kind"] != "Namespace"]
    roles = [*_table("bootstrap_rbac.json"), *_table("bootstrap_own_rbac.json")]
    for role in roles:
        role["metadata"].setdefault("annotations", {})[RBAC_AUTOUPDATE] = "true"
        if "aggregationRule" in role:
            role.setdefault("rules", None)  # the aggregation controller fills in the rules
    yield [(_resource_of(obj), obj) for obj in namespaces]
    yield [(_resource_of(obj), obj) for obj in (*roles, *rest, *api_services())]


def _resource_of(obj: Object) -> Resource:
    resource = resources.by_kind(obj["apiVersion"], obj["kind"])
    if resource is None:
        raise KeyError(f"bootstrap table names {obj['apiVersion']} {obj['kind']}, which no group serves")
    return resource


def _table(name: str) -> list[Object]:
    rows = enabled_rows(json.loads((TABLES / name).read_text()))
    for row in rows:
        if row.get("rules"):
            row["rules"] = enabled_rows(row["rules"])
    return rows


def _extra(settings: BootstrapSettings) -> Iterable[Object]:
    for name in settings.namespaces:
        labels = {"kubernetes.io/metadata.name": name}
        yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}
    if settings.service_cidrs:
        yield {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "ServiceCIDR",
            "metadata": {"name": "kubernetes"},
            "spec": {"cidrs": list(settings.service_cidrs)},
        }
    if settings.token_uses_since:
        yield _token_tracking_config_map(settings.token_uses_since)
    data = dict(settings.request_header or {})
    if settings.client_ca:
        data["client-ca-file"] = settings.client_ca
    if data:
        yield {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
            "data": data,
        }


def _token_tracking_config_map(since: str) -> Object:
    metadata = {"name": TRACKING, "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"since": since}}


def api_services() -> list[Object]:
    """Return an APIService for each built-in group version."""
    priorities = {(row["group"], row["version"]): row for row in _table("bootstrap_api_services.json")}
    served = dict.fromkeys((resource.group, resource.version) for resource in resources.served())
    objects = []
    for group, version in served:
        if group == "apiregistration.k8s.io":
            continue  # as upstream, this group has no APIService of its own
        row = priorities.get((group, version), {"groupPriorityMinimum": 16000, "versionPriority": 10})
        objects.append(
            {
                "apiVersion": "apiregistration.k8s.io/v1",
                "kind": "APIService",
                "metadata": {
                    "name": f"{version}.{group}",
                    "labels": {AUTOMANAGED: "onstart"},
                },
                "spec": {
                    **({"group": group} if group else {}),
                    "version": version,
                    "groupPriorityMinimum": row["groupPriorityMinimum"],
                    "versionPriority": row["versionPriority"],
                },
            }
        )
    return objects


async def _ensure(
    reader: ObjectReader,
    writer: ObjectWriter,
    resource: Resource,
    wanted: Object,
    merge: Merge,
    permits: asyncio.Semaphore,
) -> None:
    metadata = wanted["metadata"]
    namespace, name = metadata.get("namespace") or "", metadata["name"]
    present = reader.get(resource, namespace, name)
    for _ in range(ATTEMPTS):
        try:
            if present is None:
                async with permits:
                    present = await writer.create(resource, copy_object(wanted))
            if (available := _as_available(present)) is not None:
                async with permits:
                    await writer.update(resource, available, "status")
                return
            changed = merge(present, wanted)
            if changed is not None:
                async with permits:
                    await writer.update(resource, changed)
            return
        except (AlreadyExists, Conflict, NotFound):
            # Another apiserver is starting concurrently, so read what it wrote.
            present = await reader.get_current(resource, namespace, name)
    raise Conflict(f"{resource.qualified} {name!r} was modified concurrently {ATTEMPTS} times during bootstrap")


def _as_available(present: Object) -> Object | None:
    """Return a local APIService with its Available condition added, or None if no update is needed."""
    if present.get("kind") != "APIService" or (present.get("spec") or {}).get("service"):
        return None
    if (present.get("status") or {}).get("conditions"):
        return None
    condition = {
        "type": "Available",
        "status": "True",
        "lastTransitionTime": format_time(utc_now()),
        "reason": "Local",
        "message": "Local APIServices are always available",
    }
    changed = copy_object(present)
    changed["status"] = {"conditions": [condition]}
    return changed


def _keep_existing(present: Object, wanted: Object) -> Object | None:
    return None


def _with_labels_and_annotations(present: Object, wanted: Object) -> Object:
    """Return a copy of the present object with the wanted labels and annotations added."""
    changed = copy_object(present)
    for field in ("labels", "annotations"):
        marks = {**(changed["metadata"].get(field) or {}), **(wanted["metadata"].get(field) or {})}
        if marks:
            changed["metadata"][field] = marks
    return changed


def _is_managed(present: Object) -> bool:
    """Return whether an RBAC object is reconciled. Operators opt out by setting the annotation to false."""
    return bool((present["metadata"].get("annotations") or {}).get(RBAC_AUTOUPDATE, "true") == "true")


def _merge_role(present: Object, wanted: Object) -> Object | None:
    if not _is_managed(present):
        return None
    changed = _with_labels_and_annotations(present, wanted)
    if aggregation := wanted.get("aggregationRule"):
        existing = (present.get("aggregationRule") or {}).get("clusterRoleSelectors") or []
        missing = [s for s in aggregation["clusterRoleSelectors"] if s not in existing]
        if missing:
            changed["aggregationRule"] = {"clusterRoleSelectors": [*existing, *missing]}
    else:
        held = rules_of(present)
        lacking = [rule for rule in rules_of(wanted) if rule not in held and missing_rules(held, [rule])]
        if lacking:
            changed["rules"] = [*(present.get("rules") or []), *(rule.to_object() for rule in lacking)]
    return changed if changed != present else None


def _merge_binding(present: Object, wanted: Object) -> Object | None:
    if not _is_managed(present):
        return None
    if present.get("roleRef") != wanted["roleRef"]:
        # A roleRef is immutable, and a different one was chosen deliberately.
        log.warning("not reconciling binding %s: it refers to a non-default role", wanted["metadata"]["name"])
        return None
    changed = _with_labels_and_annotations(present, wanted)
    existing = present.get("subjects") or []
    known = {_subject(s) for s in existing}
    missing = [s for s in wanted.get("subjects") or () if _subject(s) not in known]
    if missing:
        changed["subjects"] = [*existing, *missing]
    return changed if changed != present else None


def _subject(subject: Object) -> tuple[str, str, str]:
    return str(subject.get("kind")), str(subject.get("namespace") or ""), str(subject.get("name"))


def _merge_flow_control(present: Object, wanted: Object) -> Object | None:
    """Reconcile mandatory objects always, and suggested objects unless the annotation is false."""
    annotations = present["metadata"].get("annotations") or {}
    mandatory = wanted["metadata"]["name"] in ("exempt", "catch-all")
    if annotations.get(FLOW_AUTOUPDATE) == "false" and not mandatory:
        return None
    if contains(present.get("spec") or {}, wanted["spec"]):
        return None
    changed = _with_labels_and_annotations(present, wanted)
    changed["spec"] = copy_object(wanted["spec"])
    return changed


def _merge_api_service(present: Object, wanted: Object) -> Object | None:
    """Reconcile an automanaged APIService. One without the label belongs to an extension API server."""
    managed = (present["metadata"].get("labels") or {}).get(AUTOMANAGED)
    if not managed or present.get("spec") == wanted["spec"]:
        return None
    changed = copy_object(present)
    changed["spec"] = copy_object(wanted["spec"])
    return changed


def _merge_data(present: Object, wanted: Object) -> Object | None:
    if wanted["metadata"]["name"] == TRACKING and is_day((present.get("data") or {}).get("since")):
        return None
    data = {**(present.get("data") or {}), **wanted["data"]}
    if data == present.get("data"):
        return None
    changed = copy_object(present)
    changed["data"] = data
    return changed


_MERGES: Mapping[str, Merge] = {
    "clusterroles": _merge_role,
    "roles": _merge_role,
    "clusterrolebindings": _merge_binding,
    "rolebindings": _merge_binding,
    "flowschemas": _merge_flow_control,
    "prioritylevelconfigurations": _merge_flow_control,
    "configmaps": _merge_data,
    "apiservices": _merge_api_service,
}
