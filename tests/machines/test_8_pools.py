"""Node pools on local machines, while a client sends requests to Pods that run only in the pool."""

import json
import pathlib
import signal
import subprocess
from collections.abc import Iterator

import pytest

from provisioner.actions.autoscaler.local_service import running_process
from provisioner.execution.failpoints import VARIABLE
from tests.kill_points.site import Site
from tests.long_runs import long_run
from tests.lost_requests.client import Client, Target, http
from tests.machines.conftest import BIN, WEB, Operator, run
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)
NAME = "pooled"
ATTEMPT_TIMEOUT = 5.0  # seconds

WORKLOAD = """
apiVersion: v1
kind: ConfigMap
metadata: {name: addresses, namespace: kube-system, labels: {hanse.io/address-pool: ""}}
data: {addresses: NETWORK.200-NETWORK.201}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {tier: web}
      containers:
      - name: web
        image: IMAGE
        readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 1, timeoutSeconds: 5}
        lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec: {type: LoadBalancer, loadBalancerIP: NETWORK.200, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: node-port}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
"""
STATEFUL = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: keeper, labels: {app: keeper}}
spec:
  nodeSelector: {hanse.io/pool: db}
  tolerations: [{operator: Exists}]
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: IMAGE, volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: keeper}
spec: {minAvailable: 1, selector: {matchLabels: {app: keeper}}}
"""


@pytest.fixture
def site(operator: Operator) -> Iterator[Site]:
    site = Site(operator.home, NAME)
    site.provision("destroy", NAME, "--purge")
    yield site
    site.must("destroy", NAME, "--purge")


def members(site, pool):
    return {node["metadata"]["name"]: node for node in site.objects("nodes", "-l", f"hanse.io/pool={pool}")}


def pools(site, verb, *words):
    done = site.must("pools", verb, NAME, *words, "--json")
    print(f"pools {verb} {' '.join(words)}: {done.seconds:.0f} s", flush=True)
    return json.loads(done.out.splitlines()[-1])


def test_a_pool_gets_a_node_and_labels_and_is_removed(site):
    site.must("cluster", NAME, "--nodes=1", "--no-merge")
    pools(site, "add", "web", "--nodes=0", "--label=tier=web")

    assert pools(site, "update", "web", "--nodes=1")["added"] == ["pooled-web-1"]
    assert pools(site, "update", "web", "--label=tier=api")["added"] == []

    assert members(site, "web")["pooled-web-1"]["metadata"]["labels"]["tier"] == "api"
    assert [(pool["nodes"], pool["state"]) for pool in pools(site, "list")["pools"]] == [(1, "up-to-date")]

    pools(site, "update", "web", "--max=1")
    autoscaler = eventually(lambda: running_process(site.state), "the autoscaler", timeout=120)
    site.kubectl("run", "unfit", f"--image={WEB}", f"--overrides={json.dumps({'spec': {'nodeSelector': {'a': 'b'}}})}")
    eventually(lambda: site.objects("events", "--field-selector=reason=NotTriggerScaleUp"), "a decision", timeout=120)
    assert pools(site, "list")["autoscaler"]["leader"]

    assert pools(site, "remove", "web")["removed"] == ["pooled-web-1"]
    eventually(lambda: not running_process(site.state), f"the end of process {autoscaler.pid}", timeout=120)
    assert [node["metadata"]["name"] for node in site.objects("nodes")] == ["pooled-1"]


@long_run
def test_a_pool_is_added_scaled_changed_and_removed_without_losing_a_request(site):
    site.must("cluster", NAME, "--nodes=1", "--no-merge")
    pools(site, "add", "web", "--instance-type=small", "--label=tier=web", "--zones=a,b")
    network = site.state.read_record().subnet.rpartition(".")[0]
    site.kubectl("apply", "-f", "-", stdin=WORKLOAD.replace("NETWORK", network).replace("IMAGE", WEB))
    site.kubectl("rollout", "status", "deployment/web", "--timeout=110s")
    route = subprocess.run(["ip", "-j", "route", "get", f"{network}.11"], capture_output=True, check=True)
    bridge = json.loads(route.stdout)[0]["dev"]
    balanced, node_port = (
        Target(bridge, (f"{network}.{host}",), port, lambda _: http("GET", "/", "web"), ATTEMPT_TIMEOUT)
        for host, port in ((200, 80), (11, 30080))
    )
    eventually(
        lambda: run(["curl", "-fsm2", "--noproxy", "*", f"http://{network}.200"]).code == 0, "a response", timeout=60
    )

    with Client(balanced, node_port) as client:
        assert pools(site, "update", "web", "--nodes=2")["added"] == ["pooled-web-2"]

        change = ["pools", "update", NAME, "web", "--instance-type=large"]
        killing = {**site.env, VARIABLE: "did pooled-web-1/drain=kill"}
        assert run([str(BIN / "provision"), *change], env=killing, timeout=600).code == -signal.SIGKILL
        [listed] = pools(site, "list")["pools"]
        assert (listed["state"], listed["updated"], len(listed["members"])) == ("changing", 1, 3)
        assert pools(site, "update", "web")["removed"] == ["pooled-web-1", "pooled-web-2"]
        node_labels = [node["metadata"]["labels"] for node in members(site, "web").values()]
        places = {
            (labels["node.kubernetes.io/instance-type"], labels["topology.kubernetes.io/zone"])
            for labels in node_labels
        }
        assert places == {("large", "a"), ("large", "b")}

        assert pools(site, "update", "web", "--nodes=1")["nodes"] == ["pooled-web-3"]
        pools(site, "add", "next", "--label=tier=web")
        pools(site, "remove", "web")

    print(f"LoadBalancer: {client.service.summary()}. NodePort: {client.api.summary()}.")
    print(*sorted((*client.service.first_failures, *client.api.first_failures)), sep="\n")
    assert client.service.answered
    assert (client.service.lost, client.api.lost) == ([], [])
    assert {node["metadata"]["name"] for node in site.objects("nodes")} == {"pooled-1", "pooled-next-5"}
    assert {path.name for path in site.state.machines.iterdir()} == {"pooled-1", "pooled-next-5"}
    assert [pool["state"] for pool in pools(site, "list")["pools"]] == ["up-to-date"]


@long_run
def test_a_declared_pool_keeps_its_data_and_its_disruption_budget(site, tmp_path: pathlib.Path):
    inventory = tmp_path / "pools.yaml"
    inventory.write_text("pools: {db: {labels: {a: b}, taints: ['db=yes:NoSchedule']}}")
    converge = ["cluster", NAME, f"--inventory={inventory}", "--no-merge"]
    site.must(*converge)
    site.kubectl("apply", "-f", "-", stdin=STATEFUL.replace("IMAGE", WEB))
    site.kubectl("wait", "--for=condition=Ready", "pod/keeper", "--timeout=110s")

    assert (
        pools(site, "update", "db", "--label=a-", "--label=c=d", "--taint=db-", "--taint=x:NoSchedule")["added"] == []
    )
    node = members(site, "db")["pooled-db-1"]
    assert (node["metadata"]["labels"].keys() & {"a", "c"}, [taint["key"] for taint in node["spec"]["taints"]]) == (
        {"c"},
        ["x"],
    )
    assert "Nothing to do" in site.must("cluster", NAME, "--no-merge").out

    before = site.state.read_record()
    for words in (("remove",), ("update", "--nodes=0"), ("update", "--image=debian-13")):
        refused = site.provision("pools", words[0], NAME, "db", *words[1:])
        assert (refused.code, "pooled-db-1 has default/data" in refused.err) == (1, True), refused.err
    assert site.state.read_record() == before

    pools(site, "update", "db", "--taint=x-")  # the master is now tainted instead
    site.kubectl("run", "guarded", f"--image={WEB}", "--labels=app=keeper")
    site.kubectl("delete", "pod/keeper", "pvc/data")
    site.kubectl("wait", "--for=condition=Ready", "pod/guarded", "--timeout=110s")
    blocked = site.provision("pools", "remove", NAME, "db", "--drain-timeout=3")
    assert (blocked.code, "default/guarded" in blocked.err) == (1, True), blocked.err
    assert pools(site, "update", "db", "--nodes=1")["nodes"] == ["pooled-db-1"]
    assert not members(site, "db")["pooled-db-1"]["spec"].get("unschedulable")

    site.kubectl("delete", "pdb/keeper", "pod/guarded", "--wait=false")
    inventory.write_text("pools: {db: {image: debian-13}}")
    assert "pooled-db-1: drain the node" in site.must(*converge, "--dry-run").out
    site.must(*converge)
    [(name, node)] = members(site, "db").items()
    assert (name, "trixie" in node["status"]["nodeInfo"]["osImage"]) == ("pooled-db-2", True)

    site.must("nodes", "replace", NAME, name)
    assert members(site, "db").keys() == {"pooled-db-3"}
    site.must("nodes", "remove", NAME, "pooled-db-3")
    assert [(pool["nodes"], pool["state"]) for pool in pools(site, "list")["pools"]] == [(0, "up-to-date")]
