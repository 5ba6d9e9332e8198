"""An operator and the autoscalers of three masters share a simulated AWS account. Each master is a directory."""

import asyncio
import contextlib
import dataclasses
import io
import json
import os
import shutil
import subprocess
from unittest import mock

import boto3
import pytest
from botocore.exceptions import ClientError

from cluster.clock import utc_now
from inventory.load_pools import pool_from_options
from inventory.model import HostSpec
from inventory.pools.model import MemberState
from provisioner.actions.autoscaler import master_service, on_master
from provisioner.actions.describe import describe_record, hosts_named, machine_provider
from provisioner.actions.team_state import locked_state
from provisioner.errors import HostUnreachableError
from provisioner.machines.aws.autoscaler_user import autoscaler_policy
from provisioner.machines.registry import descriptor_of
from provisioner.phases.issue_certificates import hosts_with_certificates, issue_certificates
from provisioner.pools.declare import with_requested_pool
from provisioner.pools.record import recorded_context, with_pools
from provisioner.pools.scaling import Scaling, fingerprint, with_scaling
from provisioner.pools.steps import with_members
from provisioner.progress import PlainProgress
from provisioner.sharing import replicas
from provisioner.sharing.archive import read_files
from provisioner.state import ClusterHome, LockedError
from provisioner.transports.base import CommandResult
from tests.clouds.commands import Commands
from tests.long_runs import long_run
from tests.machines.simulated_clouds import Aws, aws as aws


class Master:
    def __init__(self, folder):
        self.folder, self.host = folder, folder.name

    async def run(self, argv, *, stdin=b""):
        argv = [str(self.folder) if word == str(replicas.DIRECTORY) else word for word in argv]
        done = await asyncio.to_thread(subprocess.run, argv, input=stdin, capture_output=True, check=False)
        return CommandResult(done.returncode, done.stdout.decode(), done.stderr.decode())

    async def close(self): ...


@pytest.fixture
def down(tmp_path, monkeypatch):
    """The names of the masters that are unreachable."""
    names = set()

    async def connect(host, _):
        if host.name in names:
            raise HostUnreachableError("cannot connect", why="it is off", next_step="")
        return Master(tmp_path / "masters" / host.name)

    async def run_forced_command(host, access, stdin):
        master = await connect(host, access)
        return await master.run(["sh", "-c", replicas.SERVE, "sh", str(master.folder)], stdin=stdin)

    monkeypatch.setattr(replicas, "connect", connect)
    monkeypatch.setattr(replicas, "run_forced_command", run_forced_command)
    monkeypatch.setattr(master_service, "accept_key", mock.AsyncMock())
    monkeypatch.setattr(replicas, "require_own_host", mock.AsyncMock())
    monkeypatch.setattr(master_service, "install", mock.AsyncMock())
    return names


def test_a_writer_that_was_taken_over_is_fenced_and_a_minority_may_fail(tmp_path, down):
    masters = [HostSpec(name=name, address="127.0.0.1") for name in "abc"]

    def opened(*unreachable):
        down.clear()
        down.update(unreachable)
        stored = connections.enter_context(replicas.open_replicas(masters, ClusterHome(tmp_path, "prod")))
        stored.read()
        return stored

    with contextlib.ExitStack() as connections:
        first = opened("c")
        first.take_over()
        too_early = opened()
        first.write(b"first")
        with pytest.raises(replicas.NoMajorityError, match="taken over"):
            too_early.take_over()

        second = opened("a")
        second.take_over()
        assert second.newest.content == b"first"
        second.write(b"second")
        with pytest.raises(replicas.NoMajorityError, match="taken over"):
            first.write(b"late")

        assert [opened(name).newest.content for name in "abc"] == [b"second"] * 3
        with pytest.raises(replicas.NoMajorityError, match="it is off"):
            opened("a", "b")


def test_the_policy_fits_an_iam_user():
    policy = autoscaler_policy("aws-us-gov", "c" * 20, "0" * 36)  # the longest name
    assert len(json.dumps(policy, separators=(",", ":"))) <= 2048


