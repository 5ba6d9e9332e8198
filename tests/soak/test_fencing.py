"""
With fencing, no single outage stops the tutorial's guestbook, and a partition never leaves two writers.

The bucket is MinIO with the rules of all providers.
"""

import json
import os
import shutil
import signal
import time
from collections.abc import Iterator
from functools import partial
from unittest import mock

import pytest

from cluster.data.leases.fences import fences_in
from cluster.data.leases.timers import STANDARD
from cluster.machinery.timestamps import parse_time
from tests.machines.conftest import Operator, operator as operator
from tests.soak.guestbook import (
    FROM_BACKUPS,
    IN_NAMESPACE,
    Guestbook,
    Write,
    blocked,
    described_on_failure,
    tutorial,
    wait_until,
    writing,
)
from tests.tutorial_services import tutorial_services

pytestmark = pytest.mark.timeout(1200)
SLOW_API = """
mkdir -p /etc/systemd/system/kube-apiserver.service.d
printf '[Service]\\nExecStartPre=/bin/sleep 55\\n' > /etc/systemd/system/kube-apiserver.service.d/slow.conf
"""
"""The next boot takes longer than a failover tolerates."""
ONLY_A_REBOOT = """
find /etc/apt/sources.list* -type f -delete
touch /run/reboot-required
"""


@pytest.fixture(scope="module")
def guestbook(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guestbook]:
    with (
        mock.patch("tests.soak.guestbook.tutorial_services", partial(tutorial_services, is_strict=True)),
        tutorial(operator, tmp_path_factory.mktemp("tutorial"), "fenced", FROM_BACKUPS) as guestbook,
    ):
        guestbook.deploy()
        yield guestbook


@pytest.fixture(scope="module")
def writes(guestbook: Guestbook) -> Iterator[list[Write]]:
    with writing(guestbook.tls, guestbook.east.address, guestbook.west.address) as writes:
        yield writes


@pytest.fixture(autouse=True)
def protected(guestbook: Guestbook, writes: list[Write], request: pytest.FixtureRequest) -> Iterator[None]:
    with described_on_failure(guestbook, request.session):
        guestbook.wait_for_fence(guestbook.east)
        yield


def outlast_the_lease(writes: list[Write], what: str) -> None:
    expired = time.time() + STANDARD.lease + 5
    wait_until(lambda: writes and writes[-1].sent > expired, f"a write was accepted after {what}", timeout=120)


def assert_nothing_lost(guestbook: Guestbook, writes: list[Write]) -> None:
    acknowledged = {write.name for write in writes}
    assert acknowledged <= guestbook.names(guestbook.east)
    assert {write.address for write in writes} == {guestbook.east.address}
    assert guestbook.data()["cluster"] == guestbook.east.name
    assert guestbook.west.get("persistentvolumeclaims", IN_NAMESPACE)["items"] == []


def test_a_user_can_test_the_bucket(guestbook: Guestbook) -> None:
    schedule = 'provision backup schedule west -n default --repository "$REPOSITORY" --cron @yearly --share-keys'
    output = guestbook.terminal.run(
        f"""
        (
          set -a; . ./repository.env
          provision verify west --bucket "$REPOSITORY" || exit
          AWS_SECRET_ACCESS_KEY=wrong {schedule} 2>&1 && exit 1
          {schedule}
        )
        """
    )
    print(output)
    assert "To apply the schedule without this test" in output
    assert "Applied BackupSchedule" in output
    guestbook.west.kubectl("delete", "backupschedule/backup", "--namespace=default")


def test_an_outage_of_the_api_server_the_federation_or_the_bucket_stops_nothing(
    guestbook: Guestbook, writes: list[Write]
) -> None:
    east, container = guestbook.east, guestbook.east.database()["containerID"]

    east.shell("systemctl stop kube-apiserver")
    wait_until(lambda: "still answers" in guestbook.status(), "the failover waits, because the application answers")
    east.shell("systemctl restart kubelet")
    outlast_the_lease(writes, "the API server stopped and the kubelet restarted")
    east.shell("systemctl start kube-apiserver")
    guestbook.wait_for_fence(east)

    def has_stand_in() -> bool:
        query = "--show-managed-fields", "-ojsonpath={.metadata.managedFields[*].manager}"
        return "kube-controller-manager" in east.kubectl("get", "configmap/hanse-fences", "-nkube-system", *query)

    def renewals() -> int:
        [fence] = fences_in(east.get("configmap/hanse-fences", "--namespace=kube-system")).values()
        return fence.renewals

    guestbook.terminal.run("federate stop prod")
    last = renewals()
    wait_until(lambda: renewals() > last + 1 and has_stand_in(), "the controller manager confirms the lease")
    east.shell("systemctl stop kubelet")
    outlast_the_lease(writes, "the federation and the kubelet stopped")
    east.shell("systemctl start kubelet")
    outlast_the_lease(writes, "the kubelet returned")
    assert "has lapsed" not in east.shell("journalctl -u kubelet -u lease-guard")
    guestbook.terminal.run("federate init prod")
    wait_until(lambda: guestbook.federation.try_kubectl("get", "clusters").code == 0, "the federation is back")
    wait_until(lambda: not has_stand_in(), "the federation confirms the lease again")

    with blocked(*guestbook.bucket):
        outlast_the_lease(writes, "the bucket became unreachable")

    assert east.database()["containerID"] == container
    assert_nothing_lost(guestbook, writes)


