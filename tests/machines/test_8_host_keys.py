"""The SSH host key from a cloud machine's user data is replaced, on a real sshd."""

import asyncio
import dataclasses
import io
import shutil
from collections.abc import Iterator

import pytest

from inventory.model import Provider
from inventory.sources.nspawn import local_cluster
from provisioner import first_boot_keys
from provisioner.errors import ProvisionError
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.phases.connect import connect_hosts, disconnect, locked_hosts
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess
from tests.machines.conftest import Operator, run as run_program

CLOUD_INIT = """
rm /etc/ssh/ssh_host_*key*; umask 077; cat > /etc/ssh/ssh_host_ed25519_key
"""
"""What cloud-init's `ssh` module does with our user data when it runs again."""


@pytest.fixture
def run(operator: Operator) -> Iterator[Run]:
    """One machine whose first key is pinned, as after its creation in a cloud."""
    home = ClusterHome(operator.home, "host-keys")
    subnet = choose_subnet(("10.96.0.0/16", "10.244.0.0/16", *home.subnets_of_others()))
    spec = dataclasses.replace(local_cluster(home.name, 1, subnet, str(home.ssh_key)), provider=Provider.AWS)
    machines = NspawnMachines(home, subnet, share_releases=False)
    access = SshAccess(known_hosts=home.known_hosts)
    try:
        asyncio.run(machines.create(spec.hosts, print))
        yield Run(spec=spec, home=home, provider=machines, access=access, progress=PlainProgress(io.StringIO()))
    finally:
        asyncio.run(machines.destroy(print))
        shutil.rmtree(home.path)


async def take_lock(run):
    try:
        await connect_hosts(run, run.spec.hosts, booting=True)
        async with locked_hosts(run):
            pass
    finally:
        await disconnect(run)


def ssh(run, known_hosts, command="true", stdin=""):
    options = ["-i", str(run.home.ssh_key), f"-oUserKnownHostsFile={known_hosts}", "-oStrictHostKeyChecking=yes"]
    return run_program(["ssh", *options, f"root@{run.spec.hosts[0].address}", command], stdin=stdin)


def test_the_key_is_replaced_despite_interruptions_and_is_not_restored(run, monkeypatch, tmp_path):
    [host], pins = run.spec.hosts, run.home.known_hosts
    old_pins = shutil.copy(pins, tmp_path)
    old_pin = pins.read_text().split()[2]
    old_key = (run.home.machines / host.name / "root/etc/ssh/ssh_host_ed25519_key").read_text()

    for point in ("pinned", "activated"):

        def interrupt(name, point=point):
            if name.endswith(point):
                raise ProvisionError("interrupted", why=name, next_step="")

        with monkeypatch.context() as patched:
            patched.setattr(first_boot_keys, "reach", interrupt)
            with pytest.raises(ProvisionError, match="interrupted"):
                asyncio.run(take_lock(run))
        assert len(pins.read_text().splitlines()) == 2
    asyncio.run(take_lock(run))

    [new_pin] = pins.read_text().splitlines()
    assert old_pin not in new_pin
    assert first_boot_keys.with_first_boot_key(run.home, run.spec, [host]) == []
    assert "HOST IDENTIFICATION HAS CHANGED" in ssh(run, old_pins).err
    assert ssh(run, pins, "cat /etc/ssh/ssh_host_ed25519_key.pub").out.split()[1] in new_pin

    assert ssh(run, pins, CLOUD_INIT, stdin=old_key).code == 0
    run.provider.start(host.name)
    asyncio.run(take_lock(run))
    assert pins.read_text().splitlines() == [new_pin]
    assert "HOST IDENTIFICATION HAS CHANGED" in ssh(run, old_pins).err
