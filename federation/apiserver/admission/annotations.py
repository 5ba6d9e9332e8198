"""Admission plugin that validates the annotations that configure the federation, and sets those it maintains."""

from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.objects import Object
from federation.api.owners import COLLECTED, is_collected, owners_of
from federation.apiserver.extensions import API_SERVICES, CALLED, WEBHOOK_CONFIGURATIONS
from federation.placement.tenancy.allowed_clusters import allowed_clusters


class FederationAnnotations(Plugin):
    name = "FederationAnnotations"
    operations = frozenset({CREATE, UPDATE})

    async def mutate(self, request: AdmissionRequest) -> None:
        obj, old = request.obj, request.old
        if request.subresource or obj is None or request.resource.qualified == "pods":
            return
        if owners_of(obj) and (owners_of(obj) != owners_of(old) or is_collected(old)):
            set_annotation(obj, COLLECTED, "true")

    async def validate(self, request: AdmissionRequest) -> None:
        kind = request.resource.qualified
        if kind == "namespaces":
            try:
                allowed_clusters(request.obj)
            except ValueError as error:
                raise refuse(request, str(error)) from None
        elif kind == API_SERVICES or kind in WEBHOOK_CONFIGURATIONS:
            _require_one_of(request, CALLED, "true", "false")


def _require_one_of(request: AdmissionRequest, key: str, *values: str) -> None:
    if (value := annotation_of(request.obj, key)) not in (None, *values):
        raise refuse(request, f"annotation {key} must be {' or '.join(values)}, not {value!r}")


def annotation_of(obj: Object | None, key: str) -> str | None:
    found: str | None = (((obj or {}).get("metadata") or {}).get("annotations") or {}).get(key)
    return found


def set_annotation(obj: Object, key: str, value: str) -> None:
    obj["metadata"]["annotations"] = {**(obj["metadata"].get("annotations") or {}), key: value}
