"""The libvirt provider against a real libvirtd and QEMU. The disks are empty; tests/soak boots a cluster."""

import asyncio
import contextlib
import shutil
import subprocess

import pytest

from provisioner.errors import InventoryError
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.driver import CloudError
from provisioner.machines.libvirt.virsh import Virsh
from provisioner.machines.registry import descriptor_of
from provisioner.machines.ssh_keys import ensure_key
from provisioner.testing import ContractCluster, ProviderContract
from tests.clouds.commands import Commands, documented
from tests.hypervisors.images import publish, read_seed
from tests.hypervisors.libvirtd import running_libvirtd
from tests.long_runs import long_run

pytest.importorskip("pycdlib")
pytestmark = [
    pytest.mark.needs_root,
    pytest.mark.skipif(not shutil.which("libvirtd"), reason="libvirtd is not installed"),
    pytest.mark.timeout(1200),
]


@pytest.fixture(scope="module")
def libvirtd():
    with running_libvirtd() as daemon:
        subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", daemon.folder / "empty.qcow2", "1G"], check=True)
        yield daemon


@pytest.fixture
def machines(libvirtd, monkeypatch):
    monkeypatch.setenv("LIBVIRT_DEFAULT_URI", libvirtd.uri)
    before = libvirtd.everything()
    yield {"provider": "libvirt", "image": str(libvirtd.folder / "empty.qcow2")}
    assert libvirtd.everything() == before


@long_run
class TestContract(ProviderContract):
    pass


def test_the_documented_command_creates_machines_that_destroy_removes(libvirtd, machines, tmp_path, monkeypatch):
    commands = Commands(tmp_path, monkeypatch)
    monkeypatch.chdir(libvirtd.folder)

    commands.succeed(*documented("libvirt")[0], "--nodes=1", "--image=empty.qcow2")

    [domain] = libvirtd.virsh("list", "--autostart", "--name").split()
    [seed] = libvirtd.images.rglob("*.iso")
    [interface] = read_seed(seed.read_bytes(), "network-config")["config"]
    assert interface["mac_address"] in libvirtd.virsh("domiflist", domain)
    assert str(40 << 30) in libvirtd.virsh("domblkinfo", domain, "vda")
    assert "<backingStore type='file'" in libvirtd.virsh("dumpxml", domain)
    assert seed.stat().st_mode & 0o077 == 0, "it has the first host key"
    assert not descriptor_of("libvirt").is_portable(commands.cluster.record)
    commands.succeed("destroy", "prod", "--yes")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"provider_options": {"kvm": True}}, "has no KVM"),
        ({"provider_options": {"uri": "test:///default"}}, "not a system instance"),
        ({"provider_options": {"uri": "qemu+ssh://[1/system"}}, "not a system instance"),
        ({"zones": ["a", "b"]}, "has one zone"),
    ],
)
def test_what_the_hypervisor_cannot_do_is_rejected(machines, tmp_path, settings, message):
    with pytest.raises(InventoryError, match=message):
        ContractCluster.described(tmp_path, machines | settings)


@long_run
def test_stopped_objects_are_started_and_data_is_never_overwritten(libvirtd, machines, tmp_path):
    directory = libvirtd.images / "R&D <new>"
    cluster = ContractCluster.described(
        tmp_path, machines | {"provider_options": {"directory": f"/var/lib/libvirt/images/{directory.name}"}}
    )
    cluster.create()
    ids, [disk] = cluster.ids(), directory.rglob("*contract-1.qcow2")
    domain, written = ids["machine/contract-1"], disk.stat().st_mtime_ns

    libvirtd.virsh(f"destroy {domain}; net-destroy {ids['network']}; pool-destroy {ids['storage']}")
    assert cluster.states() == [MachineState.STOPPED]
    cluster.create()
    assert cluster.states() == [MachineState.RUNNING]

    libvirtd.virsh(f"destroy {domain}; undefine {domain}")
    with pytest.raises(CloudError, match="its disk exists"):
        cluster.create()
    assert disk.stat().st_mtime_ns == written

    libvirtd.virsh("vol-create-as", ids["storage"], "theirs.qcow2", "0")
    with pytest.raises(CloudError, match="not empty"):
        cluster.destroy()
    disk.with_name("theirs.qcow2").unlink()
    cluster.destroy()
    directory.rmdir()


