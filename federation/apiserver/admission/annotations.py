"""Admission plugin that validates the annotations that configure the federation, and sets those it maintains."""

from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.objects import Object, name_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.owners import COLLECTED, is_collected, owners_of
from federation.api.resources import CLUSTERS
from federation.apiserver.extensions import API_SERVICES, CALLED, WEBHOOK_CONFIGURATIONS
from federation.apiserver.views.member_request import TIMEOUT_ANNOTATION, annotated_timeout
from federation.multicluster.kinds import ALLOW, FORBID, UNENCRYPTED
from federation.placement.members import member_of
from federation.placement.tenancy.allowed_clusters import allowed_clusters, restriction_of
from federation.placement.tenancy.quota_shares import CLUSTER, FEDERATION, SCOPE, SHARES


class FederationAnnotations(Plugin):
    name = "FederationAnnotations"
    operations = frozenset({CREATE, UPDATE})

    async def mutate(self, request: AdmissionRequest) -> None:
        obj, old = request.obj, request.old
        if request.subresource or obj is None or request.resource.qualified == "pods":
            return
        if owners_of(obj) and (owners_of(obj) != owners_of(old) or is_collected(old)):
            set_annotation(obj, COLLECTED, "true")
        if request.resource.qualified == "resourcequotas":
            # Quotas that were stored without a scope keep applying to each cluster.
            scope = FEDERATION if old is None else annotation_of(old, SCOPE)
            for key, value in ((SCOPE, scope), (SHARES, annotation_of(old, SHARES))):
                if value is not None and annotation_of(obj, key) is None:
                    set_annotation(obj, key, value)
            if old is None:
                obj["metadata"]["annotations"].pop(SHARES, None)  # from an exported manifest

    async def validate(self, request: AdmissionRequest) -> None:
        kind = request.resource.qualified
        if kind == "namespaces":
            self._check_allowed_clusters(request)
            _check_unencrypted_imports(request)
        elif kind == CLUSTERS.qualified:
            _check_response_timeout(request)
        elif kind == "resourcequotas":
            _require_one_of(request, SCOPE, FEDERATION, CLUSTER)
        elif kind == API_SERVICES or kind in WEBHOOK_CONFIGURATIONS:
            _require_one_of(request, CALLED, "true", "false")

    def _check_allowed_clusters(self, request: AdmissionRequest) -> None:
        try:
            allowed = allowed_clusters(request.obj)
        except ValueError as error:
            raise refuse(request, str(error)) from None
        if allowed is None or restriction_of(request.obj) == restriction_of(request.old):
            return
        members = [member_of(cluster) for cluster in self.reader.list(CLUSTERS)]
        if unknown := sorted(allowed.names - {member.name for member in members}):
            request.warnings.append(f"these allowed clusters are not members: {', '.join(unknown)}")
        if not any(map(allowed.matches, members)):
            request.warnings.append("no member cluster is allowed, so nothing in the namespace is placed or moved")


def _check_unencrypted_imports(request: AdmissionRequest) -> None:
    _require_one_of(request, UNENCRYPTED, ALLOW, FORBID)
    if annotation_of(request.obj, UNENCRYPTED) and name_of(request.obj or {}) != SYSTEM_NAMESPACE:
        raise refuse(request, f"annotation {UNENCRYPTED} is only for the namespace {SYSTEM_NAMESPACE}")


def _check_response_timeout(request: AdmissionRequest) -> None:
    value = annotation_of(request.obj, TIMEOUT_ANNOTATION)
    if value is not None and annotated_timeout(request.obj or {}) is None:
        raise refuse(request, f"annotation {TIMEOUT_ANNOTATION} must be a positive duration such as 30s, not {value!r}")


def _require_one_of(request: AdmissionRequest, key: str, *values: str) -> None:
    if (value := annotation_of(request.obj, key)) not in (None, *values):
        raise refuse(request, f"annotation {key} must be {' or '.join(values)}, not {value!r}")


def annotation_of(obj: Object | None, key: str) -> str | None:
    value: str | None = (((obj or {}).get("metadata") or {}).get("annotations") or {}).get(key)
    return value


def set_annotation(obj: Object, key: str, value: str) -> None:
    obj["metadata"]["annotations"] = {**(obj["metadata"].get("annotations") or {}), key: value}
