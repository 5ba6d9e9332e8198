"""
Upgrades, CA rotation and snapshots on federation hosts, while the API and name servers are queried continuously.

Uses one machine, and three in long runs.
"""

import json
import os
import subprocess
from collections.abc import Callable, Iterator

import pytest

from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.snapshots import store_file
from tests.integration.federation import operated
from tests.integration.federation.members import config_map
from tests.integration.federation.recovery import secret
from tests.machines.conftest import BIN, NAME, Operator, long_run, run
from tests.machines.hosted_federation import Federation, made, staying_available
from tests.machines.other_releases import other_release
from tests.machines.short_lived import expire_kubeconfigs, overdue, put
from tests.ports import free_ports
from tests.waiting import eventually


@pytest.fixture(scope="module")
def single(operator: Operator) -> Iterator[Federation]:
    with made(operator, f"{NAME}-fed1", 1) as federation:
        yield federation


@pytest.fixture(scope="module")
def three(operator: Operator) -> Iterator[Federation]:
    with made(operator, f"{NAME}-fed3", 3) as federation:
        yield federation


@pytest.fixture(scope="module")
def other(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Callable[[], str]:
    """Return a function that imports a modified release. A federation must exist, to provide the base release."""
    folder = tmp_path_factory.mktemp("releases")
    return lambda: other_release(operator, folder, "federated", {"site-packages/federation/other.txt": "other\n"})


def test_single_host_is_upgraded_and_rolled_back(single: Federation, other: Callable[[], str]) -> None:
    [before] = single.hosts()
    digest = other()
    single.kubectl("create", "namespace", "kept")

    assert f"It runs release {digest}." in single.federate("upgrade", f"--to={digest}")
    assert [host["release"] for host in single.hosts()] == [digest]
    assert "Nothing to do" in single.must("init", "NAME"), "init must not change the release"
    single.must("upgrade", "NAME", "--back")

    assert [host["release"] for host in single.hosts()] == [before["release"]]
    assert single.kubectl("get", "namespace", "kept")["metadata"]["name"] == "kept"
    rejected = single.operator.provision("federation", "etcd", "snapshot", single.name)
    assert (rejected.code, "its single host stores its data in a file" in rejected.err) == (2, True)


def back_up_and_restore(federation: Federation) -> None:
    federation.kubectl("create", "namespace", "in-the-backup")
    snapshot = json.loads(federation.must("backup", "NAME", "--json").splitlines()[-1])["snapshot"]
    later = federation.kubectl("create", "namespace", "after-the-backup")

    federation.must("restore", "NAME", snapshot)

    names = {item["metadata"]["name"] for item in federation.kubectl("get", "namespaces")["items"]}
    assert ("in-the-backup" in names, "after-the-backup" in names) == (True, False)
    again = federation.kubectl("create", "namespace", "after-the-backup")
    assert int(again["metadata"]["resourceVersion"]) > int(later["metadata"]["resourceVersion"])


def test_single_host_is_restored_from_a_backup(single: Federation) -> None:
    back_up_and_restore(single)


@long_run
def test_single_host_boots_with_expired_certificates_and_federate_renews_its_kubeconfig(single: Federation) -> None:
    [host], state = single.hosts(), single.kubeconfig.parent
    pki = state / "pki"
    ssh = [
        "ssh",
        "-i",
        f"{state}/ssh/id_ed25519",
        f"-oUserKnownHostsFile={state}/known_hosts",
        f"root@{host['address']}",
    ]
    expired = overdue(pki, pki / "hosts" / host["name"], days=90)
    assert run([*ssh, "sh", "-es"], stdin=put(expired)).code == 0
    single.must("kill", "NAME", host["name"])

    single.must("start", "NAME", host["name"])

    request = [single.operator.kubectl_binary, "get", "namespaces"]
    eventually(lambda: run([*request, f"--kubeconfig={single.kubeconfig}"]).code == 0, "the API responds", timeout=120)
    copy = single.operator.home / "federations" / single.name / "kubeconfig"
    expire_kubeconfigs(pki, copy)
    single.federate("kubeconfig")
    assert run([*request, f"--kubeconfig={copy}"]).code == 0
    single.must("certs", "status", "NAME")


def test_single_host_is_stopped(single: Federation) -> None:
    assert "Stopped" in single.federate("stop")

    assert single.operator.provision("federation", "status", single.name).code == 1


@long_run
def test_three_hosts_are_upgraded_one_at_a_time(three: Federation, other: Callable[[], str]) -> None:
    digest = other()
    with staying_available(three):
        paused = three.must("upgrade", "NAME", f"--to={digest}", f"--pause-after={three.name}-1")
        assert f"`provision upgrade --federation {three.name}` to resume" in paused
        three.must("upgrade", "NAME")
    assert {host["release"] for host in three.hosts()} == {digest}


@long_run
def test_three_hosts_rotate_their_cas_without_downtime(three: Federation) -> None:
    before = three.kubeconfig.read_text()
    three.must("certs", "rotate-ca", "NAME")
    assert three.kubeconfig.read_text() != before
    assert three.kubectl("get", "namespaces")["items"]
    assert "Nothing to do" in three.must("init", "NAME")


@long_run
def test_three_hosts_are_restored_from_a_snapshot(three: Federation) -> None:
    kept = three.kubectl("create", "namespace", "in-the-snapshot")
    three.must("etcd", "snapshot", "NAME")
    later = three.kubectl("create", "namespace", "after-the-snapshot")
    three.must("etcd", "snapshot", "NAME", "--verify")  # exits with 1 if a snapshot is invalid

    three.must("etcd", "restore", "NAME")

    names = {item["metadata"]["name"]: item["metadata"]["uid"] for item in three.kubectl("get", "namespaces")["items"]}
    assert names["in-the-snapshot"] == kept["metadata"]["uid"]
    assert "after-the-snapshot" not in names
    again = three.kubectl("create", "namespace", "after-the-restore")
    assert int(again["metadata"]["resourceVersion"]) > int(later["metadata"]["resourceVersion"])
    three.hosts()


@long_run
def test_three_hosts_are_restored_from_a_backup(three: Federation) -> None:
    back_up_and_restore(three)


def kill_move(federation: Federation) -> None:
    """Kill the command once the host owns the federation, before its store is there."""
    config = federation.operator.home / "federations" / federation.name / "federation.json"
    argv = [str(BIN / "federate"), "init", federation.name, "--move", "--nodes=1"]
    with subprocess.Popen(argv, env={**os.environ, **federation.operator.env}) as command:
        try:
            eventually(
                lambda: command.poll() is not None or json.loads(config.read_text())["provider"],
                "the move takes effect",
                timeout=600,
            )
            assert command.poll() is None
        finally:
            command.kill()


@long_run
def test_a_local_federation_moves_to_a_host_although_it_is_killed(operator: Operator) -> None:
    """tests/soak/test_move_to_hosts.py has members, and hosts with etcd."""
    moved = Federation(operator, f"{NAME}-move")
    local, (port, dns_port) = operated.Operator(operator.home, moved.name), free_ports(2)
    try:
        ports = (f"--secure-port={port}", f"--dns-port={dns_port}")
        moved.federate("init", "--dns-zone=fed.example.com", *ports, "--no-start-at-boot")
        local.api.create(secret("first"))
        before = local.api.get(SECRETS, "password")

        kill_move(moved)
        assert [file.stem for file in (local.folder / "run").glob("*.pid")] == ["dns-server"]
        moved.federate("init", "--move", "--nodes=1")

        after = local.api.get(SECRETS, "password")
        assert (after["metadata"]["uid"], after["data"]) == (before["metadata"]["uid"], before["data"])
        assert int(after["metadata"]["resourceVersion"]) > store_file.BUMP
        assert len(moved.hosts()) == 1
        local.api.create(config_map("later"))
        again = operator.provision("federation", "import-store", moved.name, str(local.folder / "data/store.db.moved"))
        assert ("Nothing to do" in again.out, bool(local.api.get(CONFIG_MAPS, "later"))) == (True, True)
    finally:
        moved.federate("destroy", "--yes")
        operator.provision("federation", "destroy", moved.name, "--yes")  # if the move has not taken effect