@long_run
def test_a_cluster_whose_directory_cannot_be_created_can_be_destroyed(machines, tmp_path):
    cluster = ContractCluster.described(tmp_path, machines | {"provider_options": {"directory": "/var/log/libvirtd/x"}})

    with pytest.raises(CloudError, match="Not a directory"):
        cluster.create()

    cluster.destroy()


@long_run
def test_commands_continue_after_an_interruption_at_each_kind_of_change(machines, tmp_path, monkeypatch):
    cluster, run, seen = ContractCluster.described(tmp_path, machines), Virsh.run, set()

    def interrupted_once(virsh, command, *arguments, **options):
        output = run(virsh, command, *arguments, **options)
        if not command.endswith(("list", "dumpxml", "refresh")) and (command, arguments) not in seen:
            seen.add((command, arguments))
            raise InterruptedError
        return output

    monkeypatch.setattr(Virsh, "run", interrupted_once)
    for command, state in ((cluster.create, MachineState.RUNNING), (cluster.destroy, MachineState.ABSENT)):
        while True:
            with contextlib.suppress(InterruptedError):
                command()
                break
        assert cluster.states() == [state]


@long_run
def test_a_remote_hypervisor_is_used_over_ssh_with_its_bridge(libvirtd, machines, tmp_path):
    key, ssh = tmp_path / "key", tmp_path / "ssh"
    (tmp_path / "known_hosts").write_text(f"localhost {ensure_key(key)}\n")
    (libvirtd.folder / "run/sshd").mkdir()
    server = f"nsenter --target={libvirtd.pid} --mount --net /usr/sbin/sshd -i -f /dev/null -h {key}"
    server += f" -oAuthorizedKeysFile={key}.pub -oStrictModes=no -oKexAlgorithms=curve25519-sha256"
    client = f"ssh -F none -i {key} -oUserKnownHostsFile={tmp_path}/known_hosts '-oProxyCommand={server}'"
    ssh.write_text(f'#!/bin/sh\nexec {client} "$@"\n')
    ssh.chmod(0o700)
    subprocess.run([*libvirtd.in_network, "ip", "link", "add", "br0", "up", "type", "bridge"], check=True)
    options = {"uri": f"qemu+ssh://localhost/system?command={ssh}", "addresses": "192.0.2.100-192.0.2.149"}
    remote = machines | {"network": "192.0.2.0/24", "provider_options": options}
    with pytest.raises(InventoryError, match="needs a bridge"):
        ContractCluster.described(tmp_path, remote)
    options["bridge"] = "br0"
    cluster = ContractCluster.described(tmp_path, remote)

    cluster.create()

    assert b"vnet" in subprocess.check_output([*libvirtd.in_network, "ip", "link", "show", "master", "br0"])
    assert descriptor_of("libvirt").is_portable(cluster.record)
    assert not libvirtd.virsh("net-list", "--all", "--name")
    cluster.destroy()


@long_run
def test_a_newer_build_replaces_a_lost_image_but_never_under_a_disk(libvirtd, machines, tmp_path, monkeypatch):
    image = tmp_path / "published.qcow2"
    shutil.copy(machines["image"], image)
    publish(image, monkeypatch)
    cluster = ContractCluster.described(tmp_path, machines | {"image": "debian-13"})
    cluster.create()
    subprocess.run(["qemu-img", "resize", "-q", image, "2G"], check=True)
    publish(image, monkeypatch)
    shutil.rmtree(cluster.home.cache / "cloud-images")
    [marker] = libvirtd.images.rglob("*.complete")
    libvirtd.virsh("vol-delete", marker.name, cluster.ids()["storage"])

    with pytest.raises(CloudError, match=r"would corrupt contract-1\.qcow2"):
        cluster.create()
    asyncio.run(cluster.provider.remove(cluster.hosts, print))
    assert "gets its successor" in " ".join(cluster.create())

    assert cluster.states() == [MachineState.RUNNING]
    cluster.destroy()
