"""
The guestbook's front end in one namespace and its PostgreSQL in another, as one group, through each kind of mishap.

The tests run in order.
"""

import datetime as dt
import json
import time
from collections.abc import Iterator

import pytest
import yaml

from cluster.machinery.timestamps import format_time
from tests.machines.conftest import Operator, operator as operator
from tests.soak.guestbook import (
    HOST,
    IN_PARALLEL,
    PAGE,
    Guestbook,
    Site,
    assert_no_more_lost_than_stated,
    described_on_failure,
    tutorial,
    visit,
    wait_until,
    writing,
)

pytestmark = pytest.mark.timeout(900)
FRONT, DATA = "guestbook", "data"
CHECK = 'psql -c "SELECT count(*) FROM guests"'
ONE_WORKER = {"cluster east --nodes 1": "cluster east --nodes 2 --masters 1 --etcd 1", **IN_PARALLEL}


@pytest.fixture(scope="module")
def guestbook(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guestbook]:
    with tutorial(operator, tmp_path_factory.mktemp("groups"), "groups", ONE_WORKER) as guestbook:
        yield guestbook


@pytest.fixture(autouse=True)
def described(guestbook: Guestbook, request: pytest.FixtureRequest) -> Iterator[None]:
    with described_on_failure(guestbook, request.session):
        yield


def install(guestbook: Guestbook) -> None:
    text = (guestbook.terminal.folder / "guestbook.yaml").read_text()
    objects = list(yaml.safe_load_all(text.replace("value: db}", f"value: db.{DATA}.svc.cluster.local}}")))
    east = guestbook.east
    for namespace, name, kind in ((DATA, "db", "statefulset"), (FRONT, "web", "deployment")):
        own = [obj for obj in objects if obj["metadata"]["name"] in (name, "scripts")]
        own.append(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"PGPASSWORD": "p"}}
        )
        east.kubectl("create", "namespace", namespace)
        east.kubectl(
            "apply", "-n", namespace, "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": own})
        )
        east.kubectl("rollout", "status", f"{kind}/{name}", "-n", namespace, "--timeout=5m")


def federate(guestbook: Guestbook, *arguments: str) -> str:
    done = guestbook.federate(*arguments)
    print(f"{time.strftime('%X')} $ federate {' '.join(arguments)}\n{done.err}{done.out}")
    assert done.code == 0
    return done.err + done.out


def containers(site: Site) -> set[str]:
    pods = [pod for name in (FRONT, DATA) for pod in site.get("pods", "-n", name, "--selector=app")["items"]]
    return {status["containerID"] for pod in pods for status in pod["status"]["containerStatuses"]}


def operations(guestbook: Guestbook) -> list[tuple[str, str]]:
    listed = guestbook.federation.get("dataoperations", "--all-namespaces")["items"]
    listed.sort(key=lambda each: each["metadata"]["creationTimestamp"])
    return [(each["spec"]["type"], each.get("status", {}).get("result", "")) for each in listed]


def sign(guestbook: Guestbook, site: Site, name: str) -> None:
    wait_until(lambda: name in (visit(guestbook.tls, site.address, name) or ()), f"{name} has signed in {site.name}")


def switch(guestbook: Guestbook, action: str, *numbers: int) -> None:
    east = guestbook.east.name
    for number in numbers:
        assert guestbook.operator.provision("machines", action, east, f"{east}-{number}").code == 0


def test_both_are_protected_after_one_drill(guestbook: Guestbook) -> None:
    east, terminal = guestbook.east, guestbook.terminal
    terminal.follow(PAGE, "Create the federation")
    install(guestbook)
    before = containers(east)
    terminal.run("export $(grep ^AWS_ repository.env)")

    alone = terminal.run(f'federate protect {FRONT} --bucket "$REPOSITORY" --dry-run')
    assert f"Deployment {FRONT}/web uses Service {DATA}/db (named in the variable PGHOST)" in alone

    options = f"--bucket \"$REPOSITORY\" --share-keys --check '{CHECK}' --check-from deployment/web --timeout 240 --yes"
    print(terminal.run(f"federate protect {FRONT} {DATA} {options}"))
    guestbook.federation.kubectl(
        "-n", FRONT, "create", "ingress", "web", f"--rule={HOST}/*=web:8080,tls=web-tls",
        "--annotation=hanse.io/certificate-issuer=acme",
    )  # fmt: skip

    assert containers(east) == before
    guestbook.federation.kubectl("-n", FRONT, "wait", f"protectedapplication/{FRONT}", "--for=condition=Protected")
    for namespace in (FRONT, DATA):
        summary = guestbook.summary(namespace)
        assert (summary["group"], bool(summary["drills"][0]["lastRecovery"])) == ([DATA, FRONT], True)
    print(status := guestbook.status())
    assert f"Data of {DATA}/{DATA}, {FRONT}/{FRONT}: in {east.name};" in status


