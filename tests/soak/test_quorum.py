"""
A Helm release of three etcd members, with the defaults of `federate protect`, through each kind of mishap.

In each site, a client writes a record every second while the database runs there. The tests run in order.
"""

import datetime as dt
import json
import pathlib
import time
from collections.abc import Iterator

import pytest

from cluster.machinery.timestamps import format_time, parse_time
from tests.helm_programs import helm_program
from tests.machines.conftest import Kubectl, Operator, operator as operator, run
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
  getent hosts members.records >/dev/null || continue
  for member in 0 1 2; do
    key=$(date +%s)
    etcdctl --endpoints=etcd-$member.members.records:2379 --dial-timeout=1s --command-timeout=2s put $key x \\
      >/dev/null 2>&1 && echo $key >> /log/acknowledged && break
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


@pytest.fixture(scope="module")
def given_up() -> set[int]:
    """The records that an earlier test has lost, as the status said it would."""
    return set()


def start_client(site: Site) -> None:
    """Its log is on the master's disk, so that it outlasts a power cut."""
    mount, volume = {"name": "log", "mountPath": "/log"}, {"name": "log", "hostPath": {"path": "/var/log"}}
    command = ["sh", "-c", f"touch /log/acknowledged; {WRITE}"]
    spec = {"containers": [{"name": "client", "image": IMAGE, "command": command, "volumeMounts": [mount]}]}
    spec |= {"nodeName": f"{site.name}-1", "tolerations": [{"operator": "Exists"}], "volumes": [volume]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec}
    site.allow_privileged_pods()
    site.kubectl("apply", "--filename=-", stdin=json.dumps(pod))
    site.kubectl("wait", "pod/client", "--for=condition=Ready", "--timeout=120s")


def acknowledged(site: Site) -> list[int]:
    """Return the keys that the site's client has written. Each is the time of its request."""
    return list(map(int, site.shell("tr -d '\\000' < /var/log/acknowledged").split()))


def etcdctl(site: Site, *arguments: str) -> str:
    return site.kubectl("exec", "etcd-0", IN_NAMESPACE, "--", "etcdctl", *arguments)


def missing(guestbook: Guestbook, site: Site) -> set[int]:
    """Return the acknowledged records that the database in the site lacks."""
    written = {*acknowledged(guestbook.east), *acknowledged(guestbook.west)}
    wait_until_ready(site)
    return written - set(map(int, etcdctl(site, "get", "", "--prefix", "--keys-only").split()))


def helm(cluster: Kubectl, *arguments: str) -> None:
    argv = [str(helm_program("4.3")), *arguments, IN_NAMESPACE, f"--kubeconfig={cluster.kubeconfig}"]
    done = run(argv, timeout=600)
    assert done.code == 0, done.err


def chart(guestbook: Guestbook) -> str:
    (templates := guestbook.terminal.folder / "chart" / "templates").mkdir(parents=True, exist_ok=True)
    (templates.parent / "Chart.yaml").write_text("{apiVersion: v2, name: etcd, version: 1.0.0}")
    (templates.parent / "values.yaml").write_text(json.dumps({"image": IMAGE, "release": "first"}))
    (templates / "etcd.yaml").write_text(pathlib.Path(__file__).with_name("quorum_etcd.yaml").read_text())
    return str(templates.parent)


def federate(guestbook: Guestbook, *arguments: str) -> None:
    done = guestbook.federate(*arguments)
    print(f"{time.strftime('%X')} $ federate {' '.join(arguments)}\n{done.err}{done.out}")
    assert done.code == 0


def stated_loss(guestbook: Guestbook) -> float:
    """Return the time before which the status says that no write is missing. A key is older than its write."""
    return parse_time(guestbook.summary(NAMESPACE)["lastRestore"]["lostSince"]).timestamp() - 1


def members(site: Site) -> dict[str, dict]:
    """Return the Pod on each node."""
    pods = site.get("pods", IN_NAMESPACE, "--selector=app=etcd")["items"]
    return {pod["spec"].get("nodeName", ""): pod for pod in pods}


def container_of(pod: dict) -> str:
    return pod["status"]["containerStatuses"][0]["containerID"]


def switch(guestbook: Guestbook, action: str, *nodes: str) -> None:
    for node in nodes:
        done = guestbook.operator.provision("machines", action, guestbook.east.name, node)
        assert done.code == 0, done.err + done.out


def wait_until_ready(site: Site) -> None:
    def is_ready() -> bool:
        found = site.get("statefulsets", IN_NAMESPACE)["items"]
        return bool(found) and found[0].get("status", {}).get("readyReplicas") == 3

    wait_until(is_ready, f"all members are ready in {site.name}")


