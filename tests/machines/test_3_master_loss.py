"""When a master dies, the API recovers within 15 seconds, workloads are unaffected, and the master rejoins on boot."""

import time

import pytest

from tests.machines.conftest import NAME, Operator, long_run
from tests.waiting import eventually


@pytest.mark.parametrize("number", [1, *(pytest.param(number, marks=long_run) for number in (2, 3))])
def test_losing_a_master(cluster: Operator, number: int) -> None:
    if cluster.try_kubectl("get", "deployment", "steady").code != 0:
        cluster.kubectl("create", "deployment", "steady", "--image=hanse.local/web:1", "--replicas=2")
        cluster.kubectl("rollout", "status", "deployment/steady", "--timeout=60s")
    before = {p["metadata"]["uid"] for p in cluster.get("pods", "-l", "app=steady")["items"]}
    machine = f"{NAME}-{number}"

    killed = cluster.provision("machines", "kill", NAME, machine)
    assert killed.code == 0, killed.err
    lost_at = time.monotonic()
    try:
        eventually(lambda: (
                cluster.try_kubectl("annotate", "deployment", "steady", f"lost={machine}", "--overwrite",
                                    "--request-timeout=5s").code == 0
            ), "the API answers and takes writes")  # fmt: skip
        outage = time.monotonic() - lost_at
        assert outage <= 15, f"the API was away for {outage:.1f} s"
        pods = cluster.get("pods", "-l", "app=steady")["items"]
        assert {p["metadata"]["uid"] for p in pods} == before
        assert all(p["status"]["phase"] == "Running" for p in pods)
        if number == 2:  # check only once, because it waits for the grace period
            eventually(
                lambda: "NotReady" in cluster.kubectl("get", "node", machine), "the node is NotReady", timeout=90
            )
    finally:
        started = cluster.provision("machines", "start", NAME, machine)
        assert started.code == 0, started.err

    eventually(lambda: cluster.provision("status", NAME, "--hosts").code == 0, "everything is well again", timeout=60)
