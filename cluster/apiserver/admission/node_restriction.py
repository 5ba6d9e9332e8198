"""
NodeRestriction: a kubelet can write only its own Node, Lease and CSINode, and the Pods bound to it.

cluster.apiserver.authorization.node decides by object name; this plugin checks contents. It also prevents a node from
changing its own ownerReferences (CVE-2025-5187).
Source: kubernetes, plugin/pkg/admission/noderestriction.
"""

from cluster.api import resources
from cluster.api.pod_references import forbidden_reference
from cluster.api.resources import NODE_LEASE_NAMESPACE, Resource
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.admission.token_audiences import check_audience
from cluster.apiserver.authorization.node import node_name_of
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest, Attributes, metadata_of, refuse
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import not_found
from cluster.pki.authority import PkiError
from cluster.pki.signing_request import KUBELET_CLIENT, KUBELET_SERVING, decode_request_field, read_signing_request

MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
RESTRICTED_PREFIX = "node-restriction.kubernetes.io"

KUBELET_LABELS = frozenset(
    {
        "kubernetes.io/hostname",
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
        "failure-domain.beta.kubernetes.io/region",
        "node.kubernetes.io/instance-type",
        "beta.kubernetes.io/instance-type",
        "kubernetes.io/os",
        "kubernetes.io/arch",
        "beta.kubernetes.io/os",
        "beta.kubernetes.io/arch",
    }
)
KUBELET_LABEL_NAMESPACES = ("kubelet.kubernetes.io", "node.kubernetes.io")
"""Label prefixes, including their subdomains, under which a kubelet can set any label on its Node."""


