"""OS package updates that require a reboot, and resuming an interrupted update."""

import json
from collections.abc import Iterator

import pytest

from tests.machines.conftest import BIN, NAME, Done, Operator, on_host, run, run_runbook
from tests.machines.package_archive import ARCHIVE, ONLY_THAT_ARCHIVE

LAST = f"{NAME}-5"
AS_BEFORE = r"""
rm -rf /etc/apt/sources.list /etc/apt/sources.list.d
mv /var/tmp/sources/* /etc/apt/
dpkg --purge hanse-probe >/dev/null 2>&1
rm -rf /var/tmp/archive /var/tmp/probe /var/tmp/sources
"""


@pytest.fixture(scope="module", autouse=True)
def archive(cluster: Operator) -> Iterator[None]:
    """Make this the only repository on all hosts. It has an update for the last host."""
    on_host(cluster, 5, ARCHIVE)
    for number in range(1, 6):
        on_host(cluster, number, ONLY_THAT_ARCHIVE)
    yield
    for number in range(1, 6):
        on_host(cluster, number, AS_BEFORE)


def boot_of(cluster: Operator) -> str:
    return str(cluster.get("node", LAST)["status"]["nodeInfo"]["bootID"])


def cut_off(cluster: Operator, edge: str) -> Done:
    """Run an update that is killed at this failpoint."""
    env = {**cluster.env, "PROVISION_FAILPOINT": f"{edge}=kill"}
    return run([str(BIN / "provision"), "os-update", NAME], env=env)


def test_unreadable_repository_is_reported_and_nothing_changes(cluster: Operator) -> None:
    on_host(cluster, 4, "echo 'deb file:/nowhere ./' > /etc/apt/sources.list.d/nowhere.list")

    done = cluster.provision("os-update", NAME)

    on_host(cluster, 4, "rm /etc/apt/sources.list.d/nowhere.list")
    assert done.code == 1
    assert f"{NAME}-4" in done.err
    assert "cannot refresh the package indexes" in done.err


def test_host_is_drained_updated_and_rebooted_and_a_killed_run_resumes(cluster: Operator) -> None:
    before, revision = boot_of(cluster), cluster.get("nodes")["items"]
    requested = cluster.provision("os-update", NAME, "--dry-run", "--json")
    plan = json.loads(requested.out.splitlines()[-1])
    assert {action["host"] for action in plan["actions"]} == {"", LAST}

    assert cut_off(cluster, f"did {LAST}/cordon").code == -9
    assert cluster.get("node", LAST)["spec"]["unschedulable"] is True
    done = run_runbook(cluster, "os_update")

    assert done.code == 0, done.err + done.out
    assert "hanse-probe 2" in on_host(cluster, 5, "dpkg-query --show --showformat='${Package} ${Version}' hanse-probe")
    assert boot_of(cluster) != before
    assert "unschedulable" not in cluster.get("node", LAST)["spec"]
    untouched = {node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"] for node in revision}
    now = {node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"] for node in cluster.get("nodes")["items"]}
    assert {name for name, boot in now.items() if untouched[name] != boot} == {LAST}

    assert "Nothing to do" in cluster.provision("os-update", NAME).out
