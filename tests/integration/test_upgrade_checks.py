"""What an upgrade finds out from a real API server: its warnings, and why a test Pod is not admitted."""

import uuid

import pytest

from cluster.api import resources
from cluster.api.pod_security import level_of
from cluster.client.rest import ApiClient
from cluster.data.kinds import SESSION
from cluster.data.leases import federation_trust
from cluster.machinery.status_errors import ApiError
from cluster.testing import control_plane
from cluster.version import PREVIOUS, VERSION
from inventory.kept import with_kept_settings
from inventory.load import load_cluster
from provisioner.actions.upgrade.warnings import object_warnings
from provisioner.operations import smoke
from provisioner.upgrades import from_0_1, from_0_6
from tests.earlier_defaults import OF_0_6
from tests.operators.admission import POD_RESTRICTIONS
from tests.waiting import until

SPEC = load_cluster("hosts: [{name: a, address: 192.0.2.1}]", "hosts.yaml")


@pytest.fixture(scope="module")
def kubeconfig():
    with control_plane() as plane:
        yield str(plane.kubeconfig)


@pytest.fixture
async def client(kubeconfig):
    async with ApiClient.from_kubeconfig(kubeconfig, user_agent="test") as client:
        yield client


async def rejection(client, expected):
    try:
        await client.create(resources.PODS, smoke.web_pod(f"trial-{uuid.uuid4()}", "node", {}))
    except ApiError as error:
        return error if expected in str(error) else None


@pytest.mark.parametrize("kind", POD_RESTRICTIONS)
async def test_a_pod_that_is_not_admitted_is_no_failure_of_the_node(client, kind):
    objects, (code, _, message) = POD_RESTRICTIONS[kind]
    typed = [(resources.by_kind(obj["apiVersion"], obj["kind"]), obj) for obj in objects]
    for resource, obj in typed:
        await client.create(resource, obj)

    error = await until(lambda: rejection(client, message), f"the {kind} rejects Pods")

    assert error.code == code
    assert await smoke.run_pod(client, "node")
    for resource, obj in typed:
        await client.delete(resource, "restriction", namespace=obj["metadata"].get("namespace", ""))


def controller_of(pod):
    template = {"metadata": {"labels": {"app": "other"}}, "spec": {"containers": pod["spec"]["containers"]}}
    return {"metadata": {"name": "own", "namespace": smoke.NAMESPACE}, "spec": {"replicas": 0, "template": template}}


async def test_objects_that_the_new_release_treats_differently_are_named(client):
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}}
    volume = {"metadata": {"name": "old"}, "spec": spec | {"persistentVolumeReclaimPolicy": "Recycle"}}
    await client.create(resources.named("persistentvolumes"), volume)

    assert await object_warnings(client, PREVIOUS) == []
    [warning] = await object_warnings(client, "0.1.0")
    assert "PersistentVolume old will be deleted" in warning

    pod = smoke.web_pod("labelled", "node", {SESSION: "x"})
    owner = await client.create(resources.named("replicationcontrollers"), controller_of(pod))
    reference = {"apiVersion": "v1", "kind": "ReplicationController", "name": "own", "uid": owner["metadata"]["uid"]}
    pod["metadata"]["ownerReferences"] = [reference]
    await until(lambda: client.create(resources.PODS, pod), "no restriction is left", ignore=ApiError)
    [warning] = await object_warnings(client, PREVIOUS)
    assert "Pod kube-system/labelled cannot be replaced" in warning


async def test_the_metrics_api_service_of_0_1_0_is_deleted_and_that_of_metrics_server_stays(client):
    kind, name = resources.named("apiservices.apiregistration.k8s.io"), "v1beta1.metrics.k8s.io"
    spec = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}
    await client.create(kind, {"metadata": {"name": name}, "spec": spec})

    [change] = await from_0_1.changes(client, SPEC, SPEC)
    await change.write()

    spec["service"] = {"namespace": "kube-system", "name": "metrics-server"}
    await client.create(kind, {"metadata": {"name": name}, "spec": spec})
    assert await from_0_1.changes(client, SPEC, SPEC) == []
    await client.delete(kind, name)


async def test_the_labels_that_a_restore_has_lost_stay_pending_until_all_are_written(client):
    before = with_kept_settings(SPEC, OF_0_6)
    await client.create(resources.NAMESPACES, {"metadata": {"name": "agents"}})
    pod = {"metadata": {"labels": {"a": "b"}}, "spec": {"hostPID": True, "containers": [{"name": "a", "image": "a"}]}}
    agent = {"metadata": {"name": "agent"}, "spec": {"replicas": 0, "template": pod}}
    await client.create(resources.named("replicationcontrollers"), agent, namespace="agents")
    assert await from_0_6.changes(client, SPEC, SPEC) == []

    for remaining in (2, 1):  # as if each run had ended after one write
        changes = await from_0_6.changes(client, before, SPEC)
        assert len(changes) == remaining
        await changes[0].write()

    assert level_of(await client.get(resources.NAMESPACES, "agents")) == "privileged"
    assert await from_0_6.changes(client, before, SPEC) == []


async def test_a_member_that_cannot_know_the_version_of_its_federation_is_warned(client):
    metadata = {"name": federation_trust.NAMESPACE, "annotations": {federation_trust.FEDERATION_ID: "f"}}
    await client.create(resources.NAMESPACES, {"metadata": metadata})

    assert "`federate upgrade` first" in str(await object_warnings(client, PREVIOUS))
    assert "federation" not in str(await object_warnings(client, VERSION))
