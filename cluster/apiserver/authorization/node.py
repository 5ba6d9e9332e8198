"""
The Node authorizer: a kubelet can access its own Node and Lease, its Pods, and the objects those Pods use.

No graph is maintained. A Secret is readable by a node if a Pod on that node references it; that Pod is cached, so a
repeated read costs one lookup. This module decides by object name, and cluster.apiserver.admission.node_restriction
checks contents.

Source: kubernetes, plugin/pkg/auth/authorizer/node.
"""

from collections.abc import Callable, Iterable

from cluster.api import resources
from cluster.api.pod_references import references_of
from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.api.versions import Gate, enabled
from cluster.apiserver.authorization.ingress import IngressAuthorizer
from cluster.apiserver.authorization.rbac import PolicyRule
from cluster.apiserver.requests import Attributes, Decision, ObjectReader, UserInfo
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object

NODE_USER_PREFIX = "system:node:"
NODE_GROUP = "system:nodes"

PERSISTENT_VOLUME_CLAIMS = resources.named("persistentvolumeclaims")
PERSISTENT_VOLUMES = resources.named("persistentvolumes")
VOLUME_ATTACHMENTS = resources.named("volumeattachments.storage.k8s.io")
RESOURCE_SLICES = resources.by_path("resource.k8s.io", "v1", "resourceslices")


_READ = ("get", "list", "watch")
_OWN_OBJECT_VERBS = ("get", "create", "update", "patch", "delete")

# The remaining kubelet permissions, which are not scoped to a node, as in the ClusterRole system:node.
NODE_RULES = (
    PolicyRule(("create",), ("authentication.k8s.io",), ("tokenreviews",)),
    PolicyRule(("create",), ("authorization.k8s.io",), ("subjectaccessreviews", "localsubjectaccessreviews")),
    PolicyRule(_READ, ("",), ("services",)),
    PolicyRule(("create", "patch", "update"), ("", "events.k8s.io"), ("events",)),
    PolicyRule(("get",), ("",), ("endpoints",)),
    PolicyRule(("create", *_READ), ("certificates.k8s.io",), ("certificatesigningrequests",)),
    PolicyRule(_READ, ("storage.k8s.io",), ("csidrivers",)),
    PolicyRule(_READ, ("node.k8s.io",), ("runtimeclasses",)),
)


def node_name_of(user: UserInfo) -> str | None:
    """
    Return the user's node name (empty if the name after the prefix is missing), or None if the user is not a node.
    """
    if not user.name.startswith(NODE_USER_PREFIX) or NODE_GROUP not in user.groups:
        return None
    return user.name.removeprefix(NODE_USER_PREFIX)


PodsOn = Callable[[str, str], Iterable[Object]]
"""Returns the Pods of a node (the first argument) in a namespace (the second)."""


