"""A copy in another namespace cannot act as the original, with a real API server and its controllers."""

import base64
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio
import yaml

from cluster.api import resources
from cluster.clock import utc_now
from cluster.data.applications.selection import read_application
from cluster.data.backups import restore
from cluster.data.backups.catalog import Record
from cluster.data.backups.history.lines import Backup, Consistency
from cluster.data.backups.holds import parts
from cluster.data.backups.holds.holding import release
from cluster.data.backups.isolation import confinement, probe
from cluster.data.backups.isolation.names import ResolvConf
from cluster.data.backups.isolation.objects import CannotIsolate
from cluster.data.errors import BackupError
from cluster.data.kinds import title_of
from cluster.data.repositories.repository import ClaimDirectory, Repository
from tests.data_problems import data_problems
from tests.federations.simulated.stack import real_member, running_apiserver

pytestmark = pytest.mark.asyncio(loop_scope="module")
OBJECTS = yaml.safe_load("""
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web}
  spec:
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: main, image: web}]}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: migrate}
  spec: &job
    parallelism: 0
    template: {spec: {restartPolicy: Never, containers: [{name: main, image: job}]}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: mail}, spec: {schedule: "@yearly", jobTemplate: {spec: *job}}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: "off"},
   spec: {schedule: "@yearly", suspend: true, jobTemplate: {spec: *job}}}
- apiVersion: v1
  kind: Service
  metadata: {name: web, annotations: {external-dns.alpha.kubernetes.io/hostname: shop.example.com}}
  spec: {type: LoadBalancer, loadBalancerIP: 192.0.2.7, externalTrafficPolicy: Local, ports: [{port: 80}]}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: open}, spec: {podSelector: {}, egress: [{}]}}
- {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
   spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
""")
AGENT = yaml.safe_load("""
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: shop, uid: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template: {metadata: {labels: {app: agent}}, spec: {hostNetwork: true, containers: [{name: main, image: agent}]}}
""")
WAITING = {"NetworkPolicy open", "Ingress web"}


async def apply(client, obj, namespace):
    resource = resources.by_kind(obj["apiVersion"], obj["kind"])
    options = {"namespace": namespace, "patch_type": "apply", "field_manager": "helm"}
    return await client.patch(resource, obj["metadata"]["name"], obj, **options)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("holds")), real_member() as client:
        await client.create(resources.NAMESPACES, {"metadata": {"name": "shop"}})
        for obj in OBJECTS:
            await apply(client, obj, "shop")
        yield client


@pytest.fixture(autouse=True)
def proof(monkeypatch):
    """The probe needs a network. tests/machines/test_2_backups.py runs it."""
    found = AsyncMock(probe.Probe, **{"resolv_conf.return_value": ResolvConf(("169.254.20.10",), (), ())})
    running = AsyncMock(**{"__aenter__.return_value": found, "__aexit__.return_value": False})
    monkeypatch.setattr(confinement, "running_probe", lambda *_: running)
    return found.prove_isolation


@pytest.fixture
def copy(client, monkeypatch):
    async def make(into, *extra, source="shop", privileged=False, **fields):
        application = await read_application(client, source)
        objects = [*application.objects, *extra]
        record = Record(namespace=application.namespace, objects=objects, groups=[], snapshots={}, as_root=True)
        backup = Backup(name="a", time=utc_now(), consistency=Consistency.LIVE, origin="a")
        monkeypatch.setattr(restore, "find_backup", AsyncMock(return_value=restore.Found(backup, record)))
        repository = Repository(ClaimDirectory("store"), "password")
        request = restore.RestoreRequest(namespace=into, source_namespace=source, repository=repository)
        return (
            await restore.restore_application(client, replace(request, **fields), print, privileged=privileged)
        ).hold

    return make


async def objects_in(client, namespace):
    application = await read_application(client, namespace, with_excluded=True)
    return {title_of(obj): obj for obj in application.objects if obj["kind"] != "ServiceAccount"}


async def release_commands(client):
    return {problem.about.namespace: problem.command for problem in await data_problems(client, "CopyHeld")}


async def require_released(client, namespace):
    original, found = await objects_in(client, "shop"), await objects_in(client, namespace)
    assert found.keys() == original.keys()
    for title in ("Job migrate", "CronJob mail", "CronJob off"):
        assert found[title]["spec"]["suspend"] == original[title]["spec"]["suspend"]
    for field in ("type", "loadBalancerIP", "externalTrafficPolicy"):
        assert found["Service web"]["spec"][field] == original["Service web"]["spec"][field]
    assert found["Service web"]["metadata"]["annotations"] == original["Service web"]["metadata"]["annotations"]
    assert namespace not in (await release_commands(client))


