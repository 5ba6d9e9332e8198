"""
Two clusters in two regions form a federation whose control plane runs on three hosts and tolerates a host failure.

An application is created once, runs in both clusters, and its DNS name resolves to both. A failed cluster is removed
from DNS and its replicas move; after recovery it returns without flapping. Uses five additional machines, or eight in
long runs.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from federation.trial import NODE_PORT, REPLICAS, Region, Trial, TrialError
from tests.helm_programs import helm_program
from tests.long_runs import long_run
from tests.machines.conftest import BIN, KEEP, WEB, Operator, run, run_runbook
from tests.machines.federated import (
    EAST,
    QUICK_FAILOVER,
    WEST,
    Answers,
    addresses,
    cut_off,
    describe_after_failure as describe_after_failure,
    federate,
    is_spread,
    member,
    servers,
)
from tests.machines.other_releases import other_release
from tests.machines.resolving_client import requesting
from tests.waiting import eventually

CHART = pathlib.Path(__file__).parents[1] / "charts" / "shop"
WIKI = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: pages}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: wiki}}
spec:
  selector: {{matchLabels: {{app: wiki}}}}
  template:
    metadata: {{labels: {{app: wiki}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{{name: web, image: "{WEB}", volumeMounts: [{{name: pages, mountPath: /data}}]}}]
      volumes: [{{name: pages, persistentVolumeClaim: {{claimName: pages}}}}]
"""


@pytest.fixture(scope="module", autouse=True)
def destroy_afterwards(trial: Trial) -> Iterator[None]:
    """These tests break the shared federation, so they are the last that use it."""
    yield
    if not KEEP:
        trial.destroy()


def page_of(address: str) -> bytes:
    """Return the application's page from a node, or nothing if the node does not serve it yet."""
    url = f"http://{address}:{NODE_PORT}/cgi-bin/index.cgi"
    with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=5) as page:
        return bytes(page.read())
    return b""


def test_an_application_that_is_created_once_runs_in_both_regions(trial: Trial) -> None:
    # `Trial.up` waits only for one ready Pod in each region, and not for the name servers or kube-proxy.
    eventually(lambda: sum(trial.replicas().values()) == REPLICAS, "all replicas are ready")
    assert all(count > 0 for count in trial.replicas().values()), trial.replicas()
    for server in servers(trial):
        responses = Answers(trial, server)
        eventually(lambda responses=responses: responses.now() == {EAST.name, WEST.name}, f"{server} has both regions")
        assert responses.records().rrset.ttl <= 5
    for record in responses.records():
        assert b"hello from web-" in eventually(lambda record=record: page_of(str(record)), f"{record} serves the page")
    nodes = json.loads(trial.kubectl("get", "nodes", "-o", "json"))["items"]
    places = {node["metadata"]["labels"]["topology.kubernetes.io/zone"] for node in nodes}
    assert places == {EAST.zone, WEST.zone}


def test_repeated_init_changes_nothing(trial: Trial) -> None:
    again = json.loads(trial.federate("init", trial.name, "--json"))
    assert again["changes"] == 0


def test_kubectl_and_helm_see_one_application(trial: Trial) -> None:
    trial.kubectl("rollout", "status", "deployment/web", "--timeout=90s")
    trial.kubectl("scale", "deployment/web", "--replicas=6")
    trial.kubectl("wait", "deployment/web", "--for=jsonpath={.status.readyReplicas}=6", "--timeout=90s")
    trial.kubectl("scale", "deployment/web", f"--replicas={REPLICAS}")
    environment = {"HOME": str(trial.home), "KUBECONFIG": str(trial.kubeconfig), "PATH": os.environ["PATH"]}
    helm = str(helm_program("4.3"))
    install = [helm, "install", "shop", str(CHART), "-n", "shop", "--create-namespace", "--wait", "--timeout=90s"]
    done = run(install, env=environment)
    assert done.code == 0, done.err + done.out
    pods = json.loads(trial.kubectl("get", "pods", "-n", "shop", "-o", "json"))["items"]
    assert {pod["metadata"]["labels"]["federation.hanse.io/cluster"] for pod in pods} == {EAST.name, WEST.name}
    done = run([helm, "uninstall", "shop", "-n", "shop", "--wait", "--timeout=60s"], env=environment)
    assert done.code == 0, done.err + done.out


def test_commands_show_the_federation(trial: Trial, tmp_path: pathlib.Path) -> None:
    rows = [line.split()[:2] for line in federate(trial, "get", "deployments").splitlines()]
    assert rows[1:] == [["web", EAST.name], ["web", WEST.name]]
    assert trial.federate("kubeconfig", trial.name) == trial.kubeconfig.read_text()
    assert "Token, valid for" in trial.federate("ui", trial.name)
    eventually(lambda: "No changes" in federate(trial, "dns", "status", "--pending"), "the zone is up to date")
    trial.federate("grafana", trial.name, f"--output={tmp_path / 'grafana'}")
    assert list(tmp_path.rglob("*.json"))


QUICKLY = ("--drain-seconds=0", "--soak-seconds=1")


