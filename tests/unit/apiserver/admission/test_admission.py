"""Tests the admission chain's defaults and rejections, with upstream's messages."""

import base64
from typing import Any

import pytest

from cluster.apiserver.admission import service_account
from cluster.apiserver.admission.chain import build_admission
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden, NotFound
from cluster.pki.authority import make_private_key
from cluster.pki.issue import CertificateContent
from cluster.pki.signing_request import KUBELET_CLIENT, KUBELET_SERVING, make_signing_request
from tests.fakes.object_store import FakeObjects
from tests.unit.apiserver.admission.chain_requests import (
    KUBELET,
    admit,
    named,
    pod,
    refused,
    request,
    world,
)


async def test_pod_gets_account_token_priority_and_tolerations() -> None:
    requested = await admit(world(), request(pod()))

    assert requested.obj is not None
    spec = requested.obj["spec"]
    assert spec["serviceAccountName"] == spec["serviceAccount"] == "default"
    assert spec["imagePullSecrets"] == [{"name": "pull"}]
    assert (spec["priority"], spec["preemptionPolicy"]) == (0, "PreemptLowerPriority")
    assert [(t["key"], t["tolerationSeconds"]) for t in spec["tolerations"]] == [
        ("node.kubernetes.io/not-ready", 300),
        ("node.kubernetes.io/unreachable", 300),
    ]
    [volume] = spec["volumes"]
    assert volume["name"].startswith("kube-api-access-")
    assert [next(iter(source)) for source in volume["projected"]["sources"]] == [
        "serviceAccountToken",
        "configMap",
        "downwardAPI",
    ]
    assert volume["projected"]["sources"][0]["serviceAccountToken"] == {"expirationSeconds": 3607, "path": "token"}
    assert spec["containers"][0]["volumeMounts"] == [
        {"name": volume["name"], "readOnly": True, "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}
    ]


@pytest.mark.parametrize(
    ("account", "spec"), [({"automountServiceAccountToken": False}, {}), ({}, {"automountServiceAccountToken": False})]
)
async def test_pod_without_automount_gets_no_token(account: Object, spec: Object) -> None:
    requested = await admit(world(named("ServiceAccount", "default", "ns", **account)), request(pod(**spec)))

    assert requested.obj is not None
    assert "volumes" not in requested.obj["spec"]


async def test_admission_is_idempotent() -> None:
    objects = world()
    once = await admit(objects, request(pod()))
    twice = await admit(objects, request(once.obj))

    assert twice.obj == once.obj


async def test_error_names_the_missing_service_account(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_account, "DEFAULT_ACCOUNT_INTERVAL", 0)
    objects = FakeObjects(named("Namespace", "ns"))

    assert await refused(objects, request(pod())) == (
        'pods "x1" is forbidden: error looking up service account ns/default: serviceaccount "default" not found'
    )


async def test_create_in_terminating_namespace_is_rejected() -> None:
    late = named("ConfigMap", "late", "going")
    with pytest.raises(Forbidden) as caught:
        await admit(world(), request(late, resource="configmaps"))

    status = caught.value.status
    assert status["message"] == (
        'configmaps "late" is forbidden: unable to create new content in namespace going because it is being terminated'
    )
    assert status["details"]["causes"] == [
        {
            "reason": "NamespaceTerminating",
            "message": "namespace going is being terminated",
            "field": "metadata.namespace",
        }
    ]


async def test_missing_namespace_is_not_found_and_new_namespace_is_read_consistently() -> None:
    objects = world()
    obj = named("ConfigMap", "c", "new")
    with pytest.raises(NotFound, match='namespaces "new" not found'):
        await admit(objects, request(obj, resource="configmaps"))

    objects.late["namespaces", "", "new"] = named("Namespace", "new")

    await admit(objects, request(obj, resource="configmaps"))


@pytest.mark.parametrize("name", ["default", "kube-system", "kube-public"])
async def test_system_namespaces_cannot_be_deleted(name: str) -> None:
    requested = request(None, "DELETE", resource="namespaces", old=named("Namespace", name))

    assert await refused(world(), requested) == f'namespaces "{name}" is forbidden: this namespace may not be deleted'


CRITICAL = named("PriorityClass", "high", api_version="scheduling.k8s.io/v1", value=1000, preemptionPolicy="Never")


async def test_priority_comes_from_the_class() -> None:
    requested = await admit(world(CRITICAL), request(pod(priorityClassName="high")))

    assert requested.obj is not None
    assert (requested.obj["spec"]["priority"], requested.obj["spec"]["preemptionPolicy"]) == (1000, "Never")
    assert await refused(world(), request(pod(priorityClassName="none"))) == (
        'pods "x1" is forbidden: no PriorityClass with name none was found'
    )
    assert "the integer value of priority (7) must not be provided in pod spec" in await refused(
        world(CRITICAL), request(pod(priorityClassName="high", priority=7))
    )


def storage_class(name: str, born: str) -> Object:
    return named(
        "StorageClass",
        name,
        api_version="storage.k8s.io/v1",
        metadata={
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
            "creationTimestamp": born,
        },
    )


async def test_claim_gets_the_newest_default_class_and_a_finalizer() -> None:
    claim = named("PersistentVolumeClaim", "p", "ns", spec={})
    objects = world(storage_class("a", "2026-01-01T00:00:00Z"), storage_class("b", "2026-02-01T00:00:00Z"))

    requested = await admit(objects, request(claim, resource="persistentvolumeclaims"))

    assert requested.obj is not None
    assert requested.obj["spec"] == {"storageClassName": "b"}
    assert requested.obj["metadata"]["finalizers"] == ["kubernetes.io/pvc-protection"]


async def test_new_node_is_tainted() -> None:
    requested = await admit(world(), request(named("Node", "n2"), resource="nodes"))

    assert requested.obj is not None
    assert requested.obj["spec"]["taints"] == [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]


MIRROR = {
    "annotations": {"kubernetes.io/config.mirror": "x"},
    "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "uid-n1", "controller": True}],
}


def mirror(change: Object | None = None, **spec: Any) -> Object:
    obj = pod(nodeName="n1", **spec)
    obj["metadata"] = {**obj["metadata"], **MIRROR, **(change or {})}
    return obj


async def test_kubelet_can_create_its_mirror_pods() -> None:
    await admit(world(), request(mirror(), user=KUBELET), "NodeRestriction")


@pytest.mark.parametrize(
    "source",
    [
        {"csi": {"driver": "d"}},
        {"ephemeral": {}},
        {"azureFile": {"secretName": "s"}},
        {"rbd": {"secretRef": {"name": "s"}}},
        {"projected": {"sources": [{"serviceAccountToken": {}}]}},
    ],
)
async def test_mirror_pod_cannot_reference_objects_through_any_volume(source: Object) -> None:
    create = request(mirror(volumes=[{"name": "v", **source}]), user=KUBELET)

    assert "can not create pods that reference" in await refused(world(), create, "NodeRestriction")


@pytest.mark.parametrize("signer", [KUBELET_CLIENT, KUBELET_SERVING])
async def test_node_can_request_only_its_own_certificate(signer: str) -> None:
    def asking_for(node: str) -> AdmissionRequest:
        pem = make_signing_request(CertificateContent(f"system:node:{node}", ("system:nodes",)), make_private_key())
        spec = {"signerName": signer, "request": base64.b64encode(pem).decode()}
        csr = named("CertificateSigningRequest", "r", spec=spec)
        return request(csr, resource="certificatesigningrequests.certificates.k8s.io", user=KUBELET)

    await admit(world(), asking_for("n1"), "NodeRestriction")
    assert "with CN=system:node:n1" in await refused(world(), asking_for("n2"), "NodeRestriction")


OWN_POD = pod(nodeName="n1")
NODE = named("Node", "n1", spec={}, metadata={"labels": {"kubernetes.io/hostname": "n1"}})


@pytest.mark.parametrize(
    ("asked", "why"),
    [
        (request(OWN_POD, user=KUBELET), "can only create mirror pods"),
        (request(mirror({"ownerReferences": []}), user=KUBELET), "with an owner reference set to itself"),
        (
            request(mirror(volumes=[{"name": "v", "secret": {"secretName": "s"}}]), user=KUBELET),
            'node "n1" can not create pods that reference secrets',
        ),
        (request(mirror(serviceAccountName="a"), user=KUBELET), "can not create pods that reference a service account"),
        (
            request(None, "DELETE", old=pod(nodeName="n2"), user=KUBELET),
            'node "n1" can only delete pods with spec.nodeName set to itself',
        ),
        (
            request(pod(nodeName="n2"), "UPDATE", old=pod(nodeName="n2"), subresource="status", user=KUBELET),
            'node "n1" can only update pod status for pods with spec.nodeName set to itself',
        ),
        (
            request(named("Node", "n2"), resource="nodes", user=KUBELET),
            'node "n1" is not allowed to modify node "n2"',
        ),
        (
            request(named("Node", "n1", spec={"taints": [{}]}), "UPDATE", resource="nodes", old=NODE, user=KUBELET),
            'node "n1" is not allowed to modify taints',
        ),
        (
            request(
                {**NODE, "metadata": {**NODE["metadata"], "labels": {"node-restriction.kubernetes.io/x": "y"}}},
                "UPDATE",
                resource="nodes",
                old=named("Node", "n1", spec={}),
                user=KUBELET,
            ),
            'nodes "n1" is forbidden: is not allowed to modify labels: node-restriction.kubernetes.io/x',
        ),
        (
            request(
                {**NODE, "metadata": {**NODE["metadata"], "ownerReferences": [{"name": "x"}]}},
                "UPDATE",
                resource="nodes",
                old=NODE,
                user=KUBELET,
            ),
            'node "n1" is not allowed to modify ownerReferences',
        ),
        (
            request(named("Lease", "n2", "kube-node-lease"), resource="leases.coordination.k8s.io", user=KUBELET),
            "can only access node lease with the same name as the requesting node",
        ),
        (
            request(
                {"metadata": {"namespace": "ns"}, "spec": {}},
                resource="serviceaccounts",
                subresource="token",
                user=KUBELET,
                name="default",
            ),
            'serviceaccounts "default" is forbidden: node requested token not bound to a pod',
        ),
    ],
)
async def test_kubelet_is_restricted_to_its_own_objects(asked: AdmissionRequest, why: str) -> None:
    objects = world(named("Namespace", "kube-node-lease"))

    assert why in await refused(objects, asked, "NodeRestriction")


RANGE = named(
    "LimitRange",
    "lr",
    "ns",
    spec={
        "limits": [
            {
                "type": "Container",
                "default": {"cpu": "500m"},
                "defaultRequest": {"cpu": "100m", "memory": "64Mi"},
                "max": {"cpu": "1"},
                "min": {"memory": "32Mi"},
            }
        ]
    },
)


async def test_limit_range_sets_defaults() -> None:
    requested = await admit(world(RANGE), request(pod()))

    assert requested.obj is not None
    assert requested.obj["spec"]["containers"][0]["resources"] == {
        "requests": {"cpu": "100m", "memory": "64Mi"},
        "limits": {"cpu": "500m"},
    }
    assert requested.obj["metadata"]["annotations"]["kubernetes.io/limit-ranger"] == (
        "LimitRanger plugin set: cpu, memory request for container c; cpu limit for container c"
    )


async def test_limit_range_reports_every_violation() -> None:
    wrong = {"requests": {"cpu": "100m", "memory": "1Mi"}, "limits": {"cpu": "2"}}

    assert await refused(world(RANGE), request(pod(containers=[{"name": "c", "resources": wrong}]))) == (
        'pods "x1" is forbidden: [minimum memory usage per Container is 32Mi, but request is 1Mi,'
        " maximum cpu usage per Container is 1, but limit is 2]"
    )


async def test_roles_cannot_grant_permissions_their_author_lacks() -> None:
    user = UserInfo("bob", ("dev",))
    role = named(
        "Role",
        "r",
        "ns",
        "rbac.authorization.k8s.io/v1",
        rules=[{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["secrets"]}],
    )

    message = await refused(world(), request(role, resource="roles.rbac.authorization.k8s.io", user=user))

    assert message == (
        'roles.rbac.authorization.k8s.io "r" is forbidden: user "bob" (groups=["dev"]) is attempting to grant RBAC'
        ' permissions not currently held:\n{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list"]}'
    )
    await admit(world(), request(role, resource="roles.rbac.authorization.k8s.io"))


async def test_resource_claim_status_requires_binding_and_driver_permissions() -> None:
    api_version, group = "resource.k8s.io/v1", "resource.k8s.io"
    results = [{"request": "r", "driver": "d.example.com", "pool": "p", "device": "x"}]
    devices = [{"driver": "d.example.com", "pool": "p", "device": "x"}]
    old = named("ResourceClaim", "c", "ns", api_version)
    new = {**old, "status": {"allocation": {"devices": {"results": results}}, "devices": devices}}
    user = UserInfo("driver", ("dev",))
    rules = [
        {"verbs": ["update"], "apiGroups": [group], "resources": ["resourceclaims/binding"]},
        {"verbs": ["arbitrary-node:update"], "apiGroups": [group], "resources": ["resourceclaims/driver"]},
    ]
    rbac = "rbac.authorization.k8s.io/v1"
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "r"}
    binding = named("ClusterRoleBinding", "b", "", rbac, roleRef=role, subjects=[{"kind": "User", "name": "driver"}])

    def requested() -> AdmissionRequest:
        return request(
            new, "UPDATE", resource=f"resourceclaims.{group}", old=old, user=user, subresource="status", name="c"
        )

    message = await refused(world(named("ClusterRole", "r", "", rbac, rules=rules[:1]), binding), requested())
    assert message == (
        'ResourceClaim.resource.k8s.io "c" is invalid: status.devices: Forbidden: changing status.devices requires '
        'resource="resourceclaims/driver", verb="[arbitrary-node:update]" permission: resourceclaims.resource.k8s.io '
        '"d.example.com" is forbidden: User "driver" cannot arbitrary-node:update resource "resourceclaims/driver" '
        'in API group "resource.k8s.io" in the namespace "ns"'
    )
    message = await refused(world(named("ClusterRole", "r", "", rbac, rules=rules[1:]), binding), requested())
    assert "status.allocation: Forbidden: changing status.allocation or status.reservedFor requires" in message
    await admit(world(named("ClusterRole", "r", "", rbac, rules=rules), binding), requested())


