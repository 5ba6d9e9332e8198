"""Without fencing, ordinary outages and mistakes lose no write of the tutorial's guestbook. The tests run in order."""

import time
from collections.abc import Iterator

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.soak.guestbook import (
    BY_HAND,
    FROM_BACKUPS,
    IN_NAMESPACE,
    Guestbook,
    Site,
    Write,
    described_on_failure,
    tutorial,
    wait_until,
    writing,
)

pytestmark = pytest.mark.timeout(1200)
CHANGES = {
    **FROM_BACKUPS,
    ", fencing: true}": "}\n    tolerationSeconds: 10",
    "@every 30s": "@every 10s",
    "last: 60, daily: 7": "last: 2",
    r"(kind: BackupSchedule\nmetadata: \{name: guestbook)": r"\1, annotations: {federation.hanse.io/data-in: east}",
    "kubectl create namespace guestbook": "kubectl get namespace guestbook || kubectl create namespace guestbook",
    r"(?m)^(kubectl -n guestbook create secret .*)$": r"\1 --dry-run=client -oyaml | kubectl apply -f -",
}
"""The manifests name the cluster with the data, and can be applied again."""


@pytest.fixture(scope="module")
def guestbook(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guestbook]:
    with tutorial(operator, tmp_path_factory.mktemp("tutorial"), "fenceless", CHANGES) as guestbook:
        guestbook.deploy()
        yield guestbook


@pytest.fixture(autouse=True)
def described(guestbook: Guestbook, request: pytest.FixtureRequest) -> Iterator[None]:
    with described_on_failure(guestbook, request.session):
        yield


def wait_for_write(writes: list[Write], site: Site) -> None:
    now = time.time()
    wait_until(lambda: writes and writes[-1].sent > now and writes[-1].address == site.address, f"{site.name} writes")


def saved_names(guestbook: Guestbook, site: Site) -> set[str]:
    """Write some names, and return all that the guestbook has once they are in a backup."""
    with writing(guestbook.tls, site.address) as writes:
        wait_for_write(writes, site)
    guestbook.wait_for_new_backup()
    return guestbook.names(site)


def test_an_outage_of_only_the_api_server_loses_nothing(guestbook: Guestbook) -> None:
    east, west = guestbook.east, guestbook.west
    guestbook.wait_for_new_backup()
    with writing(guestbook.tls, east.address, west.address) as writes:
        east.shell("systemctl stop kube-apiserver")
        wait_until(lambda: "still answers" in guestbook.status(), "the failover waits")
        print(guestbook.status())
        wait_for_write(writes, east)
        assert east.address in guestbook.terminal.run("federate dns status --federation prod")
        assert west.get("persistentvolumeclaims", IN_NAMESPACE)["items"] == []
        east.shell("systemctl start kube-apiserver")
        wait_until(lambda: "operation" not in guestbook.data(), "the failover is canceled")
    for site in (east, west):
        assert guestbook.federate("retained", "delete", "--all", "--yes", f"--cluster={site.name}").code == 0

    assert {write.address for write in writes} == {east.address}
    assert {write.name for write in writes} <= guestbook.names(east)


def test_the_cluster_with_the_data_cannot_leave(guestbook: Guestbook) -> None:
    done = guestbook.federate("leave", guestbook.east.name)

    assert done.code != 0
    assert "migrate move" in done.err
    assert guestbook.member(guestbook.east)["phase"] == "Ready"


def test_a_lost_volume_is_restored_and_its_backups_outlast_the_retention(guestbook: Guestbook) -> None:
    east, before = guestbook.east, guestbook.data()["origin"]
    saved = saved_names(guestbook, east)

    guestbook.terminal.run("federate stop prod")  # or it would restore the claim before the schedule runs
    east.kubectl("delete", "persistentvolumeclaim/data-db-0", "pod/db-0", IN_NAMESPACE, "--grace-period=1")
    assert guestbook.names(east) == set()
    with writing(guestbook.tls, east.address) as writes:
        wait_until(lambda: len(writes) > 30, "the schedule has been due more often than the retention keeps backups")
    guestbook.terminal.run("federate init prod")

    wait_until(lambda: guestbook.data()["origin"] != before, "the claim is restored", 180)
    assert guestbook.data()["cluster"] == east.name
    assert saved <= guestbook.names(east)
    wait_until(lambda: "that the application lacks in" in guestbook.status(), "the writes in between are kept", 90)
    print(guestbook.status())
    for option in ("--dry-run", "--yes"):
        done = guestbook.federate("retained", "delete", "--all", f"--cluster={east.name}", option)
        assert "is kept, because" in done.out, done
    assert len(east.get("persistentvolumeclaims", IN_NAMESPACE)["items"]) == 2


def test_an_unchanged_manifest_does_not_return_to_stale_data(guestbook: Guestbook) -> None:
    east, west = guestbook.east, guestbook.west
    with writing(guestbook.tls, east.address, west.address) as writes:
        wait_for_write(writes, east)
        guestbook.terminal.run("federate migrate move statefulset/db -n guestbook --from east --to west --with-data")
        wait_for_write(writes, west)
        moved = guestbook.data()["origin"]

        guestbook.terminal.follow(BY_HAND, "Set up backups and failover")
        guestbook.wait_for_new_backup()

    assert (guestbook.data()["cluster"], guestbook.data()["origin"]) == (west.name, moved)
    assert {write.name for write in writes} <= guestbook.names(west)


def test_a_rebuilt_federation_starts_the_application_neither_empty_nor_stale(guestbook: Guestbook) -> None:
    """The site with the data is lost together with the federation. The other one has a stale claim."""
    east, west, terminal = guestbook.east, guestbook.west, guestbook.terminal
    saved = saved_names(guestbook, west)
    password = guestbook.federation.get("secret/db", IN_NAMESPACE)["data"]["PGPASSWORD"]
    terminal.run("provision machines kill west west-1; federate stop prod; rm -r ~/.hanse/federations/prod")

    terminal.run(
        """
        federate init prod --dns-zone fed.example.com
        federate join east --kubeconfig ~/.hanse/clusters/east/kubeconfig --take-over
        kubectl apply -f issuer.yaml
        """
    )
    terminal.follow(BY_HAND, "Set up backups and failover")
    terminal.replacements = {r"\$\(openssl rand -hex 16\)": f"$(echo {password} | base64 -d)", **terminal.replacements}
    terminal.replacements["kubectl -n guestbook rollout status .*"] = ""
    terminal.follow(BY_HAND, "Deploy the application")
    print(terminal.run("federate recover --overwrite --yes"))

    wait_until(lambda: "federate data restore" in guestbook.status() or guestbook.data().get("cluster"), "it decides")
    print(guestbook.status())
    if not guestbook.data().get("cluster"):
        assert east.get("pods", IN_NAMESPACE, "--selector=app=db")["items"] == []
        print(terminal.run("federate data restore guestbook -n guestbook --yes"))
    assert saved <= guestbook.names(east)

    print(terminal.run("federate data use guestbook -n guestbook --cluster east --yes"))
    assert saved <= guestbook.names(east)
