"""The node autoscaler on local machines, and on the masters of simulated clouds whose instances are real hosts."""

import contextlib
import pathlib
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator

import boto3
import pytest

from provisioner.actions.autoscaler.delegation import SSH_KEY
from provisioner.actions.autoscaler.local_service import log_file, running_process
from provisioner.actions.describe import describe_record
from provisioner.journal import Journal
from provisioner.sharing.replicas import DIRECTORY
from tests.clouds.model import OPERATOR
from tests.kill_points.site import Site
from tests.long_runs import long_run
from tests.machines.conftest import WEB
from tests.machines.instances import booted
from tests.machines.simulated_clouds import (
    Aws,
    aws as aws,
    cloud as cloud,
    hetzner as hetzner,
    instances_of,
    person as person,
)
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(2700)]
NAME = "scaled"
TIMEOUT = 600  # seconds
INVENTORY = "{node_autoscaler: {scale_down_seconds: 10, repair_seconds: 5}, pools: {web: {max: 2}}}"

DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {name: NAME}}
  template:
    metadata: {labels: {name: NAME, app: APP}}
    spec:
      PLACEMENT
      terminationGracePeriodSeconds: 8
      containers:
      - name: web
        image: IMAGE
        readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 2, timeoutSeconds: 10}
        lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
"""
IN_POOL = "nodeSelector: {hanse.io/pool: web}"
PREFERS_POOL = (
    "affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: "
    "[{weight: 100, preference: {matchExpressions: [{key: hanse.io/pool, operator: Exists}]}}]}}"
)


def deploy(site: Site, name: str, app: str, placement: str = "") -> None:
    manifest = DEPLOYMENT.replace("NAME", name).replace("APP", app).replace("PLACEMENT", placement)
    site.kubectl("apply", "-f", "-", stdin=manifest.replace("IMAGE", WEB))


def wait_until(condition: Callable[[], object], what: str) -> None:
    def slowly() -> object:
        return condition() or time.sleep(2)

    eventually(slowly, what, timeout=TIMEOUT)
    print(f"{time.strftime('%X')} {what}", flush=True)


def wait_for_pod(site: Site, name: str, node: str) -> None:
    def is_ready() -> bool:
        pods = site.objects("pods", f"--selector=name={name}", f"--field-selector=spec.nodeName={node}")
        return any(status["ready"] for pod in pods for status in pod["status"].get("containerStatuses", ()))

    wait_until(is_ready, f"Pod {name} on {node}")


def grow_repair_and_shrink(
    site: Site, machines: Callable[[], int], kill_autoscaler: Callable[[], None], kill_member: Callable[[], None]
) -> None:
    """No Pod of the Service is on the machine that is killed, whose requests no autoscaler could save."""
    master = site.objects("nodes")[0]["status"]["addresses"][0]["address"]
    deploy(site, "first", "web")
    site.kubectl("create", "service", "nodeport", "web", "--tcp=80", "--node-port=30080")
    wait_for_pod(site, "first", f"{NAME}-1")
    with requests_to(site, master) as lost:
        deploy(site, "batch", "batch", IN_POOL)
        wait_until(lambda: machines() == 2, "a new machine")
        kill_autoscaler()
        wait_for_pod(site, "batch", f"{NAME}-web-1")
        assert site.objects("events", "--field-selector=reason=TriggeredScaleUp")
        # A command waits for the autoscaler, finds its node as it would have installed it, and keeps the pool's size.
        reconciled = site.must("cluster", NAME, "--no-merge")
        assert "Nothing to do" in reconciled.out, reconciled.err

        kill_member()
        wait_for_pod(site, "batch", f"{NAME}-web-2")
        deploy(site, "second", "web", PREFERS_POOL)
        wait_for_pod(site, "second", f"{NAME}-web-2")
        assert machines() == 2
        print(site.must("pools", "list", NAME).out)

        site.kubectl("delete", "deployment/batch")
        wait_until(lambda: len(site.objects("nodes")) == 1, "an empty pool")
        wait_for_pod(site, "second", f"{NAME}-1")
    assert (lost, machines()) == ([], 1)
    assert "Nothing to do" in site.must("cluster", NAME, "--no-merge").out
    assert site.state.read_record().pools.members == ()
    assert [entry for entry in Journal(site.state.journal).entries() if "-web-" in entry.name] == []


def ssh(site: Site, address: str, script: str, key: pathlib.Path | None = None) -> list[str]:
    cloud, home = site.state.read_record().cloud, site.state
    user, script = cloud.user if cloud else "root", shlex.join(["sh", "-c", script])
    login = [
        "-Fnone",
        "-oBatchMode=yes",
        "-i",
        str(key or home.ssh_key),
        f"-oUserKnownHostsFile={home.known_hosts}",
        f"{user}@{address}",
    ]
    return ["ssh", *login, script if user == "root" else f"sudo {script}"]


REQUESTS = """
import http.client, select, sys
answered, lost = 0, []
while not select.select([sys.stdin], [], [], 0.2)[0]:
    try:
        connection = http.client.HTTPConnection(sys.argv[1], 30080, timeout=20)
        connection.request("GET", "/")
        assert connection.getresponse().status == 200
        answered += 1
        if answered == 1:
            print("serving", flush=True)
    except Exception as error:
        lost += [repr(error)] if answered else []
