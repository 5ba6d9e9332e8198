"""
Three etcd members with the defaults of `federate protect` lose each of their nodes in turn, and then two of them.

A client on the master writes a record every second. The tests run in order.
"""

import json
import pathlib
import time
from collections.abc import Iterator

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.package_layers import Debian
from tests.soak.guestbook import IN_PARALLEL, PAGE, Guestbook, Site, described_on_failure, tutorial, wait_until
from tests.soak.postgresql import IMAGE

pytestmark = pytest.mark.timeout(1200)
NAMESPACE, IN_NAMESPACE = "records", "--namespace=records"
ETCD = Debian("bookworm", ("etcd-server", "etcd-client"))
THREE_WORKERS = {"cluster east --nodes 1": "cluster east --nodes 4 --masters 1 --etcd 1", **IN_PARALLEL}
HEALTH = ("etcdctl", "endpoint", "health", "--command-timeout=2s")
WRITE = """
while sleep 1; do
  for member in 0 1 2; do
    key=$(date +%s)
    etcdctl --endpoints=etcd-$member.members.records:2379 --dial-timeout=1s --command-timeout=2s put $key x \\
      >/dev/null 2>&1 && echo $key && break
  done
done
"""


@pytest.fixture(scope="module")
def guestbook(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guestbook]:
    with tutorial(operator, tmp_path_factory.mktemp("quorum"), "quorum", THREE_WORKERS, layer=ETCD) as guestbook:
        yield guestbook


@pytest.fixture(autouse=True)
def described(guestbook: Guestbook, request: pytest.FixtureRequest) -> Iterator[None]:
    with described_on_failure(guestbook, request.session):
        yield


def acknowledged(site: Site) -> list[int]:
    """Return the keys that the client has written. Each is the time of its request."""
    return list(map(int, site.kubectl("logs", "client").split()))


def members(site: Site) -> dict[str, dict]:
    """Return the Pod on each node."""
    pods = site.get("pods", IN_NAMESPACE, "--selector=app=etcd")["items"]
    return {pod["spec"].get("nodeName", ""): pod for pod in pods}


def container_of(pod: dict) -> str:
    return pod["status"]["containerStatuses"][0]["containerID"]


def switch(guestbook: Guestbook, action: str, node: str) -> None:
    done = guestbook.operator.provision("machines", action, guestbook.east.name, node)
    assert done.code == 0, done.err + done.out


def wait_until_ready(site: Site) -> None:
    def is_ready() -> bool:
        found = site.get("statefulsets", IN_NAMESPACE)["items"]
        return bool(found) and found[0].get("status", {}).get("readyReplicas") == 3

    wait_until(is_ready, f"all members are ready in {site.name}")


def test_it_is_protected(guestbook: Guestbook) -> None:
    east, manifest = guestbook.east, pathlib.Path(__file__).with_name("quorum_etcd.yaml").read_text()
    guestbook.terminal.follow(PAGE, "Create the federation")
    east.kubectl("create", "namespace", NAMESPACE)
    east.kubectl("apply", IN_NAMESPACE, "--filename=-", stdin=manifest.replace("IMAGE", IMAGE))
    wait_until_ready(east)
    on_master = {"spec": {"nodeName": f"{east.name}-1", "tolerations": [{"operator": "Exists"}]}}
    east.kubectl("run", "client", f"--image={IMAGE}", f"--overrides={json.dumps(on_master)}", "--", "sh", "-c", WRITE)

    guestbook.terminal.run("export $(grep ^AWS_ repository.env)")
    print(guestbook.terminal.run(f'federate protect {NAMESPACE} --bucket "$REPOSITORY" --no-drill --yes'))

    guestbook.wait_until_protected(east, NAMESPACE)
    assert len(members(east)) == 3


@pytest.mark.parametrize("worker", [2, 3, 4])
def test_the_loss_of_one_node_stops_nothing(guestbook: Guestbook, worker: int) -> None:
    east, node = guestbook.east, f"{guestbook.east.name}-{worker}"
    others = {name: container_of(pod) for name, pod in members(east).items() if name != node}

    switch(guestbook, "kill", node)

    def is_named() -> bool:
        warnings = guestbook.summary(NAMESPACE)["warnings"]
        return any(each["reason"] == "NodeMissing" and node in each["message"] for each in warnings)

    wait_until(is_named, f"the status names {node}")
    outlasted = time.time() + 30
    wait_until(lambda: acknowledged(east)[-1] > outlasted, "it accepts writes for longer than a failover waits")
    print(guestbook.status())
    assert guestbook.federation.get("dataoperations", IN_NAMESPACE)["items"] == []
    assert {name: container_of(members(east)[name]) for name in others} == others

    switch(guestbook, "start", node)
    wait_until(lambda: not guestbook.summary(NAMESPACE)["missingNodes"], f"{node} is back")
    wait_until_ready(east)


def test_without_two_nodes_it_fails_over_and_loses_nothing_that_the_third_had(guestbook: Guestbook) -> None:
    east, west = guestbook.east, guestbook.west
    guestbook.wait_until_protected(east, NAMESPACE)
    lost = {node: f"data-{pod['metadata']['name']}" for node, pod in sorted(members(east).items())[:2]}

    for node in lost:
        switch(guestbook, "kill", node)
    wait_until(
        lambda: not west.try_kubectl("exec", "statefulset/etcd", IN_NAMESPACE, "--", *HEALTH).code, "west serves"
    )
    serving = time.time()
    wait_until_ready(west)

    print(guestbook.status())
    restore, written = guestbook.summary(NAMESPACE)["lastRestore"], acknowledged(east)
    listed = west.kubectl("exec", "etcd-0", IN_NAMESPACE, "--", "etcdctl", "get", "", "--prefix", "--keys-only")
    missing = sorted(set(written) - set(map(int, listed.split())))
    print(f"Down for {serving - written[-1]:.0f} s; {len(missing)} of {len(written)} records are missing")
    assert restore["lostClaims"] == sorted(lost.values())
    assert missing == []