async def test_nothing_acts_until_the_release_and_everything_afterwards(client, copy):
    for _ in range(2):
        assert (await copy("held")).is_isolated
    found = await objects_in(client, "held")
    assert not WAITING & found.keys()
    assert {"Deployment web", "NetworkPolicy hanse-hold", "NetworkPolicy hanse-hold-dns"} <= found.keys()
    assert all(obj["spec"]["suspend"] for obj in found.values() if obj["kind"] in ("Job", "CronJob"))
    service = found["Service web"]
    assert (service["spec"]["type"], list(service["metadata"]["annotations"])) == ("ClusterIP", [parts.ON_RELEASE])
    assert (await release_commands(client))["held"] == "provision backup release c --namespace held"

    assert set(await release(client, "held")) > WAITING

    await require_released(client, "held")
    await apply(client, {**OBJECTS[4], "spec": {"type": "NodePort", "ports": [{"port": 80}]}}, "held")
    with pytest.raises(BackupError, match="no held copy"):
        await release(client, "held")
    assert await copy("held") is None


@pytest.mark.parametrize("obstacle", ["unenforced", "neighbour", "policy"])
async def test_workloads_wait_where_the_namespace_cannot_be_isolated(client, copy, proof, obstacle):
    await client.create(resources.NAMESPACES, {"metadata": {"name": obstacle}})
    if obstacle == "unenforced":
        proof.side_effect = CannotIsolate("the cluster does not enforce NetworkPolicies")
    else:
        await apply(client, {**OBJECTS[0 if obstacle == "neighbour" else 5], "metadata": {"name": "own"}}, obstacle)

    hold = await copy(obstacle)

    assert ("enforce" if obstacle == "unenforced" else " own") in hold.why_stopped
    assert not {"Deployment web", "NetworkPolicy hanse-hold"} & (await objects_in(client, obstacle)).keys()
    await release(client, obstacle)
    assert "Deployment web" in await objects_in(client, obstacle)


async def test_a_repeated_restore_starts_the_workloads_once_it_can_isolate_them(client, copy, proof):
    proof.side_effect = BackupError("a node is down")
    assert (await copy("again")).why_stopped
    proof.side_effect = None
    assert (await copy("again")).is_isolated
    assert "Deployment web" not in await release(client, "again")
    await require_released(client, "again")


async def test_a_pod_on_the_network_of_its_node_waits_and_needs_privileges_again(client, copy):
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "owned", "namespace": "shop", "uid": "a"}}
    settings["metadata"]["ownerReferences"] = [{"apiVersion": "apps/v1", "kind": "DaemonSet", **AGENT["metadata"]}]
    del settings["metadata"]["ownerReferences"][0]["namespace"]

    assert "DaemonSet agent" in (await copy("agents", AGENT, settings, privileged=True)).waiting

    assert (await release_commands(client))["agents"].endswith(" --privileged")
    with pytest.raises(BackupError, match="DaemonSet agent"):
        await release(client, "agents")
    found = await objects_in(client, "agents")
    assert ("NetworkPolicy hanse-hold" in found, "DaemonSet agent" in found) == (True, False)
    await release(client, "agents", privileged=True)
    found = await objects_in(client, "agents")
    [owner] = found["ConfigMap owned"]["metadata"]["ownerReferences"]
    assert owner["uid"] == found["DaemonSet agent"]["metadata"]["uid"]


async def test_the_copy_of_a_held_copy_is_complete(client, copy):
    await copy("first")
    assert set((await copy("second", source="first")).waiting) > WAITING
    await release(client, "second")
    await require_released(client, "second")


async def test_the_user_can_do_without_the_hold(client, copy):
    assert await copy("free", holds=False) is None
    await require_released(client, "free")


async def test_a_damaged_record_releases_nothing(client, copy):
    await copy("damaged")
    data = {"index": base64.b64encode(b"[").decode()}
    await client.patch(resources.SECRETS, parts.NAME, {"data": data}, namespace="damaged")
    with pytest.raises(BackupError, match="cannot read Secret hanse-hold"):
        await release(client, "damaged")
    assert "NetworkPolicy hanse-hold" in await objects_in(client, "damaged")
