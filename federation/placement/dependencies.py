"""Finds the objects that must exist in a cluster before another object can work there. Pure."""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from cluster.api.ingress_secrets import authentication_secrets
from cluster.api.pod_references import environment_references, volume_references
from cluster.data.applications.carrying.table import IN_EVERY_NAMESPACE
from cluster.machinery.objects import Object
from federation.placement.workloads import BACKUP_SCHEDULE, group_kind, pod_template

_ORDER = {
    "Namespace": 0,
    "CustomResourceDefinition": 1,
    "PriorityClass": 2,
    "StorageClass": 2,
    "RuntimeClass": 2,
    "IngressClass": 2,
    "ResourceQuota": 3,
    "LimitRange": 3,
    "ServiceAccount": 4,
    "ClusterRole": 4,
    "Role": 4,
    "ConfigMap": 4,
    "Secret": 4,
    "PersistentVolume": 4,
    "PersistentVolumeClaim": 5,
    "ClusterRoleBinding": 5,
    "RoleBinding": 5,
    "Service": 6,
}
_WORKLOADS = 7
_CUSTOM = 8
_LAST = {"APIService": 9, "ValidatingWebhookConfiguration": 9, "MutatingWebhookConfiguration": 9}
"""Applied last, because they affect later objects and the services that they call must be running."""


class Reference(NamedTuple):
    """A reference from one object to another."""

    api_version: str
    kind: str
    namespace: str
    name: str


def dependencies_of(template: Object) -> tuple[Reference, ...]:
    """
    Return the ConfigMaps, Secrets, PersistentVolumeClaims and ServiceAccounts that an object references, sorted.

    This covers Pod templates, and the Secrets of Ingresses, Gateways, BackupSchedules and ServiceAccounts. Optional
    references are included. Objects that every cluster creates itself are excluded.
    """
    namespace = (template.get("metadata") or {}).get("namespace") or ""
    named = {
        (kind, name)
        for kind, name in _referenced_names(template)
        if isinstance(name, str) and name and (kind, name) not in IN_EVERY_NAMESPACE
    }
    return tuple(Reference("v1", kind, namespace, name) for kind, name in sorted(named))


def apply_order(objects: Iterable[Object]) -> list[Object]:
    """Sort as namespaces, CRDs, Pod dependencies, workloads, custom resources, webhooks. Deletion is the reverse."""
    return sorted(objects, key=rank)


def rank(obj: Object) -> int:
    """Return the position of an object's kind in `apply_order`."""
    kind, group = obj.get("kind") or "", (obj.get("apiVersion") or "").rpartition("/")[0]
    if group and "." in group and not group.endswith(".k8s.io"):
        return _CUSTOM
    return _ORDER.get(kind, _LAST.get(kind, _WORKLOADS))


def _referenced_names(template: Object) -> Iterator[tuple[str, object]]:
    spec = template.get("spec") or {}
    if template.get("kind") == "Ingress":
        for entry in spec.get("tls") or ():
            yield "Secret", entry.get("secretName")
        yield from (("Secret", name) for name in authentication_secrets(template))
    if group_kind(template) == ("gateway.networking.k8s.io", "Gateway"):
        yield from _listener_secrets(template)
    if group_kind(template) == BACKUP_SCHEDULE:
        yield "Secret", (spec.get("repository") or {}).get("secretName")
    if template.get("kind") == "ServiceAccount":
        for entry in template.get("imagePullSecrets") or ():
            yield "Secret", entry.get("name")
    if (pod := pod_template(template)) is not None:
        claims = (spec.get("volumeClaimTemplates") or ()) if group_kind(template) == ("apps", "StatefulSet") else ()
        yield from _pod_references(pod.get("spec") or {}, [(each.get("metadata") or {}).get("name") for each in claims])


def _pod_references(pod_spec: Object, claim_templates: Collection[object]) -> Iterator[tuple[str, object]]:
    yield "ServiceAccount", pod_spec.get("serviceAccountName") or pod_spec.get("serviceAccount")
    for entry in pod_spec.get("imagePullSecrets") or ():
        yield "Secret", entry.get("name")
    for field in ("initContainers", "containers", "ephemeralContainers"):
        for container in pod_spec.get(field) or ():
            yield from environment_references(container)
    # A StatefulSet's own claims are not dependencies, and each replaces the volume that has its template's name.
    for volume in pod_spec.get("volumes") or ():
        if volume.get("name") not in claim_templates:
            yield from volume_references(volume)


def _listener_secrets(gateway: Object) -> Iterator[tuple[str, object]]:
    namespace = gateway["metadata"].get("namespace")
    for listener in (gateway.get("spec") or {}).get("listeners") or ():
        for reference in (listener.get("tls") or {}).get("certificateRefs") or ():
            is_secret = not reference.get("group") and reference.get("kind", "Secret") == "Secret"
            if is_secret and reference.get("namespace", namespace) == namespace:
                yield "Secret", reference.get("name")