print(answered, *lost, sep="\\n")
"""


@contextlib.contextmanager
def requests_to(site: Site, master: str) -> Iterator[list[str]]:
    """Collect the requests that fail, without retries. They come from the master, because a cloud has a firewall."""
    argv, lost = ssh(site, reached_at(site), shlex.join(["python3", "-c", REQUESTS, master])), []
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout.readline() == "serving\n"
        yield lost
        answered, *lost[:] = client.communicate()[0].splitlines()
    print(f"{answered} requests were answered")


def keys_of(site: Site) -> list[pathlib.Path]:
    return [site.state.ssh_key, site.state.path / SSH_KEY]


def reached_at(site: Site) -> str:
    return describe_record(site.state, site.state.read_record()).masters[0].reached_at


@pytest.fixture
def inventory(tmp_path: pathlib.Path) -> str:
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    return f"--inventory={tmp_path / 'inventory.yaml'}"


def test_a_pool_of_local_machines_grows_is_repaired_and_shrinks(operator, inventory):
    site = Site(operator.home, NAME)

    def kill_autoscaler() -> None:
        service = running_process(site.state)
        for process in (service, *service.children()):
            process.kill()
        eventually(lambda: not site.state.lock_holder() and running_process(site.state) != service, "their end")
        site.must("machines", "start", NAME, f"{NAME}-1")  # without systemd, the next command starts the service

    site.provision("destroy", NAME, "--purge")
    try:
        site.must("cluster", NAME, "--nodes=1", inventory, "--no-merge")
        grow_repair_and_shrink(
            site,
            lambda: len(list(site.state.machines.iterdir())),
            kill_autoscaler,
            lambda: site.must("machines", "kill", NAME, f"{NAME}-web-1"),
        )
    finally:
        print(log_file(site.state).read_text() if log_file(site.state).exists() else "")
        site.must("destroy", NAME, "--purge")


def test_the_masters_of_a_cloud_cluster_grow_repair_and_shrink_a_pool(person, cloud, inventory, monkeypatch, tmp_path):
    monkeypatch.setenv("HCLOUD_AUTOSCALER_TOKEN", "for-the-autoscaler")
    before, site, hosts = cloud.left(), Site(person.home, NAME), instances_of(person, NAME, cloud)

    def on_master(script: str) -> str:
        return subprocess.run(ssh(site, reached_at(site), script), capture_output=True, text=True, check=True).stdout

    def log_in(key: pathlib.Path) -> str:
        argv = ssh(site, reached_at(site), "id", key)
        return subprocess.run(argv, input="id\n", capture_output=True, text=True, check=False).stderr

    with booted(hosts):
        site.must(
            "cluster",
            NAME,
            *cloud.options,
            f"--network={hosts.network}",
            f"--admin-cidr={OPERATOR}/32",
            "--nodes=1",
            inventory,
            "--no-merge",
        )
        masters = cloud.running()
        stolen = [shutil.copy(key, tmp_path / str(number)) for number, key in enumerate(keys_of(site))]
        assert "can only read and write the state" in log_in(stolen[1])
        site.must("nodes", "rotate-key", NAME)
        assert all("Permission denied" in log_in(key) for key in stolen)
        try:
            grow_repair_and_shrink(
                site,
                lambda: len(cloud.running()),
                lambda: on_master("systemctl kill --signal=KILL node-autoscaler"),
                lambda: hosts.cut(cloud.running() - masters),
            )
        finally:
            print(on_master("journalctl --no-pager -u node-autoscaler"))
        keys = on_master(f"cd {DIRECTORY}/clusters/{NAME}/pki && find . -name '*.key'")
        assert sorted(keys.split()) == ["./admin.key", "./ca.key"]

        site.must("pools", "update", NAME, "web", "--no-autoscaling")
        assert on_master(f"ls -d {DIRECTORY} /etc/systemd/system/node-autoscaler.service 2> /dev/null || true") == ""
        assert not isinstance(cloud, Aws) or boto3.client("iam").list_users()["Users"] == []
        site.must("destroy", NAME, "--purge")
        assert cloud.left() == before