def wait_until_serving(site: Site) -> None:
    wait_until(
        lambda: not site.try_kubectl("exec", "statefulset/etcd", IN_NAMESPACE, "--", *HEALTH).code,
        f"{site.name} serves",
    )


def test_it_is_protected_after_a_drill(guestbook: Guestbook) -> None:
    east = guestbook.east
    guestbook.terminal.follow(PAGE, "Create the federation")
    helm(east, "install", "etcd", chart(guestbook), "--create-namespace", "--wait")
    for site in (east, guestbook.west):
        start_client(site)

    guestbook.terminal.run("export $(grep ^AWS_ repository.env)")
    print(guestbook.terminal.run(f'federate protect {NAMESPACE} --bucket "$REPOSITORY" --yes'))

    assert guestbook.wait_until_protected(east, NAMESPACE)["drills"]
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


def test_helm_upgrades_it_at_the_federation(guestbook: Guestbook) -> None:
    east = guestbook.east
    before = set(map(container_of, members(east).values()))

    helm(guestbook.federation, "upgrade", "etcd", chart(guestbook), "--set=release=second", "--wait")

    east.kubectl("rollout", "status", "statefulset/etcd", IN_NAMESPACE)
    assert before.isdisjoint(map(container_of, members(east).values()))
    assert guestbook.federation.get("dataoperations", IN_NAMESPACE)["items"] == []
    assert missing(guestbook, east) == set()


def test_a_restore_to_a_time_brings_back_deleted_records(guestbook: Guestbook, given_up: set[int]) -> None:
    east, mistake = guestbook.east, dt.datetime.now(dt.UTC)
    etcdctl(east, "del", "", "--prefix")
    guestbook.wait_until_protected(east, NAMESPACE)

    federate(guestbook, "data", "restore", NAMESPACE, f"--at={format_time(mistake)}", "--yes")

    given_up |= missing(guestbook, east)
    assert min(given_up, default=time.time()) >= stated_loss(guestbook) > acknowledged(east)[0]
    restored = parse_time(guestbook.summary(NAMESPACE)["lastRestore"]["copyTime"])
    assert mistake - restored < dt.timedelta(minutes=2), "the points from while the nodes were down are gone"


def test_a_deletion_is_undone(guestbook: Guestbook, given_up: set[int]) -> None:
    east = guestbook.east
    guestbook.wait_until_protected(east, NAMESPACE)
    helm(guestbook.federation, "uninstall", "etcd")
    guestbook.federation.kubectl("delete", "namespace", NAMESPACE)
    wait_until(lambda: not members(east), "the members have ended")

    federate(guestbook, "retained", "restore", NAMESPACE)

    assert missing(guestbook, east) == given_up


def test_it_survives_its_site_and_moves_back(guestbook: Guestbook, given_up: set[int]) -> None:
    east, west = guestbook.east, guestbook.west
    nodes = [f"{east.name}-{number}" for number in (1, 2, 3, 4)]
    guestbook.wait_until_protected(east, NAMESPACE)

    switch(guestbook, "kill", *nodes)
    began = time.time()
    wait_until_serving(west)
    print(f"It served again after {time.time() - began:.0f} s\n{guestbook.status()}")
    switch(guestbook, "start", *nodes)
    guestbook.wait_until_protected(west, NAMESPACE)
    lost = missing(guestbook, west) - given_up
    given_up |= lost
    assert min(lost, default=time.time()) >= stated_loss(guestbook)

    federate(
        guestbook, "migrate", "move", "statefulset/etcd", IN_NAMESPACE, f"--from={west.name}", f"--to={east.name}",
        "--with-data",
    )  # fmt: skip

    assert missing(guestbook, east) == given_up


def test_without_two_nodes_it_fails_over_and_loses_nothing_that_the_third_had(
    guestbook: Guestbook, given_up: set[int]
) -> None:
    east, west = guestbook.east, guestbook.west
    guestbook.wait_until_protected(east, NAMESPACE)
    lost = {node: f"data-{pod['metadata']['name']}" for node, pod in sorted(members(east).items())[:2]}

    switch(guestbook, "kill", *lost)
    wait_until_serving(west)
    print(f"Down for {time.time() - acknowledged(east)[-1]:.0f} s")

    assert missing(guestbook, west) == given_up
    print(guestbook.status())
    assert guestbook.summary(NAMESPACE)["lastRestore"]["lostClaims"] == sorted(lost.values())
