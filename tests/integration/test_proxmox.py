"""The Proxmox provider, through the real client library, against a simulation of the API."""

import asyncio
import contextlib
import copy
import itertools
import os
import shlex
import shutil
from pathlib import Path

import pytest

from provisioner.errors import ProvisionError
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.driver import CloudError, DeniedError
from provisioner.machines.proxmox import session
from provisioner.testing import ContractCluster, ProviderContract
from tests.clouds.commands import Commands
from tests.docs.guides import guide
from tests.hypervisors.images import publish, qcow2_header, read_seed
from tests.hypervisors.proxmox import TOKEN, Vm, proxmox_server
from tests.long_runs import long_run

pytest.importorskip("proxmoxer")
pytestmark = pytest.mark.usefixtures("dialled")


@pytest.fixture
def proxmox(tmp_path, monkeypatch):
    monkeypatch.setenv(session.TOKEN, TOKEN)
    monkeypatch.setattr(session, "POLL_INTERVAL", 0.0)
    with proxmox_server(tmp_path) as simulation:
        yield simulation


@pytest.fixture
def machines(proxmox, tmp_path):
    options = {**proxmox.options, "addresses": "192.0.2.100-192.0.2.149", "vlan": 7}
    image = qcow2_header(tmp_path)
    return {"provider": "proxmox", "image": image, "network": "192.0.2.0/24", "provider_options": options}


@pytest.fixture
def cluster(machines, tmp_path):
    return ContractCluster.described(tmp_path, {**machines, "count": 2})


@long_run
class TestContract(ProviderContract):
    pass


def test_the_documented_commands_create_and_destroy_a_cluster(proxmox, tmp_path, monkeypatch):
    commands = Commands(tmp_path, monkeypatch)
    create = shlex.split(guide("proxmox")["Create a cluster"][0].replace("\\\n", ""))[1:]
    create += [f"--provider-option={key}={value}" for key, value in proxmox.options.items()]
    create += [f"--image={qcow2_header(tmp_path)}"]
    proxmox.files["pve1", "local:iso/installer.iso"] = b"kept"

    commands.succeed(*create)

    vms = {vm.config["name"]: vm for vm in proxmox.vms.values()}
    assert [vms[f"prod-{number}"].node for number in (1, 2, 3)] == ["pve-2", "pve1", "pve-2"]
    assert [(vm.status, vm.disk_bytes >> 30) for vm in vms.values()] == [("running", 40)] * 5
    assert proxmox.lock_timeouts == 0
    assert commands.cluster.spec.api_endpoint == "https://192.0.2.100:6443"
    seed = proxmox.seed_of(vms["prod-2"])
    [interface], [user] = read_seed(seed, "network-config")["config"], read_seed(seed, "user-data")["users"]
    assert interface["mac_address"] in vms["prod-2"].config["net0"]
    assert interface["subnets"][0]["address"] == "192.0.2.102/24"
    assert user["ssh_authorized_keys"] == [commands.home.ssh_key.with_suffix(".pub").read_text().strip()]
    assert not [path for path in commands.home.path.rglob("*") if path.is_file() and b"made-up" in path.read_bytes()]

    tasks = len(proxmox.tasks)
    (tmp_path / "printed.yaml").write_text(commands.succeed("inventory", "prod"))
    commands.succeed("cluster", "prod", f"--inventory={tmp_path / 'printed.yaml'}")
    assert len(proxmox.tasks) == tasks

    commands.succeed("destroy", "prod", "--yes")
    assert (proxmox.vms, list(proxmox.files.values())) == ({}, [b"kept"])


def test_other_clients_may_take_the_id_hold_the_storage_and_clone_or_move_a_vm(proxmox, cluster):
    proxmox.busy_storage = 2
    proxmox.before = lambda call: call == "create_vm" and proxmox.vms.setdefault(100, Vm("pve1", {"name": "theirs"}))
    cluster.create()
    proxmox.vms[900] = copy.deepcopy(proxmox.vms[101])
    [target] = proxmox.nodes.keys() - {proxmox.vms[101].node}

    proxmox.before = lambda call: call == "vm_status" and setattr(proxmox.vms[101], "node", target)
    assert cluster.states() == [MachineState.RUNNING] * 2
    proxmox.before = lambda call: call == "vm_config" and proxmox.vms.pop(102, None)
    cluster.destroy()

    assert (sorted(proxmox.vms), proxmox.files, proxmox.lock_timeouts) == ([100, 900], {}, 2)


