"""`provision status` gives up on a silent host quickly, but waits for a busy host that it has logged in to."""

import asyncio
import io
import pathlib
import socket
from collections.abc import Iterator

import pytest

from inventory.model import ClusterSpec, HostSpec, Provider, SshSettings
from provisioner.actions.status import read
from provisioner.machines.existing import ExistingMachines
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord
from tests.integration.loopback_sshd import SSHD, Sshd, running_sshd

pytestmark = pytest.mark.skipif(not SSHD, reason="sshd is not installed (apt-get install openssh-server)")


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


async def problem_of(host: HostSpec, sshd: Sshd, folder: pathlib.Path) -> str:
    home = ClusterHome(folder, "c")
    home.write_record(
        ClusterRecord(provider="static", inventory=f"hosts: [{{name: {host.name}, address: {host.address}}}]")
    )
    spec = ClusterSpec(name="c", hosts=(host,), provider=Provider.STATIC)
    access, progress = sshd.access(sshd.host_key), PlainProgress(io.StringIO())
    status = await read.read_status(
        Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=progress)
    )
    return status.hosts[0].reachable


async def test_silent_host_is_unreachable(sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read, "HOST_TIMEOUT", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ssh = SshSettings(user="root", port=silent.getsockname()[1], key=str(sshd.folder / "client"))
        host = HostSpec(name="silent", address="127.0.0.1", ssh=ssh)
        assert await problem_of(host, sshd, tmp_path) == "no response within 0.1 s"


async def test_checks_after_the_login_have_their_own_deadline(
    sshd: Sshd, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(read, "read_facts", hang)
    monkeypatch.setattr(read, "HOST_TIMEOUT", 50.0)
    monkeypatch.setattr(read, "CHECKS_TIMEOUT", 0.1)
    assert await problem_of(sshd.spec(), sshd, tmp_path) == "SSH login succeeds, but the checks take more than 0.1 s"
