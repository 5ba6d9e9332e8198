"""A federation that a release installed on three hosts is upgraded, and then changes its hosts. Runs in order."""

import pathlib
import shutil

import pytest

from cluster.version import VERSION
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.upgrades import store_version
from tests.machines.conftest import Operator, long_run, run
from tests.machines.hosted_federation import ZONE, Federation, staying_available
from tests.machines.released_clusters import programs_of

pytestmark = [long_run, pytest.mark.timeout(900)]
RELEASED = {"from_0_2": "46a73a25", "from_0_6": "bd17b73f"}
NAME = "released"


@pytest.fixture(scope="module", params=RELEASED)
def old(operator, tmp_path_factory, request):
    federate = programs_of(RELEASED[request.param], tmp_path_factory.mktemp("released")) / "federate"
    home = pathlib.Path(f"{operator.home}-federation")
    federation = Federation(Operator(home, operator.kubectl_binary), NAME)
    for folder in (home, operator.home / "cache"):
        folder.mkdir(exist_ok=True)
    (home / "cache").unlink(missing_ok=True)
    (home / "cache").symlink_to(operator.home / "cache")
    try:
        environment = {**federation.operator.env, "PYTHONPATH": ""}
        done = run([str(federate), "init", NAME, "--nodes=3", f"--dns-zone={ZONE}"], env=environment, timeout=900)
        assert done.code == 0, done.err + done.out
        federation.kubectl("create", "configmap", "kept")
        yield federation
    finally:
        federation.operator.provision("federation", "destroy", NAME, "--purge")
        shutil.rmtree(home, ignore_errors=True)


def test_it_is_upgraded_and_then_replaces_a_host(old):
    [released] = {host["release"] for host in old.hosts()}
    old.federate("upgrade")
    record = old.kubectl("get", "configmap", store_version.NAME, f"--namespace={SYSTEM_NAMESPACE}")
    assert record["data"]["version"] == VERSION
    with staying_available(old):
        old.must("kill", "NAME", f"{NAME}-2")
        old.must("nodes", "replace", "NAME", f"{NAME}-2", "--dead")
    hosts = old.hosts()
    assert [host["name"] for host in hosts] == [f"{NAME}-{number}" for number in (1, 3, 4)]
    assert released not in {host["release"] for host in hosts}
    assert {old.sh(host["address"], "systemctl is-active etcd-guard") for host in hosts} == {"active\n"}
    assert old.kubectl("get", "configmap", "kept")["metadata"]["name"] == "kept"


def test_it_grows_to_five_hosts_and_shrinks_again(old):
    old.must("nodes", "add", "NAME")
    assert len(old.status()["etcd_members"]) == 5
    old.must("nodes", "remove", "NAME", f"{NAME}-1", f"{NAME}-3")
    assert [host["name"] for host in old.hosts()] == [f"{NAME}-{number}" for number in (4, 5, 6)]
    assert "Everything is up to date" in old.federate("init")
    assert old.kubectl("get", "configmap", "kept")["metadata"]["name"] == "kept"