def versions(trial: Trial) -> dict[str, str]:
    clusters = json.loads(trial.kubectl("get", "clusters", "-o", "json"))["items"]
    return {cluster["metadata"]["name"]: cluster["status"]["kubernetesVersion"][1:5] for cluster in clusters}


@contextlib.contextmanager
def draining_in_turn(trial: Trial, folder: pathlib.Path, *drained: Region) -> Iterator[None]:
    """Check that the block drains these members in this order, loses no request and replaces no Pod."""
    eventually(lambda: is_spread(trial), "both clusters serve", timeout=120)
    everywhere = {*addresses(trial, EAST.name), *addresses(trial, WEST.name)}
    without = [everywhere - {*addresses(trial, region.name)} for region in drained]

    def containers() -> set[str]:
        pods = json.loads(trial.kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
        staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        return {pod["status"]["containerStatuses"][0]["containerID"] for pod in staying}

    before = containers()
    with requesting(folder, trial.name_servers(), trial.service_name, page_of) as requests:
        yield
        eventually(lambda: requests.answers[-1] == everywhere, "the resolver has both clusters again")
    print(requests)
    assert (requests.lost, requests.answered > 0) == (0, True)
    assert [answer for answer in requests.answers if answer != everywhere] == without
    assert containers() == before


def test_a_member_is_drained_while_its_version_changes_and_a_killed_run_resumes(
    trial: Trial, operator: Operator, tmp_path: pathlib.Path
) -> None:
    """The later tests run with members of two versions."""
    arguments = ("upgrade", trial.name, f"--member={WEST.name}", "--kubernetes=1.36", *QUICKLY)

    with draining_in_turn(trial, tmp_path, WEST):
        environment = {**os.environ, **operator.env}
        with subprocess.Popen([BIN / "federate", *arguments], env=environment, stderr=subprocess.PIPE) as first:
            is_halfway = any(b"select Kubernetes 1.36 for the API servers" in line for line in first.stderr)
            first.kill()
        assert trial.serving() == {EAST.name}
        assert f"Cluster {WEST.name} was upgraded." in trial.federate(*arguments)

    assert is_halfway
    assert versions(trial) == {EAST.name: "1.37", WEST.name: "1.36"}


@long_run
@pytest.mark.timeout(3600)
def test_the_fleet_is_upgraded_without_losing_a_request(
    trial: Trial, operator: Operator, tmp_path: pathlib.Path
) -> None:
    trial.federate("upgrade", trial.name, "--members", "--kubernetes=1.36", *QUICKLY)
    assert json.loads(trial.kubectl("get", "--raw", "/version"))["minor"] == "36"
    changes = {"site-packages/cluster/kubelet/__main__.py": "raise SystemExit('broken on purpose')\n"}
    broken = other_release(operator, tmp_path, "broken", changes)

    with (
        draining_in_turn(trial, tmp_path, EAST),
        pytest.raises(TrialError, match="east failed, and it was rolled back"),
    ):
        trial.federate("upgrade", trial.name, "--members", "--kubernetes=1.37", f"--to={broken}", *QUICKLY)
    assert set(versions(trial).values()) == {"1.36"}

    with draining_in_turn(trial, tmp_path, EAST, WEST):
        done = run_runbook(operator, "fleet_upgrade", FEDERATION=trial.name, VERSION="1.37", SOAK="5")
        assert done.code == 0, done.err + done.out
    assert set(versions(trial).values()) == {"1.37"}
    assert json.loads(trial.kubectl("get", "--raw", "/version"))["minor"] == "37"
    assert "Nothing to do" in trial.federate("upgrade", trial.name, "--members", "--kubernetes=1.37")


@long_run
def test_a_taint_empties_a_cordoned_cluster_and_a_rebalance_refills_it(trial: Trial) -> None:
    federate(trial, "cordon", WEST.name)
    federate(trial, "taint", WEST.name, "repair:NoExecute")
    eventually(lambda: trial.replicas() == {EAST.name: REPLICAS, WEST.name: 0}, "all replicas run in east", timeout=120)

    federate(trial, "taint", WEST.name, "repair-")
    federate(trial, "uncordon", WEST.name)
    federate(trial, "rebalance", "deployment/web")

    eventually(lambda: is_spread(trial), "both clusters run replicas", timeout=120)


@long_run
def test_an_application_is_promoted_and_moved_and_its_data_is_retained(trial: Trial) -> None:
    east, west = member(trial, EAST), member(trial, WEST)
    east.kubectl("apply", "-f", "-", stdin=WIKI)
    east.kubectl("rollout", "status", "deployment/wiki", "--timeout=120s")

    federate(trial, "migrate", "promote", "deployment/wiki", f"--cluster={EAST.name}")
    federate(trial, "migrate", "move", "deployment/wiki", f"--from={EAST.name}", f"--to={WEST.name}", "--leave-data")

    assert west.get("deployment", "wiki")["status"]["readyReplicas"] == 1
    eventually(lambda: "persistentvolumeclaim/pages" in federate(trial, "retained", "list"), "the claim is retained")
    eventually(lambda: not east.get("pods", "-l", "app=wiki")["items"], "no Pod in east uses the claim")
    federate(trial, "retained", "delete", "pvc/pages", f"--cluster={EAST.name}", "--yes")
    eventually(lambda: not east.get("pvc")["items"], "the claim is deleted in east")
    trial.kubectl("delete", "deployment/wiki", "--wait=false")


def test_a_restored_federation_adopts_what_the_members_run(trial: Trial) -> None:
    backup = json.loads(trial.federate("backup", trial.name, "--json").splitlines()[-1])["backup"]
    trial.kubectl("create", "configmap", "later")
    for region in (EAST, WEST):
        member(trial, region).kubectl("wait", "--for=create", "configmap/later", "--timeout=60s")

    trial.federate("restore", trial.name, backup, "--yes")

    def held() -> list[str]:
        return json.loads(federate(trial, "recover", "--json"))["held"]

    eventually(lambda: held() == [EAST.name, WEST.name], "writes to both members are held", timeout=120)
    assert "later" not in trial.kubectl("get", "configmaps")
    assert "have resumed" in federate(trial, "recover", "--adopt", "--yes")
    assert "later" in trial.kubectl("get", "configmaps")
    eventually(lambda: is_spread(trial), "both clusters serve", timeout=120)
    for server in servers(trial):
        responses = Answers(trial, server)
        eventually(lambda responses=responses: responses.now() == {EAST.name, WEST.name}, f"{server} has both regions")


def test_partitioned_cluster_fails_over_and_returns_without_flapping(trial: Trial) -> None:
    trial.kubectl("apply", "-f", "-", stdin=json.dumps(QUICK_FAILOVER))
    api = json.loads(trial.kubectl("get", "cluster", WEST.name, "-o", "json"))["spec"]["serverAddressByClientCIDRs"]
    served = api[0]["serverAddress"].removeprefix("https://").partition(":")[0]
    lost = sorted({*addresses(trial, WEST.name), served})
    with Answers(trial, servers(trial)[0]) as responses:
        with cut_off(lost):
            eventually(lambda: responses.seen[-1] == {EAST.name}, "west leaves the answers", timeout=120)
            eventually(lambda: trial.replicas()[EAST.name] == REPLICAS, "its replicas run in east", timeout=120)
        eventually(lambda: responses.seen[-1] == {EAST.name, WEST.name}, "west returns", timeout=120)
        eventually(lambda: trial.replicas()[WEST.name] > 0, "replicas return", timeout=120)
        eventually(lambda: sum(trial.replicas().values()) == REPLICAS, "no more than wanted")
        time.sleep(3)  # leave time to detect flapping
    assert len(responses.seen) == 3, f"flapping: {responses.seen}"


def test_api_dns_and_controllers_survive_a_federation_host_failure(trial: Trial) -> None:
    lease = json.loads(
        trial.kubectl("get", "lease", "federation-controller-manager", "-n", "federation-system", "-o", "json")
    )
    leader = lease["spec"]["holderIdentity"].partition("_")[0]
    others = [host["address"] for host in hosts(trial) if host["name"] != leader]
    trial.provision("federation", "kill", trial.name, leader)
    try:
        eventually(lambda: api_writes(trial), "the API takes writes")
        for server in others:
            assert Answers(trial, server).now() == {EAST.name, WEST.name}
        trial.kubectl("scale", "deployment/web", "--replicas=6")
        eventually(lambda: sum(trial.replicas().values()) == 6, "another controller manager acts", timeout=60)
    finally:
        trial.provision("federation", "start", trial.name, leader)
    eventually(lambda: not any(host["faults"] for host in hosts(trial)), "the host is back", timeout=60)


def hosts(trial: Trial) -> list[dict[str, Any]]:
    reported: list[dict[str, Any]] = json.loads(trial.federate("status", trial.name, "--json"))["hosts"]
    return reported


def api_writes(trial: Trial) -> bool:
    try:
        trial.kubectl("annotate", "deployment/web", f"seen={time.monotonic()}", "--overwrite", "--request-timeout=5s")
    except TrialError:
        return False
    return True


def test_a_cluster_leaves_and_returns_in_pull_mode(trial: Trial) -> None:
    east = member(trial, EAST)
    assert "has left" in federate(trial, "leave", EAST.name)
    assert east.get("deployment", "web")["status"]["readyReplicas"]

    federate(trial, "join", EAST.name, "--pull", f"--kubeconfig={east.kubeconfig}")

    trial.kubectl("wait", "--for=condition=Ready", f"cluster/{EAST.name}", "--timeout=120s")
    trial.kubectl("create", "configmap", "pulled")
    east.kubectl("wait", "--for=create", "configmap/pulled", "--timeout=60s")


def test_a_bootstrap_token_is_created_and_revoked(trial: Trial) -> None:
    def tokens() -> set[str]:
        return {token["id"] for token in json.loads(federate(trial, "token", "list", "--json"))["tokens"]}

    before = tokens()
    federate(trial, "token", "create", EAST.name)
    [created] = tokens() - before

    assert f"{created} was revoked" in federate(trial, "token", "revoke", created)