class NodeRestriction(Plugin):
    name = "NodeRestriction"
    operations = frozenset({CREATE, UPDATE, DELETE})
    resources = frozenset(
        {
            "pods",
            "nodes",
            "persistentvolumeclaims",
            "serviceaccounts",
            "leases.coordination.k8s.io",
            "csinodes.storage.k8s.io",
            "resourceslices.resource.k8s.io",
            "certificatesigningrequests.certificates.k8s.io",
            "podcertificaterequests.certificates.k8s.io",
        }
    )

    async def mutate(self, request: AdmissionRequest) -> None:
        node = node_name_of(request.user)
        if node is None:
            return
        if not node:
            raise refuse(request, f"could not determine node from user {quoted(request.user.name)}")
        match request.resource.plural:
            case "pods":
                await self._pod(request, node)
            case "nodes":
                _node(request, node)
            case "persistentvolumeclaims":
                _claim(request, node)
            case "serviceaccounts":
                await self._check_token_request(request, node)
            case "leases":
                if request.namespace != NODE_LEASE_NAMESPACE:
                    raise refuse(request, f'can only access leases in the "{NODE_LEASE_NAMESPACE}" system namespace')
                if _name(request) != node:
                    raise refuse(request, "can only access node lease with the same name as the requesting node")
            case "csinodes":
                if _name(request) != node:
                    raise refuse(request, "can only access CSINode with the same name as the requesting node")
            case "certificatesigningrequests":
                _signing_request(request, node)
            case "podcertificaterequests":
                await self._certificate_request(request, node)
            case _:
                _resource_slice(request, node)

    async def _pod(self, request: AdmissionRequest, node: str) -> None:
        quoted_node = quoted(node)
        match (request.subresource, request.operation):
            case ("", "CREATE"):
                await self._mirror_pod(request, node)
            case ("", "DELETE"):
                pod = request.old if request.old is not None else await self._existing_pod(request, request.name)
                if spec_of(pod).get("nodeName") != node:
                    raise refuse(request, f"node {quoted_node} can only delete pods with spec.nodeName set to itself")
            case ("", _):
                raise refuse(
                    request,
                    f'unexpected operation "{request.operation}", '
                    f"node {quoted_node} can only create and delete mirror pods",
                )
            case ("status", "UPDATE"):
                self._pod_status(request, node)
            case ("eviction", "CREATE"):
                name = request.name or metadata_of(request).get("name") or ""
                if not name:
                    raise refuse(request, "could not determine pod from request data")
                pod = await self._existing_pod(request, name)
                if spec_of(pod).get("nodeName") != node:
                    raise refuse(request, f"node {node} can only evict pods with spec.nodeName set to itself")
            case ("status" | "eviction", _):
                raise refuse(request, f'unexpected operation "{request.operation}"')
            case _:
                raise refuse(
                    request,
                    f"unexpected pod subresource {quoted(request.subresource)}, only 'status' and 'eviction' are"
                    " allowed",
                )

    def _pod_status(self, request: AdmissionRequest, node: str) -> None:
        quoted_node = quoted(node)
        old, new = request.old or {}, request.obj or {}
        if spec_of(old).get("nodeName") != node:
            message = f"node {quoted_node} can only update pod status for pods with spec.nodeName set to itself"  # noqa: S608  # no SQL
            raise refuse(request, message)
        if (old["metadata"].get("labels") or {}) != ((new.get("metadata") or {}).get("labels") or {}):
            raise refuse(request, f"node {quoted_node} cannot update labels through pod status")
        claims = [(pod.get("status") or {}).get("resourceClaimStatuses") or [] for pod in (old, new)]
        if claims[0] != claims[1]:
            raise refuse(request, f"node {quoted_node} cannot update resource claim statues")
        extended = [(pod.get("status") or {}).get("extendedResourceClaimStatus") for pod in (old, new)]
        if extended[0] != extended[1]:
            raise refuse(request, f"node {quoted_node} cannot update extended resource claim status")

    async def _existing_pod(self, request: AdmissionRequest, name: str) -> Object:
        pod = self.reader.get(resources.PODS, request.namespace, name)
        if pod is None:
            pod = await self.reader.get_current(resources.PODS, request.namespace, name)
        if pod is None:
            raise not_found("", "pods", name)
        return pod

    async def _mirror_pod(self, request: AdmissionRequest, node: str) -> None:
        quoted_node = quoted(node)
        metadata, spec = metadata_of(request), spec_of(request.obj)
        if MIRROR_ANNOTATION not in (metadata.get("annotations") or {}):
            raise refuse(
                request,
                f'pod does not have "{MIRROR_ANNOTATION}" annotation, node {quoted_node} can only create mirror pods',
            )
        if spec.get("nodeName") != node:
            raise refuse(request, f"node {quoted_node} can only create pods with spec.nodeName set to itself")
        owners = metadata.get("ownerReferences") or []
        if len(owners) > 1:
            raise refuse(
                request, f"node {quoted_node} can only create pods with a single owner reference set to itself"
            )
        owner = owners[0] if owners else {}
        if (owner.get("apiVersion"), owner.get("kind"), owner.get("name")) != ("v1", "Node", node):
            raise refuse(request, f"node {quoted_node} can only create pods with an owner reference set to itself")
        if not owner.get("controller"):
            raise refuse(
                request, f"node {quoted_node} can only create pods with a controller owner reference set to itself"
            )
        if owner.get("blockOwnerDeletion"):
            raise refuse(request, f"node {quoted_node} must not set blockOwnerDeletion on an owner reference")
        existing = self.reader.get(resources.NODES, "", node)
        if existing is None:
            existing = await self.reader.get_current(resources.NODES, "", node)
        if existing is None:
            raise not_found("", "nodes", node)
        uid = existing["metadata"]["uid"]
        if owner.get("uid") != uid:
            raise refuse(request, f"node {node} UID mismatch: expected {owner.get('uid')} got {uid}")
        if reference_kind := forbidden_reference(spec):
            raise refuse(request, f"node {quoted_node} can not create pods that reference {reference_kind}")

    async def _check_token_request(self, request: AdmissionRequest, node: str) -> None:
        """Allow a kubelet to request tokens only for Pods on its node."""
        if request.operation != CREATE or request.subresource != "token":
            return
        reference = spec_of(request.obj).get("boundObjectRef") or {}
        if reference.get("apiVersion") != "v1" or reference.get("kind") != "Pod" or not reference.get("name"):
            raise refuse(request, "node requested token not bound to a pod")
        if not reference.get("uid"):
            raise refuse(request, "node requested token with a pod binding without a uid")
        pod = await self._existing_pod(request, reference["name"])
        if pod["metadata"].get("uid") != reference["uid"]:
            raise refuse(
                request,
                f"the UID in the bound object reference ({reference['uid']}) does not match the UID in record."
                " The object might have been deleted and then recreated",
            )
        if spec_of(pod).get("nodeName") != node:
            raise refuse(request, "node requested token bound to a pod scheduled on a different node")
        if self.plugin_context.gates.node_audience_restriction:
            await check_audience(request, pod, self.plugin_context)

    async def _certificate_request(self, request: AdmissionRequest, node: str) -> None:
        """Verify the identities in a PodCertificateRequest, because signers trust them."""
        spec = spec_of(request.obj)
        if request.operation != CREATE:
            raise refuse(request, f"unexpected operation {request.operation}")
        if spec.get("nodeName") != node:
            named = f"PodCertificateRequest.Spec.NodeName={quoted(spec.get('nodeName') or '')}"
            raise refuse(request, f"{named}, which is not the requesting node {quoted(node)}")
        await self._named_object(request, resources.NODES, "node")
        pod = await self._named_object(request, resources.PODS, "pod")
        subject = "pod " + quoted(f"{request.namespace}/{spec['podName']}")
        if spec_of(pod).get("nodeName") != node:
            raise refuse(request, f"{subject} is not running on node {quoted(node)} named in the PodCertificateRequest")
        if MIRROR_ANNOTATION in (pod["metadata"].get("annotations") or {}):
            raise refuse(request, f"{subject} is a mirror pod")
        if spec.get("serviceAccountName") != spec_of(pod).get("serviceAccountName"):
            raise refuse(request, f"{subject} does not use the service account named in the PodCertificateRequest")
        await self._named_object(request, resources.SERVICE_ACCOUNTS, "serviceAccount")
        signer = spec.get("signerName") or ""
        if not await self._may_use_signer(request, pod, signer):
            problem = f"does not mount a podCertificate projected volume for signer {quoted(signer)}"
            raise refuse(request, f"{subject} {problem}")

    async def _named_object(self, request: AdmissionRequest, resource: Resource, prefix: str) -> Object:
        """Return the object with the name and UID in the request's spec."""
        name, uid = (spec_of(request.obj).get(prefix + suffix) or "" for suffix in ("Name", "UID"))
        namespace = request.namespace if resource.namespaced else ""
        obj = self.reader.get(resource, namespace, name)
        if obj is None or obj["metadata"]["uid"] != uid:
            obj = await self.reader.get_current(resource, namespace, name)
        if obj is None or obj["metadata"]["uid"] != uid:
            raise refuse(request, f"no {resource.kind} has the name {quoted(name)} and the UID {quoted(uid)}")
        return obj

    async def _may_use_signer(self, request: AdmissionRequest, pod: Object, signer: str) -> bool:
        for volume in spec_of(pod).get("volumes") or ():
            for source in (volume.get("projected") or {}).get("sources") or ():
                if (source.get("podCertificate") or {}).get("signerName") == signer:
                    return True
        attributes = Attributes(
            request.user,
            "request-serviceaccounts-podcertificate-signer",
            request.resource.group,
            request.resource.version,
            signer.replace("/", ":"),
            namespace=request.namespace,
            name=spec_of(pod)["serviceAccountName"],
        )
        authorizer = self.plugin_context.authorizer
        return bool(signer) and authorizer is not None and (await authorizer.authorize(attributes)).allowed


