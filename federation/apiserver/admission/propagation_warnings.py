"""Admission plugin that warns when the federation accepts a change that will not reach the members, or not yet."""

from cluster.api import resources
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest
from cluster.data.applications.carrying.rules import is_default_account
from cluster.data.applications.carrying.table import LOCAL, is_custom
from cluster.machinery.objects import Object
from federation.api.kinds import CLUSTER_VERSION, GROUP, SYSTEM_NAMESPACE
from federation.api.refs import group_of
from federation.apiserver.admission.rollout_warnings import rollout_warnings
from federation.placement.not_propagated import is_propagated, is_propagated_kind

_FOR_THE_FEDERATION = frozenset({GROUP, group_of(CLUSTER_VERSION), "coordination.k8s.io", "certificates.k8s.io"})
"""API groups whose objects users create in order to act on the federation itself."""
_OWN_SECRETS = frozenset({"bootstrap.kubernetes.io/token", "helm.sh/release.v1"})


class PropagationWarnings(Plugin):
    name = "PropagationWarnings"
    operations = frozenset({CREATE, DELETE, UPDATE})

    async def validate(self, request: AdmissionRequest) -> None:
        if not request.subresource:
            request.warnings.extend(rollout_warnings(request, self.reader))
        if request.operation == DELETE:
            return
        if request.subresource or request.obj is None or request.resource.group in _FOR_THE_FEDERATION:
            return
        if request.resource.qualified == "pods":
            return  # created directly in a member
        obj = {**request.obj, "apiVersion": request.resource.api_version, "kind": request.resource.kind}
        if _targets_federation(obj):
            return
        if why := self._not_propagated_reason(request, obj):
            request.warnings.append(f"{obj['kind']} {request.name} is not propagated to member clusters: {why}")
        elif request.operation == CREATE and is_custom(obj) and (finalizers := obj["metadata"].get("finalizers")):
            request.warnings.append(
                f"the finalizers of {obj['kind']} {request.name} are not propagated to member clusters, because a move "
                f"would run them: {', '.join(map(str, finalizers))}"
            )
        elif obj["kind"] == "CustomResourceDefinition" and _converts_in_members(obj):
            request.warnings.append(
                f"the federation cannot reach the Service of the conversion webhook of {request.name}: "
                "use only the storage version here, or give the webhook a URL"
            )

    def _not_propagated_reason(self, request: AdmissionRequest, obj: Object) -> str:
        namespace = request.name if request.resource.qualified == "namespaces" else request.namespace
        if not is_propagated_kind(request.resource):
            return "each cluster manages its own objects of this kind"
        if not is_propagated(obj):
            if namespace.startswith("kube-"):
                return "namespaces that begin with kube- belong to each cluster"
            if obj.get("type") == "kubernetes.io/service-account-token":
                return "no token is written to it here either; use kubectl create token"
            if is_default_account(obj):
                return "change it in the member that runs the application, from where it fails over with the data"
            return "each cluster manages its own object of this name or with these labels"
        namespace_object = self.reader.get(resources.NAMESPACES, "", request.namespace) if request.namespace else None
        if namespace_object is not None and request.namespace != "default" and _is_local(namespace_object):
            return f"its namespace has the label {LOCAL}=true"
        return ""


def _is_local(obj: Object) -> bool:
    return bool((obj["metadata"].get("labels") or {}).get(LOCAL) == "true")


def _targets_federation(obj: Object) -> bool:
    metadata = obj["metadata"]
    if obj["kind"] == "Namespace" and metadata.get("name") in ("default", SYSTEM_NAMESPACE):
        return True
    own_secret = obj["kind"] == "Secret" and obj.get("type") in _OWN_SECRETS
    release = (metadata.get("labels") or {}).get("owner") == "helm" and metadata["name"].startswith("sh.helm.")
    return own_secret or release or _is_local(obj) or metadata.get("namespace") == SYSTEM_NAMESPACE


def _converts_in_members(definition: Object) -> bool:
    spec = definition.get("spec") or {}
    client = ((spec.get("conversion") or {}).get("webhook") or {}).get("clientConfig") or {}
    return bool(client.get("service")) and len(spec.get("versions") or ()) > 1
