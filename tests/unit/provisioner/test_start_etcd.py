"""etcd members bootstrap a new cluster only once."""

import dataclasses
import pathlib
from collections.abc import Sequence

import pytest

from inventory.model import Role
from inventory.sources.nspawn import local_cluster
from provisioner.errors import ProvisionError
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.start_etcd import start_etcd
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess
from tests.fakes.fake_transport import FakeTransport

DONE = CommandResult(0, "", "")
ETCDCTL = "/opt/hanse/current/bin/etcdctl"


def cluster(folder: pathlib.Path, *, empty: Sequence[str], formed: bool) -> Run:
    """Return a run with three stopped members; those in `empty` have no data."""
    spec = dataclasses.replace(local_cluster("dev", 3, "10.89.0.0/24", "/key"), quorum_formed=formed)
    home = ClusterHome(folder, "dev")
    home.write_record(ClusterRecord(provider="local", nodes=3, quorum_formed=formed))
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    for host in spec.with_role(Role.ETCD):
        transport = FakeTransport(host.name)
        for program in ("systemctl", "sh", "chown", ETCDCTL):
            transport.answers[program] = lambda argv, stdin: DONE
        has_data = CommandResult(int(host.name in empty), "", "")
        transport.answers["test"] = lambda argv, stdin, result=has_data: result  # type: ignore[misc]
        run.transports[host.name] = transport
    return run


def commands_on(run: Run, host: str) -> list[str]:
    """Return a summary of the commands that start or configure a host's member."""
    transport = run.transports[host]
    assert isinstance(transport, FakeTransport)
    changing = [argv for argv in transport.commands if argv[0] in ("sh", "systemctl") and argv[-1] != "/var/lib/etcd"]
    return [argv[-1] if argv[0] == "sh" else argv[1] for argv in changing]


async def test_first_start_bootstraps_a_cluster_and_records_it(tmp_path: pathlib.Path) -> None:
    run = cluster(tmp_path, empty=["dev-1", "dev-3"], formed=False)

    await start_etcd(run)

    assert commands_on(run, "dev-1") == ["ETCD_INITIAL_CLUSTER_STATE=new", "restart"]
    assert commands_on(run, "dev-2") == ["start"], "an interrupted run already bootstrapped it"
    record = run.home.read_record()
    assert record is not None
    assert record.quorum_formed


@pytest.mark.parametrize(
    ("empty", "command"),
    [
        (["dev-2"], "provision etcd repair dev --replace dev-2"),
        (["dev-1", "dev-2"], "provision etcd restore dev"),
        (["dev-1", "dev-2", "dev-3"], "provision etcd restore dev"),
    ],
)
async def test_members_that_lost_their_data_do_not_bootstrap_again(
    tmp_path: pathlib.Path, empty: list[str], command: str
) -> None:
    run = cluster(tmp_path, empty=empty, formed=True)

    with pytest.raises(ProvisionError, match="etcd has lost its data") as failure:
        await start_etcd(run)

    assert command in failure.value.next_step
    assert all(commands_on(run, host.name) == [] for host in run.spec.with_role(Role.ETCD))


async def test_members_with_data_just_start(tmp_path: pathlib.Path) -> None:
    run = cluster(tmp_path, empty=[], formed=True)
    await start_etcd(run)
    assert {tuple(commands_on(run, host.name)) for host in run.spec.with_role(Role.ETCD)} == {("start",)}