def test_the_status_does_not_say_protected_while_the_controller_manager_hangs(
    guestbook: Guestbook, writes: list[Write]
) -> None:
    def report() -> dict:
        return json.loads(guestbook.terminal.run("federate status prod --json 2>/dev/null"))

    wait_until(lambda: report()["data"][0]["state"] == "Protected", "the application is Protected")
    manager = report()["services"]["controller-manager"]
    os.kill(manager, signal.SIGSTOP)
    try:
        wait_until(lambda: "has checked no application" in guestbook.status(), "the status names the cause")
        hung = report()
        print(guestbook.status())
    finally:
        os.kill(manager, signal.SIGCONT)

    assert hung["data"][0]["state"] == "AtRisk"
    assert ("ControllerSilent", "critical") in [(each["kind"], each["severity"]) for each in hung["problems"]]
    wait_until(lambda: report()["data"][0]["state"] == "Protected", "the application is Protected again")
    assert_nothing_lost(guestbook, writes)


def test_a_slow_reboot_by_os_update_causes_no_failover(guestbook: Guestbook, writes: list[Write]) -> None:
    east = guestbook.east
    east.shell(SLOW_API + ONLY_A_REBOOT)

    output = guestbook.terminal.run(
        """
        provision os-update east --no-turn > os-update.log 2>&1 &
        while kill -0 $! 2>/dev/null; do
          kubectl get cluster east -ojsonpath='{.status.phase}: {.status.remedies[*].reason}{"\\n"}'
          kubectl -n guestbook get dataoperations -ojsonpath='{.items[*].status.holds[*].message}{"\\n"}'
          sleep 5
        done
        wait $! || { cat os-update.log; false; }
        cat os-update.log
        """
    )

    east.shell("rm /etc/systemd/system/kube-apiserver.service.d/slow.conf; systemctl daemon-reload")
    print("\n".join(dict.fromkeys(output.splitlines())))
    away = [line for line in output.splitlines() if line.startswith("Unreachable:")]
    assert "provision os-update" in away[0]
    assert f"node {east.name}-1 shuts down" in away[0]
    assert "is under maintenance until" in output
    assert_nothing_lost(guestbook, writes)


def test_a_site_that_is_cut_off_stops_before_the_standby_starts_and_keeps_its_writes(
    guestbook: Guestbook, writes: list[Write]
) -> None:
    """The federation's disk also goes back to before the failover."""
    east, west = guestbook.east, guestbook.west
    store = guestbook.federation.kubeconfig.with_name("data")
    guestbook.wait_for_new_backup()
    wait_until(lambda: "suspendUntil" not in str(guestbook.member(east).get("remedies")), "the maintenance has ended")

    guestbook.terminal.run("federate stop prod")
    earlier = store.copy(store.with_name("earlier"), preserve_metadata=True)
    east.shell("systemctl stop kube-apiserver")
    with blocked(east.address):
        began = time.time()
        guestbook.terminal.run("federate init prod")
        wait_until(lambda: writes[-1].address == west.address, "the standby accepts writes")
    last = [write for write in writes if write.address == east.address][-1]
    first = next(write for write in writes if write.address == west.address)
    print(f"east accepted writes for {last.acknowledged - began:.0f} s, west after {first.acknowledged - began:.0f} s")
    assert last.sent > began, "the client still reached the site"
    assert last.acknowledged < parse_time(west.database()["state"]["running"]["startedAt"]).timestamp()
    restored = guestbook.data()["restored"]

    guestbook.terminal.run("federate stop prod")  # so that nothing but the revocation keeps the old copy from starting
    guestbook.terminal.run("provision machines kill east east-1; provision machines start east east-1")
    waiting = ("get", "pod/db-0", IN_NAMESPACE, "-ojsonpath={.status.containerStatuses[0].state.waiting.reason}")
    wait_until(lambda: east.try_kubectl(*waiting).out == "Fenced", "the returned site does not start its old copy")
    shutil.rmtree(store)
    earlier.rename(store)
    guestbook.terminal.run("federate init prod")
    outlast_the_lease(writes, "the store went back")
    assert east.try_kubectl(*waiting).out == "Fenced"
    assert "federate recover" in guestbook.status()
    print(guestbook.terminal.run("federate recover --adopt"))
    fences = ("get", "configmap/hanse-fences", "--namespace=kube-system")
    wait_until(lambda: "not found" in east.try_kubectl(*fences).err, "the old copy and its fence are deleted")

    assert [write for write in writes if write.address == east.address][-1] == last
    acknowledged = list(writes)
    names = guestbook.names(west)
    lost = [write for write in acknowledged if write.name not in names]
    assert lost
    assert {write.address for write in lost} == {east.address}
    print(f"{len(lost)} of {len(acknowledged)} writes are only in east; {restored}\n{guestbook.status()}")
    assert parse_time(restored["backupTime"]).timestamp() <= lost[0].acknowledged

    wait_until(lambda: "that the application lacks in" in guestbook.status(), "the status names the kept claim")
    for options in (["--dry-run"], ["--yes"]):
        print(guestbook.federate("retained", "delete", "--all", f"--cluster={east.name}", *options))
    assert "deletionTimestamp" not in east.get("persistentvolumeclaim/data-db-0", IN_NAMESPACE)["metadata"]
