"""The DefaultStorageClass, StorageObjectInUseProtection and PersistentVolumeClaimResize admission plugins."""

from cluster.api.resources import NAMESPACES
from cluster.api.storage.claims import has_chosen_class
from cluster.api.storage.classes import STORAGE_CLASSES, default_class
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.data.applications.conversion import convert_new_claim
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

FINALIZERS = {
    "persistentvolumes": "kubernetes.io/pv-protection",
    "persistentvolumeclaims": "kubernetes.io/pvc-protection",
    "volumeattributesclasses.storage.k8s.io": "kubernetes.io/vac-protection",
}


class DefaultStorageClass(Plugin):
    name = "DefaultStorageClass"
    operations = frozenset({CREATE})
    resources = frozenset({"persistentvolumeclaims"})

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        spec = request.obj.setdefault("spec", {})
        classes = self.reader.list(STORAGE_CLASSES)
        convert_new_claim(request.obj, self.reader.get(NAMESPACES, "", request.namespace), classes)
        if has_chosen_class(request.obj):
            return
        chosen = default_class(classes)
        if chosen is not None:
            spec["storageClassName"] = chosen["metadata"]["name"]


class StorageObjectInUseProtection(Plugin):
    name = "StorageObjectInUseProtection"
    operations = frozenset({CREATE})
    resources = frozenset(FINALIZERS)

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        finalizer = FINALIZERS[request.resource.qualified]
        metadata = request.obj.setdefault("metadata", {})
        present = metadata.get("finalizers") or []
        if finalizer not in present:
            metadata["finalizers"] = [*present, finalizer]


class PersistentVolumeClaimResize(Plugin):
    name = "PersistentVolumeClaimResize"
    operations = frozenset({UPDATE})
    resources = frozenset({"persistentvolumeclaims"})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None or request.old is None:
            return
        wanted, old_size = _storage(request.obj), _storage(request.old)
        if wanted is None or old_size is None or wanted <= old_size:
            return
        if (request.old.get("status") or {}).get("phase") != "Bound":
            raise refuse(request, "Only bound persistent volume claims can be expanded")
        class_name = spec_of(request.old).get("storageClassName") or ""
        chosen = self.reader.get(STORAGE_CLASSES, "", class_name) if class_name else None
        if chosen is None or not chosen.get("allowVolumeExpansion"):
            raise refuse(
                request,
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must"
                " support resize",
            )


def _storage(claim: Object) -> Quantity | None:
    amount = ((spec_of(claim).get("resources") or {}).get("requests") or {}).get("storage")
    return Quantity.parse(amount) if amount is not None else None
