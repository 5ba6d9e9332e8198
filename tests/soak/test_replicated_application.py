"""A front end, a database and uploaded files serve through their Ingress again after the death of any node."""

import contextlib
import http.client
import json
import time

import pytest

from cluster.api.storage.replicas import Reason, survival_of
from cluster.data.applications.contents import is_retained
from tests.bench.recovery.sites import note
from tests.machines.conftest import operator  # noqa: F401
from tests.soak.postgresql import IMAGE
from tests.soak.replicated_database import Database, three_masters_with_ingress, wait_for

pytestmark = pytest.mark.timeout(3600)
HOST = "shop.example.test"
_SERVER = r"""
use IO::Socket::INET;
$SIG{CHLD} = "IGNORE";
$listener = IO::Socket::INET->new(LocalPort => 8080, Listen => 99, ReuseAddr => 1);
while (1) {
    $client = $listener->accept or next;
    next if fork;
    $SIG{CHLD} = "DEFAULT";
    alarm 3;
    1 while <$client> =~ /\S/;
    print $client "HTTP/1.0 ", (WORK) ? 200 : 503, " \r\nContent-Length: 0\r\n\r\n";
    exit;
}
"""
_WORK = {
    "files": 'open($file, ">>", "/uploads/all") and syswrite($file, "x")',
    "web": (
        '!system("psql", "-qh", "db", "-U", "postgres", "-c", "INSERT INTO commits VALUES (0)")'
        ' and $files = IO::Socket::INET->new("files:8080") and print($files "GET /\\r\\n\\r\\n") and <$files> =~ /200/'
    ),
}


def manifests():
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "replicated"}
    yield "v1", "PersistentVolumeClaim", "uploads", claim | {"resources": {"requests": {"storage": "100Mi"}}}
    for name, work in _WORK.items():
        container = {"name": name, "image": IMAGE, "command": ["perl", "-e", _SERVER.replace("WORK", work)]}
        pod, labels = {"containers": [container]}, {"app": name}
        if name == "files":
            container["volumeMounts"] = [{"name": "uploads", "mountPath": "/uploads"}]
            pod["volumes"] = [{"name": "uploads", "persistentVolumeClaim": {"claimName": "uploads"}}]
        template = {"metadata": {"labels": labels}, "spec": pod}
        yield "apps/v1", "Deployment", name, {"selector": {"matchLabels": labels}, "template": template}
        yield "v1", "Service", name, {"selector": labels, "ports": [{"port": 8080}]}
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 8080}}}}
    yield "networking.k8s.io/v1", "Ingress", "web", {"rules": [{"host": HOST, "http": {"paths": [path]}}]}


@pytest.fixture(scope="module")
def db(operator):  # noqa: F811
    with three_masters_with_ingress(operator) as cluster:
        db = Database(cluster, "shop").create(0.001)
        for version, kind, name, spec in manifests():
            manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
            db.kubectl("apply", "-f-", stdin=json.dumps(manifest))
        yield db


def serves(address: str) -> bool:
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(address, timeout=1)) as connection:
        connection.request("GET", "/", headers={"Host": HOST})
        return connection.getresponse().status == 200
    return False


@pytest.mark.parametrize("workload", ["web", "db", "files"])
def test_the_application_serves_after_the_death_of_a_workloads_node(db, workload):
    cluster = db.cluster

    def are_replicated() -> bool:
        claims = (each for each in cluster.get("pvc", "-n", db.namespace)["items"] if not is_retained(each))
        return all((survival := survival_of(each)) and survival.reason == Reason.REPLICATED for each in claims)

    wait_for(are_replicated, "both claims would survive their nodes")
    wait_for(lambda: all(map(serves, cluster.site.addresses.values())), "every node serves the application")
    pods = cluster.get("pods", "-n", db.namespace)["items"]
    nodes = {pod["metadata"]["labels"]["app"]: pod["spec"]["nodeName"] for pod in pods}
    note(f"{nodes}, and the leader is on {cluster.leader()}")
    dead = nodes[workload]
    address = next(address for node, address in cluster.site.addresses.items() if node != dead)

    cluster.power("kill", dead)
    died = time.monotonic()
    wait_for(lambda: serves(address), "the application serves again", 200)  # Kubernetes would take six minutes
    note(f"it was down for {time.monotonic() - died:.1f} s")

    cluster.power("start", dead)
    wait_for(lambda: not cluster.get("node", dead)["spec"].get("taints"), "the node takes Pods again")
