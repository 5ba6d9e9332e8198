"""A front end, a database and uploaded files serve through their Ingress again after the death of any node."""

import contextlib
import http.client
import json
import time
from urllib.parse import urlsplit

import pytest

from cluster.api.storage.replicas import Reason, survival_of
from cluster.clock import utc_now
from cluster.data.applications.contents import is_retained
from cluster.machinery.objects import is_being_deleted, is_ready, name_of
from cluster.machinery.quantity import Quantity
from cluster.machinery.timestamps import format_time
from tests.bench.recovery.sites import note
from tests.machines.conftest import operator  # noqa: F401
from tests.soak.postgresql import IMAGE
from tests.soak.replicated_database import Database, three_masters_with_ingress, wait_for

pytestmark = pytest.mark.timeout(3600)
HOST, APPS = "shop.example.test", ("db", "files", "web")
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
        else:
            container["volumeMounts"] = [{"name": "cache", "mountPath": "/cache"}]
            pod["volumes"] = [{"name": "cache", "emptyDir": {}}]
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


def claims(db, *, retained: bool):
    listed = db.cluster.get("pvc", "-n", db.namespace)["items"]
    return [claim for claim in listed if is_retained(claim) is retained]


def pods_of(db, app: str) -> dict[str, str]:
    """Return the node of each Pod that is not being deleted."""
    pods = db.cluster.get("pods", "-n", db.namespace, f"-lapp={app}")["items"]
    return {name_of(pod): pod["spec"].get("nodeName", "") for pod in pods if not is_being_deleted(pod)}


def wait_until_well(db) -> None:
    def are_replicated() -> bool:
        survivals = map(survival_of, claims(db, retained=False))
        return all(each and each.reason == Reason.REPLICATED for each in survivals)

    wait_for(are_replicated, "both claims would survive their nodes")
    wait_for(lambda: all(map(serves, db.cluster.site.addresses.values())), "every node serves the application")


def gather_on(db, node: str, *apps: str) -> None:
    others = sorted(db.cluster.site.addresses.keys() - {node})
    for app in (app for app in apps if {*pods_of(db, app).values()} != {node}):
        db.kubectl("cordon", *others)
        db.kubectl("delete", "pod", f"-lapp={app}", "--grace-period=1")
        wait_for(lambda: {*pods_of(db, app).values()} == {node}, f"{app} is on {node}")  # noqa: B023
    db.kubectl("uncordon", *others)


def survive(db, dead: str) -> None:
    cluster, front_ends = db.cluster, pods_of(db, "web")
    db.kubectl("exec", *front_ends, "--", "perl", "-e", 'mkdir "/cache/kept"')
    wait_until_well(db)
    note(f"{dead} dies: {[pods_of(db, app) for app in APPS]}, and the leader is on {cluster.leader()}")
    address = next(address for node, address in cluster.site.addresses.items() if node != dead)

    cluster.power("kill", dead)
    died = time.monotonic()
    wait_for(lambda: serves(address), "the application serves again", 200)  # Kubernetes would take six minutes
    note(f"it was down for {time.monotonic() - died:.1f} s, until {format_time(utc_now())}")
    events = cluster.get("events", "-A", "--sort-by=.metadata.creationTimestamp")["items"][-40:]
    for each in events:
        note(f"{each['metadata']['creationTimestamp']} {each['involvedObject']['name']} {each['reason']}")

    cluster.power("start", dead)
    wait_for(lambda: not cluster.get("node", dead)["spec"].get("taints"), "the node takes Pods again")
    wait_for(lambda: pods_of(db, "web") == front_ends, "only the original front end is left")
    db.kubectl("exec", *front_ends, "--", "perl", "-e", 'exit !-d "/cache/kept"')


def test_the_application_serves_after_the_death_of_the_node_that_has_everything(db):
    """It also leads the controller managers and the schedulers, and has the API's address if that is virtual."""
    site = db.cluster.site
    holders = zip(site.addresses, site.on_hosts("ip -o -4 address show scope global"), strict=True)
    api = urlsplit(site.kubectl("config", "view", "-ojsonpath={.clusters[0].cluster.server}")).hostname
    node = next((name for name, addresses in holders if f" {api}/" in addresses), db.cluster.leader())
    site.on_hosts("systemctl stop kube-controller-manager kube-scheduler", without=node)
    for lease in ("kube-controller-manager", "kube-scheduler"):
        wait_for(lambda: db.cluster.leader(lease) == node, f"{node} has the Lease {lease}")  # noqa: B023
    site.on_hosts("systemctl start kube-controller-manager kube-scheduler", without=node)
    gather_on(db, node, *APPS)
    db.kubectl("rollout", "status", "deployment/web", "--timeout=120s")
    survive(db, node)


def test_a_full_quota_counts_neither_a_lost_front_end_nor_the_writes_that_a_returning_node_keeps(db):
    def used() -> str:
        return db.cluster.get("quota", "full", "-n", db.namespace)["status"].get("used", {}).get("requests.storage")

    wait_until_well(db)
    size = sum(
        Quantity.parse(claim["spec"]["resources"]["requests"]["storage"]).value for claim in claims(db, retained=False)
    )
    gather_on(db, db.pod_node, "web")
    db.kubectl("rollout", "status", "deployment/web", "--timeout=120s")
    db.kubectl("create", "quota", "full", f"--hard=requests.storage={size},pods={len(APPS)}")
    before = len(claims(db, retained=True))
    with db.writing(*db.cluster.site.addresses):
        survive(db, db.pod_node)
    wait_for(lambda: len(claims(db, retained=True)) > before, "the last writes are in a retained claim")
    wait_until_well(db)
    wait_for(lambda: Quantity.parse(used() or "0").value == size, "the quota counts only the application's claims")
    db.kubectl("delete", "quota", "full")


def test_the_application_serves_after_the_death_of_a_node_with_only_its_front_end(db):
    with_data = {node for app in ("db", "files") for node in pods_of(db, app).values()}
    gather_on(db, node := min(db.cluster.site.addresses.keys() - with_data), "web")
    db.kubectl("rollout", "status", "deployment/web", "--timeout=120s")
    before = pods_of(db, "web")
    db.cluster.site.on_hosts("systemctl stop kubelet", only=node)
    wait_for(lambda: not is_ready(db.cluster.get("node", node)), "Kubernetes has noticed the stopped kubelet")
    assert pods_of(db, "web") == before
    db.cluster.site.on_hosts("systemctl start kubelet", only=node)
    wait_for(lambda: not db.cluster.get("node", node)["spec"].get("taints"), "the kubelet is back")
    survive(db, node)
