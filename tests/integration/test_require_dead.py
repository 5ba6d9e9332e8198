"""`--dead` applies only to dead hosts: a host that responds in any way is rejected."""

import dataclasses
import datetime as dt
import io
import pathlib
import socket
from collections.abc import Iterator
from typing import Any, cast

import pytest
from click.testing import CliRunner

from inventory.model import ClusterSpec, HostSpec, Provider, SshSettings
from provisioner.actions.etcd.restore_on_new_hosts import require_old_hosts_down
from provisioner.cli import provision
from provisioner.errors import HostUnreachableError, InventoryError
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.phases.require_dead import require_dead
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord
from provisioner.transports import login
from provisioner.transports.login import SshAccess
from tests.integration.loopback_sshd import SSHD, Sshd, running_sshd

pytestmark = pytest.mark.skipif(not SSHD, reason="sshd is not installed (apt-get install openssh-server)")


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


def run_with(host: HostSpec, access: SshAccess, tmp_path: pathlib.Path) -> Run:
    spec = ClusterSpec(name="c", hosts=(host,), provider=Provider.STATIC)
    home = ClusterHome(tmp_path, "c")
    return Run(spec=spec, home=home, provider=cast(Any, None), access=access, progress=PlainProgress(io.StringIO()))


@pytest.mark.parametrize(
    ("key", "known", "said"),
    [("client", "own", "SSH login succeeds"), ("stranger", "own", "rejected the login"), ("client", "", "not known")],
)
async def test_responding_host_is_not_dead(sshd: Sshd, tmp_path: pathlib.Path, key: str, known: str, said: str) -> None:
    run = run_with(sshd.spec(key), sshd.access(sshd.host_key if known else ""), tmp_path)

    with pytest.raises(InventoryError, match=f"loop is still up, so --dead is not allowed: .*{said}.* power it off"):
        await require_dead(run, run.spec.hosts)


def test_etcd_restore_rejects_excluding_a_responding_host(
    sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With `etcd restore --without`, the other members would restart while this one keeps running."""
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = ClusterHome(tmp_path, "c")
    key = sshd.folder / "stranger"  # the host responds but rejects the key
    hosts = [
        f"{{name: {name}, address: {address}, ssh: {{port: {sshd.port}, user: root, key: {key}}}}}"
        for name, address in (("m1", "127.0.0.1"), ("m2", "127.0.0.2"), ("m3", "127.0.0.3"))
    ]
    text = "hosts:\n" + "".join(f"  - {host}\n" for host in hosts)
    home.write_record(ClusterRecord(provider="static", inventory=text, inventory_name="hosts.yaml", masters=3))
    home.known_hosts.write_text(f"[127.0.0.1]:{sshd.port} {sshd.host_key}\n")

    done = CliRunner().invoke(provision, ["etcd", "restore", "c", "--without", "m1", "--dry-run"])

    assert done.exit_code == 2, done.output
    assert "m1 is still up, so --without is not allowed: the host rejected the login" in done.output
    assert "Members on reachable hosts are re-created" in done.output


async def test_host_that_refuses_connections_is_not_dead(sshd: Sshd, tmp_path: pathlib.Path) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))  # and never listens
        host = sshd.spec()
        host = dataclasses.replace(host, ssh=dataclasses.replace(host.ssh, port=free.getsockname()[1]))
        run = run_with(host, sshd.access(""), tmp_path)
        with pytest.raises(InventoryError, match="loop is still up, so --dead is not allowed: no response"):
            await require_dead(run, run.spec.hosts)


async def test_unresponsive_host_is_dead(sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(login, "CONNECT_TIMEOUT", 1)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen(0)
        port = silent.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)):  # fills the accept queue, so the next SYN is dropped
            host = dataclasses.replace(sshd.spec(), ssh=dataclasses.replace(sshd.spec().ssh, port=port))
            run = run_with(host, sshd.access(""), tmp_path)
            await require_dead(run, run.spec.hosts)


async def test_host_too_busy_for_a_login_is_not_dead(
    sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(login, "CONNECT_TIMEOUT", 1)
    with socket.create_server(("127.0.0.1", 0)) as busy:  # the kernel accepts, but nothing responds
        host = dataclasses.replace(sshd.spec(), ssh=dataclasses.replace(sshd.spec().ssh, port=busy.getsockname()[1]))
        run = run_with(host, sshd.access(""), tmp_path)
        with pytest.raises(InventoryError, match="loop is still up, so --dead is not allowed"):
            await require_dead(run, run.spec.hosts)


async def test_host_that_cannot_be_checked_is_not_dead(sshd: Sshd, tmp_path: pathlib.Path) -> None:
    lost_key = HostSpec(name="loop", address="127.0.0.1", ssh=SshSettings(user="root", key=str(tmp_path / "none")))
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        bastion = f"root@127.0.0.1:{free.getsockname()[1]}"
        behind = dataclasses.replace(sshd.spec(), ssh=dataclasses.replace(sshd.spec().ssh, bastion=bastion))
        for host in (lost_key, behind):
            run = run_with(host, sshd.access(sshd.host_key), tmp_path)
            with pytest.raises(HostUnreachableError):
                await require_dead(run, run.spec.hosts)


async def test_cluster_with_a_responding_host_is_not_recreated_elsewhere(sshd: Sshd, tmp_path: pathlib.Path) -> None:
    run = run_with(sshd.spec(), sshd.access(sshd.host_key), tmp_path)
    issue_certificates(run.spec, run.home.pki, dt.datetime.now(dt.UTC))

    with pytest.raises(InventoryError, match="not every host of c is lost: loop: SSH login succeeds"):
        await require_old_hosts_down(run)