def test_both_are_upgraded_at_the_federation(guestbook: Guestbook) -> None:
    east, federation = guestbook.east, guestbook.federation
    sign(guestbook, east, "Edsger")
    before = containers(east)

    for namespace, workload in ((DATA, "statefulset/db"), (FRONT, "deployment/web")):
        federation.kubectl("set", "env", workload, "RELEASE=second", "-n", namespace)
        federation.kubectl("rollout", "status", workload, "-n", namespace, "--timeout=5m")

    wait_until(lambda: before.isdisjoint(containers(east)), "the old containers have ended")
    assert "Edsger" in guestbook.names(east)
    assert operations(guestbook) == []


def test_both_survive_their_site_and_move_back(guestbook: Guestbook) -> None:
    east, west = guestbook.east, guestbook.west
    sign(guestbook, east, "Ada")
    with writing(guestbook.tls, east.address) as writes:
        time.sleep(12)  # so that the copy has some of these writes
        before = guestbook.wait_until_protected(east, DATA)
        switch(guestbook, "kill", 1, 2)
    began, kept = time.time(), guestbook.names(west)
    print(f"It served again after {time.time() - began:.0f} s\n{guestbook.status()}")
    assert_no_more_lost_than_stated(before, guestbook.summary(DATA), writes, kept)
    assert "Ada" in kept

    switch(guestbook, "start", 1, 2)
    guestbook.wait_until_protected(west, DATA)
    sign(guestbook, west, "Grace")
    moved = federate(
        guestbook,
        "migrate",
        "move",
        "statefulset/db",
        "-n",
        DATA,
        f"--from={west.name}",
        f"--to={east.name}",
        "--with-data",
    )

    assert f"Namespace {FRONT} moves too" in moved
    assert guestbook.names(east) == kept | {"Grace"}
    assert operations(guestbook) == [("Failover", "Succeeded"), ("Move", "Succeeded")]


def test_both_go_back_to_a_time(guestbook: Guestbook) -> None:
    east = guestbook.east
    guestbook.wait_until_protected(east, DATA)
    names, mistake = guestbook.names(east), format_time(dt.datetime.now(dt.UTC))
    time.sleep(1)  # times have whole seconds
    sign(guestbook, east, "Mallory")

    federate(guestbook, "data", "restore", FRONT, "-n", FRONT, f"--at={mistake}", "--yes")

    assert guestbook.names(east) == names


def test_the_deletion_of_the_database_is_undone(guestbook: Guestbook) -> None:
    east = guestbook.east
    names = guestbook.names(east)
    guestbook.federation.kubectl("delete", "namespace", DATA)

    def is_at_risk() -> bool:
        return "GroupIncomplete" in [hold["reason"] for hold in guestbook.summary(FRONT)["holds"]]

    wait_until(is_at_risk, "the front end misses its database")
    federate(guestbook, "retained", "restore", DATA)

    assert guestbook.names(east) == names
    assert guestbook.summary(FRONT)["group"] == [DATA, FRONT]


def test_both_leave_a_site_whose_worker_is_dead(guestbook: Guestbook) -> None:
    east, west = guestbook.east, guestbook.west
    assert east.get("pod/db-0", "-n", DATA)["spec"]["nodeName"] == f"{east.name}-2"
    for namespace in (DATA, FRONT):
        wait_until(lambda name=namespace: guestbook.summary(name)["state"] == "Protected", f"{namespace} is Protected")
    names = guestbook.names(east)

    switch(guestbook, "kill", 2)

    assert guestbook.names(west) == names
    assert [guestbook.summary(namespace)["cluster"] for namespace in (DATA, FRONT)] == [west.name] * 2
