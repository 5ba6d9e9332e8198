"""The exceptions that an upgrade records when a cluster adopts the current defaults."""

import socket

import pytest

from cluster.api.pod_security import ENFORCE
from cluster.api.storage.annotations import DEFAULT_CLASS, PROVISIONED_BY
from cluster.api.storage.classes import local_class
from cluster.api.storage.volume_problems import ANNOTATION, Reason, VolumeProblem, annotation_for
from cluster.data.kinds import SESSION
from inventory.kept import with_kept_settings, without_overridden
from inventory.kept_model import KeptSettings
from inventory.load import load_cluster
from provisioner.actions.upgrade.closures import closed_load_balancers
from provisioner.actions.upgrade.exceptions import Usage, needed_exceptions
from provisioner.actions.upgrade.usage import outside_clients, translated_nodes
from provisioner.upgrades.from_0_6 import privileged_namespaces
from tests.earlier_defaults import FIRST, OF_0_6

HOSTS = "hosts: [{name: a, address: 192.0.2.1}, {name: b, address: 192.0.2.2}]\n"
ORDINARY = {"containers": [{"name": "main"}]}
PRIVILEGED = {"containers": [{"name": "main", "securityContext": {"privileged": True}}]}
OWNED = {"ownerReferences": [{"kind": "Deployment"}]}
VERSIONS = {"DaemonSet": "apps/v1", "Deployment": "apps/v1", "ReplicaSet": "apps/v1", "CronJob": "batch/v1"}


def obj(kind, namespace="", metadata=None, name="x", **fields):
    metadata = {"name": name, "namespace": namespace, **(metadata or {})}
    return {"apiVersion": VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, **fields}


def specs(text, earlier):
    after = load_cluster(HOSTS + text, "hosts.yaml")
    return with_kept_settings(after, earlier), after


def labelled(workload, text="", earlier=OF_0_6, labels=None):
    namespace = obj("Namespace", name=workload["metadata"]["namespace"], metadata={"labels": labels or {}})
    return privileged_namespaces(*specs(text, earlier), [namespace, workload])


def exceptions(*objects, text="", earlier=FIRST, **usage):
    return {path: value for path, value, _ in needed_exceptions(*specs(text, earlier), Usage(objects=objects, **usage))}


def ingress(namespace, host):
    return obj("Ingress", namespace, spec={"ingressClassName": "hanse", "rules": [{"host": host}]})


DAEMON_SET = obj("DaemonSet", "logs", spec={"template": {"spec": PRIVILEGED}})
HANSE_CLASS = obj("IngressClass", name="hanse", spec={"controller": "hanse.io/ingress"})


@pytest.mark.parametrize(
    "workload",
    [
        DAEMON_SET,
        obj("Deployment", "logs", spec={"replicas": 0, "template": {"spec": ORDINARY | {"hostNetwork": True}}}),
        obj("CronJob", "logs", spec={"jobTemplate": {"spec": {"template": {"spec": PRIVILEGED}}}}),
        obj("Pod", "logs", {"ownerReferences": [{"kind": "Database"}]}, spec=PRIVILEGED),
    ],
    ids=lambda workload: workload["kind"],
)
def test_a_namespace_whose_workload_needs_more_than_baseline_is_labelled(workload):
    assert labelled(workload)["logs"].startswith(f"{workload['kind']} x needs more than baseline (")


@pytest.mark.parametrize(
    "workload",
    [
        obj("Deployment", "shop", spec={"template": {"spec": ORDINARY}}),
        obj("ReplicaSet", "shop", OWNED, spec={"replicas": 0, "template": {"spec": PRIVILEGED}}),
        obj("Pod", "shop", spec=PRIVILEGED, status={"phase": "Succeeded"}),
        obj("Pod", "shop", {"labels": {SESSION: "1"}}, spec=PRIVILEGED),
        obj("DaemonSet", "kube-system", spec={"template": {"spec": PRIVILEGED}}),
    ],
    ids=["ordinary", "earlier revision", "finished", "backup", "exempt"],
)
def test_other_namespaces_get_no_exception(workload):
    assert labelled(workload) == {}


def test_a_level_that_the_user_has_chosen_is_not_replaced():
    assert labelled(DAEMON_SET, labels={ENFORCE: "restricted"}) == {}
    assert labelled(DAEMON_SET, "control_plane: {pod_security: baseline}") == {}
    assert labelled(DAEMON_SET, "control_plane: {pod_security: privileged}") == {}
    assert labelled(DAEMON_SET, "hardening: cis") == {}
    assert "logs" in labelled(DAEMON_SET, "hardening: cis", FIRST)
    assert "logs" in labelled(DAEMON_SET, "control_plane: {pod_security: {warn: restricted}}")


def test_a_cluster_that_uses_nothing_special_gets_every_default():
    service = obj("Service", "shop", spec={})
    admin = obj("ClusterRole", rules=[{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}])

    assert (
        exceptions(service, admin, HANSE_CLASS, ingress("a", "a.test"), ingress("b", "b.test"), threads={"a": 90}) == {}
    )


def test_each_use_keeps_only_its_own_setting():
    service = obj("Service", "shop", spec={"externalIPs": ["192.0.2.9"]})
    role = obj("ClusterRole", rules=[{"apiGroups": ["authentication.k8s.io"], "resources": ["*"], "verbs": ["*"]}])
    provider = "extra_args: {kubelet: {image-credential-provider-config: /etc/provider.yaml}}"

    assert exceptions(service) == {"hardening.deny_external_ips": False}
    assert exceptions(service, earlier=OF_0_6) == exceptions(service, text="hardening: none") == {}
    assert exceptions(role) == {"control_plane.feature_gates.ConstrainedImpersonation": False}
    assert exceptions(text=provider) == {"control_plane.feature_gates.ServiceAccountNodeAudienceRestriction": False}
    assert exceptions(threads={"a": 3, "b": 3000}) == {"kubelet.podPidsLimit": -1}
    assert exceptions(threads={"b": 3000}, text="kubelet: {podPidsLimit: 3500}") == {}
    assert exceptions(translated_nodes=["b"]) == {"network.overlay_sources": ["any"]}
    assert exceptions(skipped_manifests=["/addons/old"]) == {"addon_subdirectories": False}


