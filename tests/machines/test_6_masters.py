"""
Add, remove and replace masters under fifty writes per second. No acknowledged write is lost, whatever is killed.

Uses its own cluster of three masters and a worker, with monitoring. The tests run in order.
"""

import dataclasses
import json
import os
import pathlib
import subprocess
import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest

from tests.machines.conftest import BIN, Done, KubectlUser, Operator, long_run, run
from tests.machines.writes import writing
from tests.waiting import eventually

pytestmark = long_run
NAME = "masters"


@dataclasses.dataclass
class Masters(KubectlUser):
    """The operator and the cluster of these tests."""

    person: Operator

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.person.home / "clusters" / NAME / "kubeconfig"

    def provision(self, *args: str) -> Done:
        return self.person.provision(*args)

    def node(self, name: str) -> Any:
        return json.loads(self.kubectl("get", "node", name, "-o", "json"))

    def names(self, label: str = "node-role.kubernetes.io/control-plane") -> list[str]:
        """Return the masters' names in numeric order."""
        reported = json.loads(self.kubectl("get", "nodes", "-l", label, "-o", "json"))
        return sorted(
            (item["metadata"]["name"] for item in reported["items"]), key=lambda name: int(name.rpartition("-")[2])
        )

    def on(self, name: str, script: str) -> str:
        """Run a script on a machine and return its output."""
        home = self.person.home / "clusters" / NAME
        addresses = self.node(name)["status"]["addresses"]
        [address] = [entry["address"] for entry in addresses if entry["type"] == "InternalIP"]
        argv = ["ssh", "-i", str(home / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={home / 'known_hosts'}"]
        done = run([*argv, f"root@{address}", "sh", "-s"], stdin=script, timeout=60)
        assert done.code == 0, done.err
        return done.out

    def leader(self) -> str:
        reported = self.provision("etcd", "status", NAME).out.splitlines()
        return next(line.split()[0] for line in reported if "leader, healthy" in line)

    def die(self, name: str) -> None:
        """Power off a machine and wait until the cluster has noticed."""
        assert self.provision("machines", "kill", NAME, name).code == 0
        # Retry, because the virtual IP may be moving away from the dead machine.
        gone = ("wait", "--for=condition=Ready=Unknown", f"node/{name}", "--timeout=5s")
        eventually(lambda: self.try_kubectl(*gone).code == 0, f"node {name} is unknown", timeout=120)

    def runbook(self, page: str, node: str) -> Done:
        env = {**self.person.env, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}
        settings = [f"--set=CLUSTER={NAME}", f"--set=NODE={node}"]
        return run([str(BIN / "provision"), "runbook", "run", page, *settings], env=env, timeout=500)

    def killed_at(self, location: str, *args: str) -> int:
        env = {**os.environ, **self.person.env, "PROVISION_FAILPOINT": f"{location}=kill"}
        argv = [str(BIN / "provision"), *args]
        return subprocess.run(argv, env=env, capture_output=True, timeout=600, check=False).returncode

    def scraped(self, job: str) -> list[str]:
        """Return the hosts of a job's samples in the last hour."""
        query = urllib.parse.quote(f'count by (instance) (count_over_time(up{{job="{job}"}}[1h]))')
        series = json.loads(self.kubectl("get", "--raw", f"/prometheus/api/v1/query?query={query}"))["data"]["result"]
        return sorted(each["metric"]["instance"] for each in series)

    def assert_converged(self) -> None:
        again = self.provision("cluster", NAME)
        assert "Nothing to do" in again.out, again.out + again.err
        eventually(lambda: self.provision("status", NAME, "--hosts").code == 0, "all is healthy", timeout=60)


@pytest.fixture(scope="module")
def masters(operator: Operator) -> Iterator[Masters]:
    person = Masters(operator)
    person.provision("destroy", NAME, "--purge")
    done = person.provision("cluster", NAME, "--nodes", "4", "--masters", "3", "--monitoring", "--no-merge")
    assert done.code == 0, done.err
    yield person
    person.provision("destroy", NAME, "--purge")


def test_dead_first_master_is_replaced(masters: Masters) -> None:
    first = masters.names()[0]
    masters.die(first)
    rejected = masters.runbook("replace_master", f"{NAME}-4")
    assert f"Node {NAME}-4 is not a master" in rejected.err

    with writing(masters.kubeconfig) as writes:
        done = masters.runbook("replace_first_master", first)

    assert done.code == 0, done.err + done.out
    assert (writes.lost, first in masters.names(), len(masters.names())) == ([], False, 3)
    masters.assert_converged()
    print(f"first master replaced in {done.seconds:.1f} s, longest gap of writes {writes.longest_gap:.2f} s")


def test_prometheus_keeps_its_metrics_when_its_master_is_replaced(masters: Masters) -> None:
    first, second, _ = masters.names()
    eventually(lambda: masters.scraped("prometheus") == [first], "Prometheus has scraped itself", timeout=120)

    done = masters.provision("nodes", "replace", NAME, first)

    assert done.code == 0, done.err + done.out
    eventually(lambda: masters.scraped("prometheus") == sorted([first, second]), "both have samples", timeout=120)
    masters.assert_converged()


def test_dead_etcd_leader_is_replaced(masters: Masters) -> None:
    leader = masters.leader()
    masters.die(leader)

    with writing(masters.kubeconfig) as writes:
        done = masters.runbook("replace_master", leader)

    assert done.code == 0, done.err + done.out
    assert (writes.lost, leader in masters.names(), len(masters.names())) == ([], False, 3)
    masters.assert_converged()
    print(f"leader replaced in {done.seconds:.1f} s, longest gap of writes {writes.longest_gap:.2f} s")


def test_live_master_is_replaced_despite_repeated_kills(masters: Masters) -> None:
    leader = masters.leader()
    new = f"{NAME}-{max(int(name.rpartition('-')[2]) for name in masters.names('kubernetes.io/hostname')) + 1}"
    command = ("nodes", "replace", NAME, leader)

    with writing(masters.kubeconfig) as writes:
        for location in (
            f"did {new}/machine", f"begun {new}/files", f"did etcd/add {new}", f"begun {new}/etcd",
            f"did etcd/promote {new}", f"did {leader}/stop", f"did {leader}/lead", f"did etcd/remove {leader}",
            f"did {leader}/revoke", "begun clients", f"begun {leader}/clean", f"did {leader}/clean",
        ):  # fmt: skip
            assert masters.killed_at(location, *command) == -9, location
            other = masters.provision("nodes", "add", NAME)
            assert "Run `provision nodes replace" in other.err
        done = masters.provision(*command)

    assert done.code == 0, done.err + done.out
    assert writes.lost == []
    assert (leader in masters.names(), new in masters.names()) == (False, True)
    masters.assert_converged()
    print(f"replaced by thirteen runs, longest gap of writes {writes.longest_gap:.2f} s")


def test_scale_from_three_masters_to_one_and_back(masters: Masters) -> None:
    leader = masters.leader()
    going = [leader, next(name for name in masters.names() if name != leader)]
    even = masters.provision("nodes", "remove", NAME, leader)
    assert (even.code, "2 etcd members are an even number" in even.err) == (2, True), even.err

    with writing(masters.kubeconfig) as writes:
        fewer = masters.provision("nodes", "remove", NAME, *going)
        assert fewer.code == 0, fewer.err
        assert len(masters.names()) == 1
        masters.assert_converged()
        more = masters.provision("nodes", "add", NAME, "--control-plane", "--count", "2")

    assert more.code == 0, more.err
    assert writes.lost == []
    assert len(masters.names()) == 3
    masters.assert_converged()
    print(f"shrunk in {fewer.seconds:.1f} s, grown in {more.seconds:.1f} s, longest gap {writes.longest_gap:.2f} s")


def test_removal_that_would_lose_quorum_is_rejected(masters: Masters) -> None:
    dead, *alive = masters.names()
    masters.die(dead)
    try:
        done = masters.provision("nodes", "replace", NAME, alive[0])
    finally:
        assert masters.provision("machines", "start", NAME, dead).code == 0

    assert f"etcd accepts no new member while member {dead} is down" in done.err
    eventually(lambda: masters.provision("status", NAME, "--hosts").code == 0, "all is healthy", timeout=90)
    masters.assert_converged()
