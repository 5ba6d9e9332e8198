"""
The story of `make test`: one cluster with three masters, from its creation to its deletion. The tests run in order.

It runs an application, loses a master, is restored and upgraded, joins a federation, and takes over from a lost member.
"""

import json

import dns.resolver
import pytest

from federation.trial import NODE_PORT, REPLICAS, Region, Trial, TrialError
from tests.fakes.notification_receiver import listening
from tests.machines.conftest import WEB, Kubectl, Traces, run
from tests.machines.federated import QUICK_FAILOVER, addresses
from tests.machines.other_releases import other_release
from tests.machines.writes import RetryingWriter
from tests.ports import free_port
from tests.waiting import eventually

HOME, AWAY = Region("home", 3), Region("away", 1)
NAME = "tale-home"
CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "notes"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
}


@pytest.fixture(scope="module")
def federation(operator):
    ports = {"secure_port": free_port(), "dns_port": free_port()}
    trial = Trial(name="tale", home=operator.home, regions=(HOME, AWAY), **ports)
    trial.destroy()
    yield trial
    trial.destroy()


@pytest.fixture(scope="module")
def home(federation):
    place = (f"--region={HOME.name}", f"--zone={HOME.zone}")
    federation.provision("cluster", NAME, "--nodes=3", "--masters=3", *place, "--no-merge")
    return Kubectl(federation.home / "clusters" / NAME / "kubeconfig")


@pytest.fixture(scope="module")
def receiver():
    with listening() as listener:
        yield listener


def notes_pod(home):
    [pod] = home.get("pods", "-l", "app=notes")["items"]
    return pod


def read_note(home):
    return home.kubectl("exec", "deployment/notes", "--", "cat", "/data/note")


def wait_until_healthy(operator):
    eventually(lambda: operator.provision("status", NAME, "--hosts").code == 0, "the cluster is healthy", timeout=120)


def test_three_masters_are_created_and_a_second_run_changes_nothing(home, federation):
    rows = [line.split()[1:3] for line in home.kubectl("get", "nodes").splitlines()[1:]]

    assert rows == [["Ready", "control-plane"]] * 3
    assert "Nothing to do" in federation.provision("cluster", NAME, "--no-merge")
    assert "instant (default)" in home.kubectl("get", "storageclasses")


def test_an_application_with_a_claim_is_deployed(home):
    container = {"name": "web", "image": WEB, "volumeMounts": [{"name": "notes", "mountPath": "/data"}]}
    pod = {
        "nodeSelector": {"kubernetes.io/hostname": f"{NAME}-3"},  # not the master that is lost
        "containers": [container],
        "volumes": [{"name": "notes", "persistentVolumeClaim": {"claimName": "notes"}}],
    }
    labels = {"app": "notes"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "notes"}, "spec": spec}
    home.kubectl("create", "-f", "-", stdin=json.dumps(CLAIM) + json.dumps(deployment))
    home.kubectl("expose", "deployment", "notes", "--port=80")
    home.kubectl("rollout", "status", "deployment/notes", "--timeout=120s")

    home.kubectl("exec", "deployment/notes", "--", "sh", "-c", "echo kept > /data/note")

    by_name = ("exec", "deployment/notes", "--", "curl", "-sS", "--max-time", "3", "http://notes")
    eventually(lambda: "hello from notes-" in home.try_kubectl(*by_name).out, "the Service answers by its name")


def test_the_cluster_sends_a_test_message_and_reports_a_receiver_that_fails(home, operator):
    secret = ("secret", "generic", "hanse-notifications", "-n", "kube-system")
    # The masters' own loopback: the API server's /livez is a heartbeat URL, and nothing listens on port 1.
    urls = ("--from-literal=heartbeat=https://127.0.0.1:6443/livez", "--from-literal=webhook=http://127.0.0.1:1/")
    home.kubectl("create", *secret, *urls, f"--from-file=ca.crt={home.kubeconfig.parent / 'pki' / 'ca.crt'}")
    try:
        result = operator.provision("notify", "test", NAME, "--json")
    finally:
        home.kubectl("delete", "-n", "kube-system", "secret", "hanse-notifications")

    errors = {entry["name"]: entry["error"] for entry in json.loads(result.out.splitlines()[-1])["receivers"]}
    assert (result.code, errors["webhook"]) == (1, "cannot connect to it")
    assert errors["heartbeat"] in ("", "it responded with HTTP status 401"), "the server's certificate is trusted"