def _name(request: AdmissionRequest) -> str:
    return request.name or metadata_of(request).get("name") or ""


def _node(request: AdmissionRequest, node: str) -> None:
    quoted_node = quoted(node)
    name = _name(request)
    if name != node:
        raise refuse(request, f"node {quoted_node} is not allowed to modify node {quoted(name)}")
    if request.operation == DELETE:
        return
    spec, old_spec = spec_of(request.obj), spec_of(request.old)
    metadata = metadata_of(request)
    old_metadata = (request.old or {}).get("metadata") or {}
    labels, old_labels = metadata.get("labels") or {}, old_metadata.get("labels") or {}
    modified = {key for key in labels.keys() | old_labels.keys() if labels.get(key) != old_labels.get(key)}
    forbidden_labels = ", ".join(sorted(key for key in modified if not _kubelet_may_label(key)))
    if request.operation == CREATE:
        if spec.get("configSource") is not None:
            raise refuse(request, f"node {quoted_node} is not allowed to create pods with a non-nil configSource")
        if forbidden_labels:
            raise refuse(request, f"node {quoted_node} is not allowed to set the following labels: {forbidden_labels}")
        return
    if spec.get("configSource") is not None and spec.get("configSource") != old_spec.get("configSource"):
        raise refuse(request, f"node {quoted_node} is not allowed to update configSource to a new non-nil configSource")
    if (spec.get("taints") or []) != (old_spec.get("taints") or []):
        raise refuse(request, f"node {quoted_node} is not allowed to modify taints")
    if forbidden_labels:
        raise refuse(request, f"is not allowed to modify labels: {forbidden_labels}")
    if (metadata.get("ownerReferences") or []) != (old_metadata.get("ownerReferences") or []):
        raise refuse(request, f"node {quoted_node} is not allowed to modify ownerReferences")