async def test_external_ips_are_rejected_when_the_plugin_is_enabled() -> None:
    service = named("Service", "s", "ns", spec={"externalIPs": ["192.0.2.1"]})

    await admit(world(), request(service, resource="services"))
    assert "Use of external IPs is denied" in await refused(
        world(), request(service, resource="services"), "DenyServiceExternalIPs"
    )


async def test_binding_carries_the_zone_of_its_node() -> None:
    binding = named("Binding", "x1", "ns", target={"kind": "Node", "name": "n1"})

    requested = await admit(world(), request(binding, subresource="binding"))

    assert requested.obj is not None
    assert requested.obj["metadata"]["labels"] == {"topology.kubernetes.io/zone": "z1"}


@pytest.mark.parametrize(
    ("enabled", "disabled", "why"),
    [(["Nope"], [], "Nope are unknown"), (["Priority"], ["Priority"], "both enabled and disabled")],
)
def test_bad_flags(enabled: list[str], disabled: list[str], why: str) -> None:
    objects = world()
    with pytest.raises(ValueError, match=why):
        build_admission(enabled, disabled, objects, objects)


def test_quota_comes_last_and_escalation_cannot_be_turned_off() -> None:
    objects = world()

    names = build_admission([], ["RbacEscalation"], objects, objects).names

    assert names[0] == "NamespaceLifecycle"
    assert names[-1] == "ResourceQuota"
    assert "RbacEscalation" in names
    assert "NodeRestriction" not in names