def test_the_cluster_survives_the_loss_of_a_master(home, federation, operator):
    pod = notes_pod(home)["metadata"]["uid"]

    federation.provision("machines", "kill", NAME, f"{NAME}-1")
    try:
        write = ("annotate", "deployment/notes", "lost=1", "--overwrite", "--request-timeout=5s")
        eventually(lambda: home.try_kubectl(*write).code == 0, "the API takes writes")
        assert read_note(home) == "kept\n"
    finally:
        federation.provision("machines", "start", NAME, f"{NAME}-1")

    wait_until_healthy(operator)
    assert notes_pod(home)["metadata"]["uid"] == pod


def test_a_snapshot_is_restored(home, federation, operator):
    home.kubectl("create", "configmap", "earlier")
    federation.provision("etcd", "snapshot", NAME)
    home.kubectl("delete", "configmap", "earlier")
    home.kubectl("create", "configmap", "later")

    federation.provision("etcd", "restore", NAME)

    assert {entry["metadata"]["name"] for entry in home.get("configmaps")["items"]} == {"earlier", "kube-root-ca.crt"}
    wait_until_healthy(operator)
    assert read_note(home) == "kept\n"


def test_an_upgrade_loses_no_write_and_restarts_no_container(home, federation, operator, tmp_path):
    release = other_release(operator, tmp_path, "other", {"site-packages/cluster/other.txt": "another release\n"})
    containers = notes_pod(home)["status"]["containerStatuses"]

    with RetryingWriter(home.kubeconfig) as writer:
        federation.provision("upgrade", NAME, f"--to={release}")

    assert (writer.failed, bool(writer.acknowledged)) == ([], True)
    assert set(writer.acknowledged) <= {entry["metadata"]["name"] for entry in home.get("configmaps")["items"]}
    status = json.loads(federation.provision("status", NAME, "--json").splitlines()[-1])
    assert {host["release"] for host in status["hosts"]} == {release}
    assert notes_pod(home)["status"]["containerStatuses"][0]["containerID"] == containers[0]["containerID"]


def resolve(federation):
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], federation.dns_port
    try:
        return {str(record) for record in resolver.resolve(federation.service_name, "A")}
    except (dns.resolver.NoAnswer, dns.resolver.NXDOMAIN):
        return set()


def test_a_federation_runs_an_application_in_both_clusters(home, federation):
    federation.make_cluster(AWAY)
    federation.make_federation()
    for region in (HOME, AWAY):
        federation.join(region)
    federation.kubectl("apply", "-f", "-", stdin=json.dumps(QUICK_FAILOVER))

    federation.create_application()

    for region in (HOME, AWAY):
        nodes = set(addresses(federation, region.name))
        eventually(lambda nodes=nodes: resolve(federation) & nodes, f"the name resolves to {region.name}")


def test_the_federation_sends_a_test_message(federation, receiver):
    secret = ("secret", "generic", "hanse-notifications", f"--from-literal=webhook={receiver.url}/hook")
    federation.kubectl("-n", "federation-system", "create", *secret)

    assert "webhook: delivered" in federation.federate("notify", "test", f"--federation={federation.name}")
    assert ("firing", "Test", "") in receiver.told()


def test_the_application_fails_over_when_a_cluster_is_lost(home, federation, receiver):
    surviving = set(addresses(federation, HOME.name))

    federation.provision("machines", "kill", federation.cluster(AWAY), f"{federation.cluster(AWAY)}-1")

    eventually(lambda: set() < resolve(federation) <= surviving, "the lost cluster leaves DNS", timeout=120)
    eventually(lambda: federation.replicas()[HOME.name] == REPLICAS, "all replicas run in the other", timeout=120)
    for address in resolve(federation):
        request = ["curl", "-s", "--max-time", "3", f"http://{address}:{NODE_PORT}/"]
        eventually(lambda request=request: "hello from web-" in run(request).out, f"{address} serves the page")
    eventually(lambda: ("firing", "MemberLost", AWAY.name) in receiver.told(), "the webhook gets the incident")
    with pytest.raises(TrialError, match=f"Member cluster {AWAY.name} is Unreachable"):
        federation.federate("status", federation.name, "--check")
    assert "is confirmed" in federation.federate("confirm-lost", AWAY.name, f"--federation={federation.name}")
    with pytest.raises(TrialError, match=f"cluster {HOME.name} is not lost"):
        federation.federate("confirm-lost", HOME.name, f"--federation={federation.name}")


def test_nothing_remains_when_everything_is_destroyed(home, federation):
    traces = Traces.of(federation.home, NAME)
    assert all(traces.found().values()), "every kind of trace is detectable"

    federation.destroy()

    assert traces.found() == {"links": [], "nft": [], "mounts": [], "processes": []}
    assert list(federation.home.glob("*/tale*")) == []