LOCAL, INSTANT = local_class("local"), local_class("instant", backing="btrfs")
LOCAL["metadata"]["annotations"] = {DEFAULT_CLASS: "true"}
QUOTA = "local.storageclass.storage.k8s.io/requests.storage"
OVER_SIZE = [VolumeProblem(Reason.OVER_SIZE, "it is too large", "pvc-a")]


@pytest.mark.parametrize(
    "objects",
    [
        [LOCAL, INSTANT, {**LOCAL, "metadata": {**LOCAL["metadata"], "name": "own"}}],
        [local_class("local"), INSTANT],
        [{**LOCAL, "reclaimPolicy": "Retain"}, INSTANT],
        [LOCAL],
        [LOCAL, INSTANT, obj("PersistentVolume", spec={"storageClassName": "local"})],
        [
            LOCAL,
            INSTANT,
            obj("ResourceQuota", spec={"hard": {"local.storageclass.storage.k8s.io/requests.storage": 1}}),
        ],
        [LOCAL, INSTANT, obj("Node", metadata={"annotations": {ANNOTATION: annotation_for(OVER_SIZE, {})}})],
    ],
    ids=["own default", "no default", "changed class", "no instant", "own volume", "quota", "outgrown claim"],
)
def test_what_depends_on_the_class_local_keeps_it(objects):
    assert exceptions(*objects, earlier=OF_0_6) == {"default_storage_class": "local"}
    assert exceptions(*objects, earlier=OF_0_6, text="default_storage_class: instant") == {}


def test_provisioned_volumes_do_not_keep_the_class_local():
    provisioned = {"annotations": {PROVISIONED_BY: LOCAL["provisioner"]}}
    volume = obj("PersistentVolume", metadata=provisioned, spec={"storageClassName": "local"})

    assert exceptions(LOCAL, INSTANT, volume, obj("ResourceQuota", spec={"hard": {"pods": 1}}), earlier=OF_0_6) == {}


@pytest.mark.parametrize("other", ["shop.test", "*.test"])
def test_namespaces_that_share_an_ingress_host_keep_it(other):
    shared = exceptions(HANSE_CLASS, ingress("shop", "shop.test"), ingress("api", other))

    assert shared == {"hardening.reserve_ingress_hosts": False}


def test_clients_with_a_route_to_pods_keep_it():
    spec = load_cluster(HOSTS, "hosts.yaml")
    clients = outside_clients(spec, ["192.0.2.2", "10.244.1.7", "198.51.100.7", "198.51.100.7"])
    found = exceptions(earlier=OF_0_6, outside_clients=clients)

    assert found == {"network.routed_sources": ["198.51.100.7/32"]}
    assert with_kept_settings(spec, KeptSettings(exceptions=found)).network.routed_sources == ("198.51.100.7/32",)


@pytest.mark.parametrize(
    ("cloud", "annotation", "ranges", "is_closed"),
    [
        ("hetzner", None, ["192.0.2.0/24"], True),
        ("hetzner", None, None, False),
        ("aws", None, ["192.0.2.0/24"], False),
        ("aws", "security-groups", None, True),
        ("aws", "scheme", None, False),
    ],
)
def test_a_load_balancer_whose_restriction_cannot_be_enforced_is_named(cloud, annotation, ranges, is_closed):
    annotations = {f"service.beta.kubernetes.io/aws-load-balancer-{annotation}": "x"} if annotation else {}
    ports = [{"port": 80, "nodePort": 30080, "protocol": "TCP"}]
    spec = {"type": "LoadBalancer", "ports": ports, "loadBalancerSourceRanges": ranges}
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}
    service = obj("Service", "shop", {"uid": "1", "annotations": annotations}, spec=spec, status=status)

    assert [entry.name for entry in closed_load_balancers(cloud, [service])] == (
        ["Service shop/x"] if is_closed else []
    )


def test_the_inventory_overrides_an_exception_and_then_ends_it():
    kept = KeptSettings(exceptions={"hardening.deny_external_ips": False, "network.overlay_sources": ["any"]})
    spec = load_cluster(HOSTS + "hardening: {deny_external_ips: true}\nnetwork: {overlay_sources: [any]}", "hosts.yaml")

    assert with_kept_settings(spec, kept).hardening.deny_external_ips is True
    assert without_overridden(spec, kept).exceptions == {"network.overlay_sources": ["any"]}


@pytest.mark.parametrize(("seen_as", "expected"), [("192.0.2.2", []), ("198.51.100.7", ["b"])])
@pytest.mark.parametrize("prefix", ["", "0000000000000000FFFF0000"], ids=["tcp", "tcp6"])
def test_a_node_whose_connections_arrive_from_another_address_is_translated(seen_as, expected, prefix):
    spec = load_cluster(HOSTS, "hosts.yaml")
    ready = [{"type": "Ready", "status": "True"}]
    nodes = [
        obj("Node", name=host.name, status={"addresses": [{"address": host.address}], "conditions": ready})
        for host in spec.hosts
    ]
    remote = prefix + socket.inet_aton(seen_as)[::-1].hex()
    table = f"  sl  local_address rem_address   st\n   0: 010200C0:192B {remote}:9C40 01 00000000:00000000\n"

    assert translated_nodes(spec, nodes, {"a": table}) == expected