class NodeAuthorizer:
    def __init__(self, reader: ObjectReader, pods_on: PodsOn | None = None) -> None:
        """Without `pods_on`, the authorizer searches all Pods of a namespace."""
        self._reader = reader
        self._pods_on = pods_on or (lambda _node, namespace: reader.list(resources.PODS, namespace))
        self._witnesses: Memo[tuple[str, str, str, str], str] = Memo("node_references", 24 * MIB, expires=False)
        self._ingress = IngressAuthorizer(reader)

    def node_name(self, user: UserInfo) -> str | None:
        return node_name_of(user)

    def handles(self, user: UserInfo) -> bool:
        """Return False if this authorizer has no opinion on any request of the user."""
        return node_name_of(user) is not None or self._ingress.handles(user)

    async def authorize(self, attributes: Attributes) -> Decision:
        return self.decide(attributes)

    def decide(self, attributes: Attributes) -> Decision:
        node = node_name_of(attributes.user)
        if node is None:
            return self._ingress.authorize(attributes) if self._ingress.handles(attributes.user) else _no_opinion("")
        if not node:
            return _no_opinion(f'unknown node for user "{attributes.user.name}"')
        if attributes.is_resource:
            special = self._authorize_node_scoped(node, attributes)
            if special is not None:
                return special
        if any(rule.allows(attributes) for rule in NODE_RULES):
            return Decision(True)
        return _no_opinion("")

    def _authorize_node_scoped(self, node: str, a: Attributes) -> Decision | None:
        """Authorize a node-scoped resource. Return None for other resources."""
        match (a.group, a.resource):
            case ("", "secrets" | "configmaps"):
                return self._read_namespaced(node, a)
            case ("", "persistentvolumeclaims") if a.subresource == "status":
                if a.verb not in ("update", "patch"):
                    return _no_opinion("can only get/update/patch this type")
                return self._authorize_by_relationship(node, a)
            case (
                ("", "persistentvolumeclaims" | "persistentvolumes")
                | ("resource.k8s.io", "resourceclaims")
                | ("storage.k8s.io", "volumeattachments")
            ):
                return self._get(node, a)
            case ("", "serviceaccounts"):
                return self._service_account(node, a)
            case ("coordination.k8s.io", "leases"):
                return _lease(node, a)
            case ("storage.k8s.io", "csinodes"):
                return _csi_node(node, a)
            case ("resource.k8s.io", "resourceslices"):
                return self._resource_slice(node, a)
            case ("certificates.k8s.io", "clustertrustbundles") if enabled(Gate.CLUSTER_TRUST_BUNDLE):
                return Decision(a.verb in _READ)
            case ("certificates.k8s.io", "podcertificaterequests") if enabled(Gate.POD_CERTIFICATE_REQUEST):
                return self._certificate_request(node, a)
            case ("", "nodes"):
                return _node(node, a)
            case ("", "pods"):
                return self._pod(node, a)
            case _:
                return None

    def _read_namespaced(self, node: str, a: Attributes) -> Decision:
        if a.verb not in _READ:
            return _no_opinion("can only read resources of this type")
        if a.subresource:
            return _no_opinion("cannot read subresource")
        if not a.namespace:
            return _no_opinion("can only read namespaced object of this type")
        return self._authorize_by_relationship(node, a)

    def _get(self, node: str, a: Attributes) -> Decision:
        if a.verb != "get":
            return _no_opinion("can only get individual resources of this type")
        if a.subresource:
            return _no_opinion("cannot get subresource")
        return self._authorize_by_relationship(node, a)

    def _service_account(self, node: str, a: Attributes) -> Decision:
        # A kubelet reads its Pods' service accounts for image pull credentials, and requests their tokens.
        if a.verb == "get" and not a.subresource:
            return self._authorize_by_relationship(node, a)
        if a.verb != "create" or not a.name:
            return _no_opinion("can only create tokens for individual service accounts")
        if a.subresource != "token":
            return _no_opinion("can only create token subresource of serviceaccount")
        return self._authorize_by_relationship(node, a)

    def _resource_slice(self, node: str, a: Attributes) -> Decision:
        if a.subresource:
            return _no_opinion("cannot authorize ResourceSlice subresources")
        match a.verb:
            case "create":
                return Decision(True)
            case "get" | "update" | "patch" | "delete":
                return self._authorize_by_relationship(node, a)
            case "watch" | "list" | "deletecollection":
                if _selects_field(a.field_selector, "nodeName", node):
                    return Decision(True)
                return _no_opinion("can only list/watch/deletecollection resourceslices with nodeName field selector")
            case _:
                return _no_opinion(
                    "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, update, patch,"
                    " delete, deletecollection"
                )

    def _certificate_request(self, node: str, a: Attributes) -> Decision:
        if a.subresource:
            return _no_opinion("nodes may not access the status subresource of PodCertificateRequests")
        match a.verb:
            case "create":
                return Decision(True)
            case "get":
                return self._authorize_by_relationship(node, a)
            case "list" | "watch":
                if _selects_field(a.field_selector, "spec.nodeName", node):
                    return Decision(True)
                return _no_opinion("can only list/watch podcertificaterequests with nodeName field selector")
            case _:
                return _no_opinion(f"nodes may not {a.verb} podcertificaterequests")

    def _pod(self, node: str, a: Attributes) -> Decision:
        match (a.subresource, a.verb):
            case ("", "get"):
                return self._authorize_by_relationship(node, a)
            case ("", "list" | "watch"):
                if _selects_field(a.field_selector, "spec.nodeName", node):
                    return Decision(True)
                if a.name:
                    return self._authorize_by_relationship(node, a)
                return _no_opinion("can only list/watch pods with spec.nodeName field selector")
            case ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create"):
                return Decision(True)
            case _:
                return _no_opinion("")

    def _authorize_by_relationship(self, node: str, a: Attributes) -> Decision:
        if not a.name:
            return _no_opinion("No Object name found")
        if self._is_related(node, a):
            return Decision(True)
        return _no_opinion(f"no relationship found between node '{node}' and this object")

    def _is_related(self, node: str, a: Attributes) -> bool:
        match a.resource:
            case "pods":
                pod = self._reader.get(resources.PODS, a.namespace, a.name)
                return pod is not None and (pod.get("spec") or {}).get("nodeName") == node
            case "podcertificaterequests":
                request = self._reader.get(resources.POD_CERTIFICATE_REQUESTS, a.namespace, a.name)
                return request is not None and request["spec"].get("nodeName") == node
            case "volumeattachments":
                attachment = self._reader.get(VOLUME_ATTACHMENTS, "", a.name)
                return attachment is not None and attachment["spec"].get("nodeName") == node
            case "resourceslices":
                resource_slice = self._reader.get(RESOURCE_SLICES, "", a.name) if RESOURCE_SLICES else None
                return resource_slice is not None and resource_slice["spec"].get("nodeName") == node
            case _:
                return self._is_used(node, a)

    def _is_used(self, node: str, a: Attributes) -> bool:
        if a.resource == "persistentvolumes":
            volume = self._reader.get(PERSISTENT_VOLUMES, "", a.name)
            return volume is not None and self._uses_volume(node, volume)
        if self._uses(node, a.resource, a.namespace, a.name):
            return True
        # node <- pod <- claim <- volume <- secret
        return a.resource == "secrets" and any(
            (a.namespace, a.name) in volume_secrets(volume) and self._uses_volume(node, volume)
            for volume in self._reader.list(PERSISTENT_VOLUMES)
        )

    def _uses_volume(self, node: str, volume: Object) -> bool:
        bound_to = (volume.get("spec") or {}).get("claimRef") or {}
        namespace, name = bound_to.get("namespace") or "", bound_to.get("name") or ""
        claim = self._reader.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
        return (
            claim is not None
            and (claim.get("spec") or {}).get("volumeName") == volume["metadata"]["name"]
            and self._uses(node, "persistentvolumeclaims", namespace, name)
        )

    def _uses(self, node: str, resource: str, namespace: str, name: str) -> bool:
        """Return whether a Pod on the node references the object, checking the cached Pod first."""
        key = (node, resource, namespace, name)
        witness = self._witnesses.get(key)
        if witness is not None:
            pod = self._reader.get(resources.PODS, namespace, witness)
            if pod is not None and _pod_references(pod, node, resource, namespace, name):
                return True
        for pod in self._pods_on(node, namespace):
            if _pod_references(pod, node, resource, namespace, name):
                self._witnesses.put(key, pod["metadata"]["name"])
                return True
        return False


