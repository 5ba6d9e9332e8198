"""A federation that version 0.2.0 installed on three hosts is upgraded, and then changes its hosts. Runs in order."""

import pathlib
import shutil

import pytest

from tests.allowed_skips import NO_HISTORY
from tests.machines.conftest import ROOT, Operator, long_run, run
from tests.machines.hosted_federation import ZONE, Federation, staying_available
from tests.packages import call, installed

pytestmark = [long_run, pytest.mark.timeout(900)]
RELEASED = "46a73a25"
NAME = "released"


@pytest.fixture(scope="module")
def old(operator, tmp_path_factory):
    if run(["git", "-C", str(ROOT), "cat-file", "-e", RELEASED]).code:
        pytest.skip(NO_HISTORY)
    work, home = tmp_path_factory.mktemp("released"), pathlib.Path(f"{operator.home}-federation")
    call("git", "archive", "--prefix=source/", f"--output={work / 'source.tar'}", RELEASED, cwd=ROOT)
    call("tar", "-xf", "source.tar", cwd=work)
    federate = installed(work / "venv", f"{work / 'source'}[operator]") / "federate"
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
