"""Finds the objects that a Pod references, which its kubelet must be able to read. Pure functions."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from cluster.api.device_claims import extended_claim_name
from cluster.machinery.objects import Object

Name = tuple[str, str]
"""Namespace and name."""
_SECRET_VOLUMES = {
    "azureFile": "secretName",
    "cephfs": "secretRef",
    "flexVolume": "secretRef",
    "iscsi": "secretRef",
    "rbd": "secretRef",
    "scaleIO": "secretRef",
    "storageos": "secretRef",
    "csi": "nodePublishSecretRef",
}


@dataclass(slots=True)
class PodReferences:
    """Namespaced names by plural resource name."""

    by_resource: dict[str, set[Name]] = field(default_factory=dict)

    def names(self, resource: str) -> set[Name]:
        return self.by_resource.get(resource) or set()

    def note(self, resource: str, namespace: str, name: str | None) -> None:
        if name:
            self.by_resource.setdefault(resource, set()).add((namespace, name))


def containers_of(spec: Object) -> Iterator[Object]:
    """Yield the init, regular and ephemeral containers of a Pod spec."""
    for kind in ("initContainers", "containers", "ephemeralContainers"):
        yield from spec.get(kind) or ()


def references_of(pod: Object) -> PodReferences:
    """
    Return the Secrets, ConfigMaps, service accounts, PVCs and ResourceClaims that a Pod references.

    A mirror Pod yields none, because a kubelet could otherwise grant itself access by creating one.
    """
    references = PodReferences()
    metadata, spec = pod.get("metadata") or {}, pod.get("spec") or {}
    namespace = metadata.get("namespace") or ""
    if "kubernetes.io/config.mirror" in (metadata.get("annotations") or {}):
        return references
    references.note("serviceaccounts", namespace, spec.get("serviceAccountName"))
    for reference in spec.get("imagePullSecrets") or ():
        references.note("secrets", namespace, reference.get("name"))
    for container in containers_of(spec):
        for kind, name in environment_references(container):
            references.note(f"{kind.lower()}s", namespace, name)
    for volume in spec.get("volumes") or ():
        for kind, name in volume_references(volume):
            references.note(f"{kind.lower()}s", namespace, name)
        if "ephemeral" in volume and metadata.get("name"):
            references.note("persistentvolumeclaims", namespace, f"{metadata['name']}-{volume.get('name')}")
    for claim in spec.get("resourceClaims") or ():
        references.note("resourceclaims", namespace, claim.get("resourceClaimName"))
    for claim in (pod.get("status") or {}).get("resourceClaimStatuses") or ():
        references.note("resourceclaims", namespace, claim.get("resourceClaimName"))
    references.note("resourceclaims", namespace, extended_claim_name(pod))
    return references


def environment_references(container: Object) -> Iterator[tuple[str, Any]]:
    """Yield the kind and the name of what a container's variables come from. A name may be None."""
    for source in container.get("envFrom") or ():
        yield "ConfigMap", (source.get("configMapRef") or {}).get("name")
        yield "Secret", (source.get("secretRef") or {}).get("name")
    for variable in container.get("env") or ():
        source = variable.get("valueFrom") or {}
        yield "ConfigMap", (source.get("configMapKeyRef") or {}).get("name")
        yield "Secret", (source.get("secretKeyRef") or {}).get("name")


def volume_references(volume: Object) -> Iterator[tuple[str, Any]]:
    """Yield the kind and the name of what a volume needs. A name may be None."""
    yield "ConfigMap", (volume.get("configMap") or {}).get("name")
    yield "Secret", (volume.get("secret") or {}).get("secretName")
    yield "PersistentVolumeClaim", (volume.get("persistentVolumeClaim") or {}).get("claimName")
    for source in (volume.get("projected") or {}).get("sources") or ():
        yield "ConfigMap", (source.get("configMap") or {}).get("name")
        yield "Secret", (source.get("secret") or {}).get("name")
    for source_kind, reference in _SECRET_VOLUMES.items():
        secret_reference = (volume.get(source_kind) or {}).get(reference)
        yield "Secret", secret_reference.get("name") if isinstance(secret_reference, dict) else secret_reference


def optional_names(spec: Object) -> set[object]:
    """Return the names of the ConfigMaps and Secrets without which a Pod starts too."""
    return {*_optional_names(spec), *(entry.get("name") for entry in spec.get("imagePullSecrets") or ())}


def _optional_names(value: object) -> Iterator[object]:
    if isinstance(value, dict):
        if value.get("optional") is True:
            yield value.get("name") or value.get("secretName")
        value = list(value.values())
    for part in value if isinstance(value, list) else ():
        yield from _optional_names(part)


def forbidden_reference(spec: Object) -> str:
    """Return the kind of object that a mirror Pod references but must not, or an empty string."""
    if spec.get("serviceAccountName"):
        return "a service account"
    volumes = spec.get("volumes") or ()
    projected = [s for v in volumes for s in (v.get("projected") or {}).get("sources") or ()]
    sources = [source for volume in volumes for source in volume.values() if isinstance(source, dict)]
    variables = [e.get("valueFrom") or {} for c in containers_of(spec) for e in c.get("env") or ()]
    imported = [e for c in containers_of(spec) for e in c.get("envFrom") or ()]
    checks = {
        "secrets": (
            any("secret" in source for source in (*volumes, *projected))
            or any("secretKeyRef" in source for source in variables)
            or any("secretRef" in source for source in imported)
            or bool(spec.get("imagePullSecrets"))
            or any(key in source for source in sources for key in ("secretRef", "secretName", "nodePublishSecretRef"))
        ),
        "configmaps": (
            any("configMap" in source for source in (*volumes, *projected))
            or any("configMapKeyRef" in source for source in variables)
            or any("configMapRef" in source for source in imported)
        ),
        "clustertrustbundles": any("clusterTrustBundle" in source for source in projected),
        "podcertificates": any("podCertificate" in source for source in projected),
        "persistentvolumeclaims": any("persistentVolumeClaim" in source for source in volumes),
        "resourceclaims": bool(spec.get("resourceClaims")),
        "csidrivers (via CSI volumes)": any("csi" in source for source in volumes),
        "endpoints (via glusterFS volumes)": any("glusterfs" in source for source in volumes),
        "persistentvolumeclaims (via ephemeral volumes)": any("ephemeral" in source for source in volumes),
        "serviceaccounts (via projected volumes)": any("serviceAccountToken" in source for source in projected),
    }
    return next((reference_kind for reference_kind, applies in checks.items() if applies), "")