def _pod_references(pod: Object, node: str, resource: str, namespace: str, name: str) -> bool:
    if (pod.get("spec") or {}).get("nodeName") != node:
        return False
    return (namespace, name) in references_of(pod).names(resource)


def volume_secrets(volume: Object) -> set[tuple[str, str]]:
    """Return (namespace, name) of the Secrets that a PersistentVolume's driver needs on a node."""
    spec = volume.get("spec") or {}
    claim_namespace = (spec.get("claimRef") or {}).get("namespace") or ""
    secrets: set[tuple[str, str]] = set()

    def add(reference: Object | None) -> None:
        if reference and reference.get("name"):
            secrets.add((reference.get("namespace") or claim_namespace, reference["name"]))

    csi = spec.get("csi") or {}
    for field in ("nodePublishSecretRef", "nodeStageSecretRef", "nodeExpandSecretRef"):
        add(csi.get(field))
    for source in ("cephfs", "flexVolume", "rbd", "scaleIO", "iscsi", "storageos"):
        add((spec.get(source) or {}).get("secretRef"))
    if azure := spec.get("azureFile"):
        add({"name": azure.get("secretName"), "namespace": azure.get("secretNamespace")})
    return secrets


def _lease(node: str, a: Attributes) -> Decision:
    if a.verb not in _OWN_OBJECT_VERBS:
        return _no_opinion("can only get, create, update, patch, or delete a node lease")
    if a.namespace != NODE_LEASE_NAMESPACE:
        return _no_opinion(f'can only access leases in the "{NODE_LEASE_NAMESPACE}" system namespace')
    if a.verb != "create" and a.name != node:
        return _no_opinion("can only access node lease with the same name as the requesting node")
    return Decision(True)


def _csi_node(node: str, a: Attributes) -> Decision:
    if a.verb not in _OWN_OBJECT_VERBS:
        return _no_opinion("can only get, create, update, patch, or delete a CSINode")
    if a.subresource:
        return _no_opinion("cannot authorize CSINode subresources")
    if a.verb != "create" and a.name != node:
        return _no_opinion("can only access CSINode with the same name as the requesting node")
    return Decision(True)


def _node(node: str, a: Attributes) -> Decision:
    match (a.subresource, a.verb):
        case ("", "create" | "update" | "patch") | ("status", "update" | "patch"):
            return Decision(True)
        case ("", "get" | "list" | "watch"):
            if a.name == node or _selects_field(a.field_selector, "metadata.name", node):
                return Decision(True)
            if not a.name:
                return _no_opinion(f"node '{node}' cannot read all nodes, only its own Node object")
            return _no_opinion(f"node '{node}' cannot read '{a.name}', only its own Node object")
        case _:
            return _no_opinion("")


def _selects_field(field_selector: str, field: str, value: str) -> bool:
    return any(
        term in (f"{field}={value}", f"{field}=={value}") for term in field_selector.replace(" ", "").split(",") if term
    )


def _no_opinion(reason: str) -> Decision:
    return Decision(False, reason)