def _kubelet_may_label(key: str) -> bool:
    namespace = key.partition("/")[0] if "/" in key else ""
    if _within(namespace, RESTRICTED_PREFIX):
        return False
    if not _within(namespace, "kubernetes.io") and not _within(namespace, "k8s.io"):
        return True
    return key in KUBELET_LABELS or any(_within(namespace, allowed) for allowed in KUBELET_LABEL_NAMESPACES)


def _within(namespace: str, domain: str) -> bool:
    return namespace == domain or namespace.endswith("." + domain)


def _claim(request: AdmissionRequest, node: str) -> None:
    if request.subresource != "status":
        raise refuse(request, "may only update PVC status")
    if request.operation != UPDATE:
        raise refuse(request, f'unexpected operation "{request.operation}"')
    free = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")

    def rest(claim: Object | None) -> Object:
        claim = claim or {}
        metadata = {k: v for k, v in claim["metadata"].items() if k not in ("resourceVersion", "managedFields")}
        status = {k: v for k, v in (claim.get("status") or {}).items() if k not in free}
        return {**claim, "metadata": metadata, "status": status}

    if rest(request.obj) != rest(request.old):
        raise refuse(
            request,
            f"node {quoted(node)} is not allowed to update fields other than status.capacity and status.conditions",
        )


def _signing_request(request: AdmissionRequest, node: str) -> None:
    """Reject a request for another node's certificate, so that no approver can grant it by mistake."""
    spec = spec_of(request.obj)
    if request.operation != CREATE or spec.get("signerName") not in (KUBELET_CLIENT, KUBELET_SERVING):
        return
    try:
        content = read_signing_request(decode_request_field(spec.get("request"))).content
    except PkiError as error:
        raise refuse(request, f"unable to parse csr: {error}") from error
    if content.common_name != f"system:node:{node}":
        raise refuse(request, f"can only create a node CSR with CN=system:node:{node}")


def _resource_slice(request: AdmissionRequest, node: str) -> None:
    for obj in (request.obj, request.old):
        if obj is not None and spec_of(obj).get("nodeName") != node:
            message = "can only create ResourceSlice with the same NodeName as the requesting node"
            if request.operation == DELETE:
                message = "can only delete ResourceSlice with the same NodeName as the requesting node"
            raise refuse(request, message)