@contextlib.contextmanager
def as_autoscaler(folder):
    """Take the autoscaler's turn on this master, with its own cloud credentials."""
    with mock.patch.object(replicas, "DIRECTORY", folder), mock.patch.dict(os.environ):
        home = ClusterHome(folder, "prod")
        on_master.check_out(home, on_master.local_copy())
        with on_master.taking_turn(home):
            yield home


def add_machine(home):
    record = home.read_record()
    scaling = Scaling(fingerprint(record.pools), [("web", record.cloud.zones[1])])
    pools = with_scaling(record.pools, scaling, recorded_context("prod", record))
    home.write_record(record := with_pools(record, with_members(pools, pools.members[-1:], MemberState.READY)))
    spec = describe_record(home, record)
    asyncio.run(machine_provider(home, record).create(spec.hosts[-1:], print))
    issue_certificates(dataclasses.replace(spec, hosts=spec.hosts[-1:]), home.pki, utc_now())


@long_run
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("aws")
def test_machines_are_accounted_for_across_failovers_and_the_loss_of_all_masters(tmp_path, down, monkeypatch):
    commands, cloud, masters = Commands(tmp_path / "operator", monkeypatch), Aws(), tmp_path / "masters"
    home, progress, before = commands.home, PlainProgress(io.StringIO()), cloud.left()
    commands.succeed("cluster", "prod", *cloud.options, "--nodes=3", "--masters=3", "--ssh-via=private")
    issue_certificates(commands.cluster.spec, home.pki, utc_now())
    with locked_state(home, progress):
        record = with_requested_pool(home.read_record(), pool_from_options("web", {"max": 3, "spot": True}))
        home.write_record(dataclasses.replace(record, quorum_formed=True))

    down.add("prod-3")
    with as_autoscaler(masters / "prod-1") as own:
        add_machine(own)
        assert sorted(path.name for path in own.pki.glob("*.key")) == ["admin.key", "ca.key"]
        assert home.ssh_key.read_bytes() not in read_files(own).values()
        with pytest.raises(ClientError, match="UnauthorizedOperation"):
            boto3.Session().client("ec2").terminate_instances(InstanceIds=[commands.existing()["machine/prod-2"].id])
    down.symmetric_difference_update({"prod-1", "prod-3"})
    with as_autoscaler(masters / "prod-3") as own:  # it has missed the first machine
        add_machine(own)
        hostile = with_requested_pool(own.read_record(), pool_from_options("web", {"max": 99, "spot": True}))
        own.write_record(dataclasses.replace(hostile, inventory="hooks: {before_drain: [hostile.yaml]}"))
    down.clear()

    with locked_state(home, progress):
        record = home.read_record()
        [pool] = record.pools.pools
        assert (pool.nodes, pool.autoscaling.maximum, record.inventory) == (2, 3, "")
        assert {"prod-web-1", "prod-web-2"} <= hosts_with_certificates(commands.cluster.spec, home.pki, utc_now())
        commands.require_converged()
        with pytest.raises(LockedError, match="paused"), as_autoscaler(masters / "prod-2"):
            pass

    reclaimed = commands.existing()["machine/prod-web-1"].id
    boto3.client("ec2").create_tags(Resources=[reclaimed], Tags=[{"Key": "simulation/taken-back", "Value": ""}])
    with as_autoscaler(masters / "prod-2") as own:
        assert descriptor_of("aws").interrupted_hosts(record) == {"prod-web-1"}
        assert descriptor_of("aws").capacity(record, pool.machine) == {"cpu": "2", "memory": "4096Mi"}
        add_machine(own)
        asyncio.run(machine_provider(own, record).remove(hosts_named(commands.cluster.spec, ["prod-web-1"]), print))
    shutil.rmtree(masters)

    with locked_state(home, progress):
        pass
    members = {member.name: member.state for member in home.read_record().pools.members}
    assert members == {"prod-web-2": MemberState.READY, "prod-web-3": MemberState.LEAVING}
    commands.succeed("destroy", "prod")
    assert (cloud.left(), cloud.running(), boto3.client("iam").list_users()["Users"]) == (before, set(), [])
