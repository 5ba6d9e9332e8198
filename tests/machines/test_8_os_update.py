"""OS package updates on a cluster with a used host, and resuming an interrupted update."""

import json
import os
import signal
import subprocess

import pytest

from tests.machines.conftest import BIN, NAME, USED_HOST, WEB, Done, Operator, on_host, run, run_runbook
from tests.machines.package_archive import (
    DEAD_REPOSITORY,
    NEEDS_REBOOT,
    ONLY_THAT_ARCHIVE,
    WITHOUT_DEAD_REPOSITORY,
    update,
)
from tests.machines.used_hosts import HELD, job
from tests.waiting import eventually

USED = f"{NAME}-{USED_HOST}"


@pytest.fixture(scope="module", autouse=True)
def _local_repositories(cluster: Operator) -> None:
    for number in {1, 2, 3, 4, 5} - {USED_HOST}:
        on_host(cluster, number, ONLY_THAT_ARCHIVE)


def boots(cluster: Operator) -> dict[str, str]:
    return {node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"] for node in cluster.get("nodes")["items"]}


def version_on(cluster: Operator, number: int, name: str) -> str:
    return on_host(cluster, number, f"dpkg --audit; dpkg-query --show --showformat='${{Version}}' {name}")


def cut_off(cluster: Operator, edge: str) -> Done:
    """Run an update that is killed at this failpoint."""
    env = {**cluster.env, "PROVISION_FAILPOINT": f"{edge}=kill"}
    return run([str(BIN / "provision"), "os-update", NAME], env=env)


def test_a_host_with_a_dead_repository_is_skipped_and_the_next_one_is_updated(cluster: Operator) -> None:
    on_host(cluster, USED_HOST, DEAD_REPOSITORY)
    on_host(cluster, 5, update("hanse-other"))

    done = cluster.provision("os-update", NAME)

    assert done.code == 1
    assert f"{USED}: cannot refresh the package indexes" in done.err
    assert version_on(cluster, 5, "hanse-other") == "2"


@pytest.mark.timeout(900)
def test_host_is_drained_updated_and_rebooted_and_a_killed_run_resumes(cluster: Operator) -> None:
    paused = f"touch /run/began; until [ -e /run/go-on ]; do sleep 0.2; done; {NEEDS_REBOOT}"
    on_host(cluster, USED_HOST, WITHOUT_DEAD_REPOSITORY + update("hanse-probe", postinst=paused))
    before = boots(cluster)
    plan = json.loads(cluster.provision("os-update", NAME, "--dry-run", "--json").out.splitlines()[-1])
    assert {action["host"] for action in plan["actions"]} == {"", USED}

    with subprocess.Popen([BIN / "provision", "os-update", NAME], env=os.environ | cluster.env) as interrupted:
        try:
            eventually(lambda: on_host(cluster, USED_HOST, "find /run -maxdepth 1 -name began"), "dpkg runs", 200)
        finally:
            interrupted.send_signal(signal.SIGTERM)
    on_host(cluster, USED_HOST, "touch /run/go-on")
    assert cut_off(cluster, f"did {USED}/cordon").code == -9
    assert cluster.get("node", USED)["spec"]["unschedulable"] is True
    cluster.kubectl("apply", "-n", "past", "-f-", stdin=job("running", WEB, USED, "sleep 40"))
    done = run_runbook(cluster, "os_update")

    assert done.code == 0, done.err + done.out
    assert version_on(cluster, USED_HOST, "hanse-probe") == "2"
    assert {name for name, boot in boots(cluster).items() if before[name] != boot} == {USED}
    assert "unschedulable" not in cluster.get("node", USED)["spec"]
    assert cluster.get("job", "running", "-n", "past")["status"]["succeeded"] == 1
    for command in ("os-update", "status"):
        assert f"{HELD} (it is held)" in cluster.provision(command, NAME).out

    on_host(cluster, USED_HOST, f"apt-get install -qq --allow-change-held-packages {HELD}")
    assert "Nothing to do" in cluster.provision("os-update", NAME).out