def test_a_vm_that_cannot_be_seen_or_deleted_is_not_given_up(proxmox, cluster):
    cluster.create()
    first, second = cluster.hosts
    proxmox.nodes["pve-2"] = "offline"
    for vm in proxmox.vms.values():
        vm.config["protection"] = 1

    assert cluster.create() == []
    with pytest.raises(CloudError, match="No route to host"):
        asyncio.run(cluster.provider.remove([first], print))
    with pytest.raises(CloudError, match="is protected"):
        asyncio.run(cluster.provider.remove([second], print))
    proxmox.privileges.remove("VM.Audit")
    with pytest.raises(DeniedError, match=r"lacks VM\.Audit"):
        cluster.destroy()
    assert [vm.status for vm in proxmox.vms.values()] == ["running"] * 2


@pytest.mark.parametrize("then_continue", [True, False])
@pytest.mark.parametrize("lost", [3, *(pytest.param(write, marks=long_run) for write in (0, 1, 2, *range(4, 11)))])
def test_a_lost_response_duplicates_and_leaks_nothing(proxmox, machines, tmp_path, lost, then_continue):
    """Write 3 creates the VM, which has no tag until its task ends."""
    cluster, writes = ContractCluster.described(tmp_path, machines), itertools.count()
    proxmox.loses_response = lambda method: method != "GET" and next(writes) == lost

    with contextlib.suppress(CloudError):
        cluster.create()
    if then_continue:
        cluster.create()
        assert [(vm.status, vm.disk_bytes >> 30) for vm in proxmox.vms.values()] == [("running", 40)]
    with contextlib.suppress(CloudError):
        cluster.destroy()
    cluster.destroy()

    assert next(writes) > lost
    assert (proxmox.vms, proxmox.files) == ({}, {})


@long_run
def test_a_large_image_is_streamed_and_its_disk_is_not_shrunk(proxmox, machines, tmp_path):
    image = qcow2_header(tmp_path, gib=64)
    os.truncate(image, 11 << 20)

    ContractCluster.described(tmp_path, {**machines, "image": image, "zones": ["pve1"]}).create()

    assert max(map(len, proxmox.files.values())) == 11 << 20
    assert proxmox.vms[100].disk_bytes == 64 << 30


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda proxmox, _: proxmox.storages.update(local="iso,backup"), "pvesm set local --content backup,import,iso"),
        (lambda proxmox, _: proxmox.privileges.remove("Datastore.Allocate"), "lacks Datastore.Allocate on"),
        (lambda proxmox, _: setattr(proxmox, "release", "8.3"), "8.3 is too old"),
        (lambda _, options: options.update(storage="ceph"), "no active storage ceph"),
        (lambda _, options: options.update(bridge="vmbr9"), "no bridge vmbr9"),
        (lambda _, options: options.update(bridge="a,trunks=1"), "expected the name of a bridge"),
        (lambda _, options: options.pop("ca_file"), "pve-root-ca.pem"),
        (lambda _, options: options.pop("addresses"), "a range of addresses"),
        (lambda *_: os.environ.update({session.TOKEN: f"{TOKEN}-revoked"}), "Authentication failed"),
        (lambda *_: os.environ.update({session.TOKEN: "made-up-secret"}), "USER@REALM!NAME=SECRET"),
    ],
)
def test_an_unusable_site_is_rejected_before_any_change(proxmox, machines, tmp_path, change, message):
    change(proxmox, machines["provider_options"])

    with pytest.raises(ProvisionError, match=message) as raised:
        ContractCluster.described(tmp_path, machines)

    assert "made-up-secret" not in str(raised.value)
    assert not proxmox.tasks


def test_a_reinstalled_site_gets_the_current_build_of_its_image(proxmox, machines, tmp_path, monkeypatch):
    publish(image := Path(machines["image"]), monkeypatch)
    cluster = ContractCluster.described(tmp_path, {**machines, "image": "debian-13"})
    cluster.create()
    image.write_bytes(image.read_bytes() + b"newer")
    publish(image, monkeypatch)
    shutil.rmtree(cluster.home.cache / "cloud-images")
    proxmox.vms.clear()
    proxmox.files.clear()

    assert "gets its successor" in " ".join(cluster.create())

    assert image.read_bytes() in proxmox.files.values()
    assert cluster.create() == []
