"""
Drills find what would make a recovery fail, and Patroni's replica takes over from a lost site, on two real clusters.

All applications are deployed first, so that their drills run at the same time.
"""

import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import subprocess
import threading
import time
from collections.abc import Iterator

import pytest
import yaml

from cluster.api.drill_dns import SERVICE
from cluster.clock import utc_now
from cluster.data.backups.isolation.objects import namespace_name
from cluster.machinery.timestamps import format_time
from cluster.snapshots.s3 import new_client
from tests.docs.guides import ROOT, Terminal
from tests.fakes.oci_images import layer_archive
from tests.machines.conftest import BIN, WEB, Kubectl, Operator, address_of, operator as operator, run
from tests.package_layers import layer_file
from tests.ports import free_port
from tests.s3_server import ACCESS, BUCKET
from tests.soak.guestbook import Site, wait_until
from tests.soak.postgresql import PATRONI_LAYER, PROGRAMS
from tests.soak.states import data_in
from tests.tutorial_services import tutorial_services

pytestmark = pytest.mark.timeout(1200)
NAME, PAGE, IMAGE = "drills", "replicated-databases", "hanse.local/patroni:3"
EAST, WEST = f"{NAME}-east", f"{NAME}-west"
NOTES = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: notes}}
spec:
  serviceName: notes
  selector: {{matchLabels: {{app: notes}}}}
  template:
    metadata: {{labels: {{app: notes}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: "{WEB}"
        envFrom: [{{secretRef: {{name: token}}}}]
        readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 2, timeoutSeconds: 20}}
        volumeMounts: [{{name: data, mountPath: /www/data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{storageClassName: local, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: notes}}
spec: {{selector: {{app: notes}}, ports: [{{port: 80}}]}}
"""
TOKEN = ("create", "secret", "generic", "token", "--from-literal=TOKEN=a")


@dataclasses.dataclass
class Sites:
    operator: Operator
    terminal: Terminal
    folder: pathlib.Path
    east: Site
    west: Site
    repository: str

    @property
    def federation(self) -> Kubectl:
        return Kubectl(self.operator.home / "federations" / NAME / "kubeconfig")

    @property
    def bucket(self) -> str:
        return self.repository.removeprefix("s3:").removesuffix(f"/{BUCKET}")

    def report(self):
        done = run([str(BIN / "federate"), "status", NAME, "--json"], env=self.operator.env)
        return json.loads(done.out.splitlines()[-1])

    def data(self, namespace):
        return data_in(self.federation, namespace)

    def prepare(self, api, namespace):
        api.kubectl("create", "namespace", namespace)
        api.kubectl(
            "create",
            "secret",
            "generic",
            "repository",
            "-n",
            namespace,
            f"--from-env-file={self.folder}/repository.env",
        )

    def schedule(self, check):
        spec = {"schedule": "@every 24h", "repository": {"url": self.repository, "secretName": "repository"}}
        spec["drill"] = {
            "schedule": "@every 24h",
            "timeoutSeconds": 300,
            "check": {"image": WEB, "command": ["sh", "-exc", check]},
        }
        return {
            "apiVersion": "backup.hanse.io/v1alpha1",
            "kind": "BackupSchedule",
            "metadata": {"name": "notes"},
            "spec": spec,
        }

    def describe(self) -> None:
        print(self.terminal.run("federate status prod || true; federate service-gateway || true"))
        print(self.federation.try_kubectl("get", "dataoperations", "-A", "-oyaml").out)
        for site in (self.east, self.west):
            for command in (
                ("get", "pods,persistentvolumeclaims,backupschedules,drills,serviceimports", "-A", "-owide"),
                ("logs", "db-0", "-n", "db", "--tail=30"),
                ("logs", "db-0", "-n", "db", "--tail=20", "--previous"),
                ("get", "events", "-A", "--field-selector=type=Warning"),
            ):
                done = site.try_kubectl(*command, "--request-timeout=5s")
                print(site.name, done.out[-6000:], done.err[-300:])
        for log in sorted(self.federation.kubeconfig.parent.rglob("*controller*.log")):
            print("\n".join([line for line in log.read_text().splitlines() if ".informer " not in line][-30:]))


def apply(api, namespace, *objects):
    api.kubectl("apply", "-n", namespace, "-f-", stdin=yaml.safe_dump_all(objects))


@pytest.fixture(scope="module")
def sites(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    folder = tmp_path_factory.mktemp("sites")
    layer = layer_file(operator.home / "cache", PATRONI_LAYER).read_bytes()
    (folder / "image.tar").write_bytes(layer_archive(IMAGE, layer, path=f"{PROGRAMS}:/usr/bin:/bin"))
    (folder / "inventory.yaml").write_text("image_archives: [image.tar]\n")
    manifest = (ROOT / "docs/examples/patroni.yaml").read_text().replace("registry.example.com/patroni:3", IMAGE)
    (folder / "patroni.yaml").write_text(manifest.replace("[east", f"[{EAST}").replace("west]", f"{WEST}]"))
    replacements = {
        r"federate (join|data \w+)": r"\g<0> --federation prod",  # the machine may have several
        r"\b(east|west)\b": rf"{NAME}-\1",
        r"\bprod\b": NAME,
    }
    terminal = operator.terminal(folder, replacements)

    def create(name: str) -> Site:
        done = operator.provision(
            "cluster", name, "--nodes=1", "--no-monitoring", "--no-merge", f"--inventory={folder}/inventory.yaml"
        )
        assert done.code == 0, done.err + done.out
        path = operator.home / "clusters" / name / "kubeconfig"
        return Site(path, name, address_of(Kubectl(path).get("nodes")["items"][0]))

    with contextlib.ExitStack() as stack:
        for name in (EAST, WEST):
            stack.callback(operator.provision, "destroy", name, "--purge")
        stack.callback(run, [str(BIN / "federate"), "destroy", NAME, "--yes"], env=operator.env)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            created = pool.map(create, (EAST, WEST))
            terminal.run(
                f"federate init prod --dns-zone fed.example.com --secure-port {free_port()} --dns-port {free_port()}"
            )
            east, west = created
        services = stack.enter_context(tutorial_services(folder, "127.0.0.1:9"))
        terminal.run(
            """
            . ./services.env
            for site in east west; do federate join $site --kubeconfig $HANSE_HOME/clusters/$site/kubeconfig; done
            export KUBECONFIG=$HANSE_HOME/federations/prod/kubeconfig
            kubectl wait clusters --all --for=condition=Ready --timeout=2m
            """
        )
        print(f"{time.strftime('%X')} the clusters and the federation exist", flush=True)
        yield Sites(operator, terminal, folder, east, west, services.repository)


@pytest.fixture(scope="module", autouse=True)
def applications(sites: Sites) -> None:
    federation, notes = sites.federation, list(yaml.safe_load_all(NOTES))
    sites.terminal.follow(PAGE, "Run PostgreSQL with Patroni")
    policy = next(yaml.safe_load_all((sites.folder / "patroni.yaml").read_text()))
    policy["spec"]["failover"] = {"data": {"backupSchedule": "notes", "objectives": {"recoverySeconds": 5}}}
    del policy["spec"]["resourceSelectors"][-1]
    for namespace in ("complete", "lacks-secret", "lacks-image"):
        sites.prepare(federation, namespace)
        if namespace == "lacks-secret":
            wait_until(lambda: sites.east.try_kubectl(*TOKEN, "-n", "lacks-secret").code == 0, "only east has a Secret")
        else:
            federation.kubectl(*TOKEN, "-n", namespace)
        schedule = sites.schedule("curl -sS -m 10 http://notes/")
        schedule["spec"]["schedule"] = "@every 1m"
        apply(federation, namespace, policy, schedule, *notes)
    registry = {"component": "Registry", "operator": "replace", "value": "127.0.0.1:9"}
    rule = {"targetCluster": {"clusterNames": [WEST]}, "overriders": {"image": [registry]}}
    apply(federation, "lacks-image", {**policy, "kind": "OverridePolicy", "spec": {"overrideRules": [rule]}})

    instant = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "instant"}}
    instant |= {"provisioner": "local.hanse.io", "parameters": {"backing": "btrfs"}}
    for site in (sites.east, sites.west):
        apply(site, "default", instant | {"volumeBindingMode": "WaitForFirstConsumer"})
    sites.prepare(federation, "warm")
    federation.kubectl(*TOKEN, "-n", "warm")
    policy["spec"]["failover"]["data"]["warmStandby"] = {}
    schedule = sites.schedule('test "$(curl -sS -m 10 http://notes/data/note)" = copied')
    schedule["spec"]["schedule"] = "@every 1m"
    warm = yaml.safe_load_all(NOTES.replace("storageClassName: local", "storageClassName: instant"))
    apply(federation, "warm", policy, schedule, *warm)

    sites.prepare(sites.east, "local")
    sites.east.kubectl("label", "namespace", "local", "pod-security.kubernetes.io/enforce=baseline")
    sites.east.kubectl(*TOKEN, "-n", "local")
    notes[1]["spec"] |= {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30180}]}
    apply(sites.east, "local", *notes)
    for command in (
        ("quota", "pods", "--hard=pods=5"),
        ("cronjob", "mail", f"--image={WEB}", "--schedule=0 0 1 1 *"),
        ("ingress", "notes", "--rule=notes.example.com/*=notes:80"),
    ):
        sites.east.kubectl("create", *command, "-n", "local")


@pytest.fixture(autouse=True)
def described(sites: Sites, request: pytest.FixtureRequest) -> Iterator[None]:
    failed = request.session.testsfailed
    yield
    if request.session.testsfailed > failed:
        sites.describe()


def local_result(sites: Sites, after=None):
    def result():
        found = sites.east.try_kubectl("get", "drill/notes", "-n", "local", "-ojsonpath={.status.lastResult}").out
        return json.loads(found) if found else None

    wait_until(lambda: result() not in (None, after), "the drill has ended", timeout=200)
    return result()


def test_a_single_cluster_drills_its_backup_apart_from_production(sites: Sites) -> None:
    east, temporary = sites.east, namespace_name("local")
    east.kubectl("rollout", "status", "statefulset/notes", "-n", "local", "--timeout=200s")
    east.kubectl("exec", "notes-0", "-n", "local", "--", "sh", "-c", "echo saved >/www/data/note")
    production = east.get("pod/notes-0", "-n", "local")
    check = f"""
        for host in notes notes.local.svc.cluster.local; do
          test "$(curl -sS -m 10 http://$host/data/note)" = saved
        done
        grep '^127.0.0.1.*notes.example.com' /etc/hosts
        for url in http://{production["status"]["podIP"]} http://{east.address}:30180 {sites.bucket}; do
          if curl -sS -m 5 $url; then echo $url is reachable; exit 1; fi
        done
    """
    apply(east, "local", sites.schedule(check))

    wait_until(lambda: "drill-check" in east.try_kubectl("get", "pods", "-n", temporary).out, "the check runs", 200)
    kinds = "services,ingresses,cronjobs,backupschedules,resourcequotas,secrets"
    objects = {(obj["kind"], obj["metadata"]["name"]): obj for obj in east.get(kinds, "-n", temporary)["items"]}
    assert objects.keys() == {
        ("Service", "notes"),
        ("Service", SERVICE),
        ("ResourceQuota", "pods"),
        ("Secret", "token"),
    }
    assert objects["Service", "notes"]["spec"]["type"] == "ClusterIP"
    assert east.get("namespace", temporary)["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "baseline"
    passed = local_result(sites)
    assert passed["result"] == "Passed", passed
    print(east.kubectl("get", "drills", "-n", "local"))
    assert east.get("pod/notes-0", "-n", "local")["metadata"]["uid"] == production["metadata"]["uid"]


def test_a_drill_finds_a_damaged_repository_and_leaves_nothing(sites: Sites) -> None:
    east, temporary, passed = sites.east, namespace_name("local"), local_result(sites)
    storage = new_client(sites.bucket, ACCESS)
    for pack in storage.list_objects_v2(Bucket=BUCKET, Prefix="local/data/")["Contents"]:
        storage.put_object(Bucket=BUCKET, Key=pack["Key"], Body=bytes(pack["Size"]))
    east.kubectl(
        "patch", "backupschedule/notes", "-n", "local", "--type=merge", '-p={"spec":{"drill":{"request":"2"}}}'
    )
    failed = local_result(sites, after=passed)
    print(failed["message"])
    assert failed["result"] == "Failed"
    assert "damaged" in failed["message"]

    status = sites.operator.provision("status", EAST).out
    assert "Drill local/notes last recovered the application at" in status
    wait_until(lambda: "ApplicationDrillFailed" in sites.operator.provision("status", EAST).out, "the status says so")
    wait_until(lambda: temporary not in east.kubectl("get", "namespaces,persistentvolumes"), "the drill left nothing")


def test_a_standby_drills_what_a_failover_would_run_and_finds_a_missing_secret_and_image(sites: Sites) -> None:
    def drill(namespace):
        return (sites.data(namespace).get("drills") or [{}])[0]

    for namespace in ("complete", "lacks-secret", "lacks-image"):
        wait_until(lambda namespace=namespace: "time" in drill(namespace), f"{namespace} was drilled", timeout=200)
    print(sites.terminal.run("federate status prod || true"))

    assert "error" not in drill("complete")
    assert "StatefulSet notes needs Secret token" in drill("lacks-secret")["error"]
    assert "cannot get the image 127.0.0.1:9/web:1" in drill("lacks-image")["error"]
    problems = {(problem["kind"], problem["subject"]) for problem in sites.report()["problems"]}
    assert {("DrillFailed", "lacks-secret/notes"), ("DrillFailed", "lacks-image/notes")} <= problems
    assert ("ObjectiveMissed", "complete/notes") in problems
    assert ("DrillFailed", "complete/notes") not in problems
    sites.federation.kubectl("delete", "namespace", "complete", "lacks-secret", "lacks-image", "--wait=false")


def test_a_warm_standby_drills_a_clone_of_its_copy(sites: Sites) -> None:
    sites.east.kubectl("exec", "notes-0", "-n", "warm", "--", "sh", "-c", "echo copied >/www/data/note")
    written = format_time(utc_now())
    try:
        wait_until(lambda: sites.data("warm").get("standby", {}).get("time", "") > written, "the note is copied", 60)
        request = '-p={"spec":{"drill":{"request":"2"}}}'
        sites.federation.kubectl("patch", "backupschedule/notes", "-n", "warm", "--type=merge", request)
        wait_until(lambda: "recovery" in sites.data("warm")["drills"][0], "the drill has passed", 90)
        print(recovery := sites.data("warm")["drills"][0]["recovery"])
        assert recovery["source"] == "StandbyCopy"
    finally:
        print(sites.data("warm"))
        sites.federation.kubectl("delete", "namespace", "warm", "--wait=false")


def query(site: Site, sql: str) -> str | None:
    done = site.try_kubectl("exec", "db-0", "-n", "db", "--request-timeout=20s", "--", "psql", "-qtAc", sql)
    return done.out.strip() if done.code == 0 else None


@contextlib.contextmanager
def committing(site: Site) -> Iterator[dict[int, float]]:
    """Commit ten rows a second. Yield when each acknowledgement has reached this machine."""
    script = (
        'n=0; while n=$((n + 1)); do echo "insert into entries values ($n) returning n;"; sleep 0.1; done | psql -qtA'
    )
    argv = [
        site.kubectl_binary,
        f"--kubeconfig={site.kubeconfig}",
        "exec",
        "db-0",
        "-n",
        "db",
        "--",
        "sh",
        "-c",
        script,
    ]
    acknowledged: dict[int, float] = {}
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as client:

        def read() -> None:
            for line in client.stdout:
                acknowledged[int(line)] = time.time()

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield acknowledged
        finally:
            client.kill()
            reader.join()


def test_a_lost_site_loses_at_most_two_seconds_of_commits_and_returns_as_a_replica(sites: Sites) -> None:
    east, west = sites.east, sites.west

    def is_fresh(site: Site) -> bool:
        return [(entry["cluster"], entry.get("isFresh")) for entry in sites.data("db").get("replicas", ())] == [
            (site.name, True)
        ]

    wait_until(lambda: is_fresh(west), "the replica in west is fresh", timeout=120)
    assert query(east, "create table entries (n int primary key)") is not None
    assert query(west, "select pg_is_in_recovery()") == "t"

    with committing(east) as acknowledged:
        wait_until(lambda: len(acknowledged) > 100, "the primary commits", timeout=60)
        sites.terminal.run("provision machines kill east east-1")
    lost_at = max(acknowledged.values())
    wait_until(lambda: query(west, "insert into entries values (0)") is not None, "west accepts writes", timeout=200)
    downtime = time.time() - lost_at
    sites.terminal.run("provision machines start east east-1")

    kept = set(map(int, query(west, "select n from entries").split()))
    lost = sorted(acknowledged.keys() - kept)
    seconds = lost_at - acknowledged[lost[0] - 1] if lost else 0
    print(
        f"Lost {len(lost)} of {len(acknowledged)} commits, {seconds:.2f} s; west accepted writes after {downtime:.0f} s"
    )
    assert len(lost) <= 20, "two seconds have at most this many commits"

    wait_until(lambda: is_fresh(east), "east is a fresh replica", timeout=300)
    assert query(west, "insert into entries values (-1)") is not None
    wait_until(lambda: query(east, "select min(n), pg_is_in_recovery() from entries") == "-1|t", "east follows", 60)
    wait_until(lambda: not sites.data("db").get("holds"), "the database could fail over again", 60)
    print(sites.terminal.run("federate status prod || true"))
    (summary,) = (entry for entry in sites.report()["data"] if entry["namespace"] == "db")
    assert (summary["cluster"], summary["state"]) == (WEST, "Protected")
    assert summary["lastRestore"]["replicaTime"]
    assert summary["objectives"]["recovery"]["source"] == "the last failover"
    assert [claim.startswith("data-db-0-before-") for claim in summary["unmergedWrites"][0]["claims"]] == [True]
