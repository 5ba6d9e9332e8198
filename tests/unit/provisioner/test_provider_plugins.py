"""The manual's plug-in, installed through an entry point, and the settings that all hypervisors share."""

import json
import re
import sys
from pathlib import Path

import pytest

from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.bundle.errors import DownloadError
from provisioner.errors import InventoryError
from provisioner.machines.hypervisor import images
from provisioner.machines.registry import descriptor_of
from provisioner.state import FEDERATION, ClusterHome
from provisioner.testing import ProviderContract
from tests.clouds.commands import Commands
from tests.hypervisors.images import publish, qcow2_header

MANUAL = Path(__file__).parents[3] / "provisioner/provider-plugins.md"
CREATE = ("cluster", "prod", "--provider=example")
ENTRY_POINTS = """
[hanse.providers]
example = hanse_example:ExampleDescriptor
misnamed = hanse_example:ExampleDescriptor
aws = hanse_example:ExampleDescriptor
broken = hanse_missing:Descriptor
other = builtins:object
twice = first:Descriptor
twice = second:Descriptor
"""


@pytest.fixture(autouse=True)
def plugin(tmp_path, monkeypatch):
    source = re.search(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    (tmp_path / "hanse_example.py").write_text(source.replace("/srv/machines", str(tmp_path)))
    (tmp_path / "hanse_example-1.dist-info").mkdir()
    (tmp_path / "hanse_example-1.dist-info/entry_points.txt").write_text(ENTRY_POINTS)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop("hanse_example", None)


@pytest.fixture(autouse=True)
def published(tmp_path, monkeypatch):
    image = Path(qcow2_header(tmp_path))
    publish(image, monkeypatch)
    return image


@pytest.fixture
def commands(tmp_path, monkeypatch):
    return Commands(tmp_path, monkeypatch)


class TestContract(ProviderContract):
    @pytest.fixture
    def machines(self):
        return {"provider": "example"}


def test_the_commands_use_a_plugin(commands, tmp_path):
    network = {"load_balancer_addresses": ["192.0.2.200-192.0.2.220"], "pod_network": "host-routes"}
    (tmp_path / "in.yaml").write_text(json.dumps({"pools": {"web": {"nodes": 2}}, "network": network}))

    commands.succeed(*CREATE, "--nodes=2", f"--inventory={tmp_path / 'in.yaml'}")

    spec = commands.cluster.spec
    assert [host.address.rpartition(".")[2] for host in spec.hosts] == ["11", "12", "199", "198"]
    assert spec.api_endpoint == "https://192.0.2.10:6443"
    assert len(list(tmp_path.glob("prod-*"))) == 4
    assert "provider: example" in commands.succeed("inventory", "prod")
    assert "cannot be changed after creation" in commands.fail(*CREATE, "--provider-option=disk_gib=50")
    commands.succeed("destroy", "prod", "--yes")
    assert not list(tmp_path.glob("prod-*"))


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("broken", "No module named 'hanse_missing'"),
        ("other", "not a subclass of CloudDescriptor"),
        ("misnamed", "must set `provider"),
        ("twice", "several packages provide it"),
        ("absent", "there is no provider absent.* example"),
    ],
)
def test_an_unusable_plugin_is_reported(name, message):
    with pytest.raises(InventoryError, match=message):
        descriptor_of(name)


def test_a_plugin_cannot_replace_a_built_in_provider():
    assert descriptor_of("aws").title == "AWS"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--provider=exampel", "is not one of"),
        ("--provider-option=bridge", "expected KEY=VALUE"),
        ("--provider-option=gatway=192.0.2.1", "has no option gatway"),
        ("--provider-option=disk_gib=5", "from 20"),
        ("--provider-option=addresses=192.0.2.50-192.0.2.20", "not an ascending range"),
        ("--provider-option=addresses=192.0.2.50-192.0.2.255", "not an ascending range"),
        ("--provider-option=addresses=192.0.2.1-192.0.2.20", "is the gateway"),
        ("--provider-option=addresses=192.0.2.10-192.0.2.14 --nodes=3", "2 addresses for 3 hosts"),
        ("--provider-option=gateway=198.51.100.1", "not a host address"),
        ("--provider-option=dns=router", "option dns is not valid"),
        ("--network=192.0.2.0/28", "smaller than /25"),
        ("--instance-type=t3.medium", "such as 4cpu-8gb"),
        ("--image=gentoo", "the known images are"),
        ("--image=missing.qcow2", "No such file"),
        ("--image=/dev/null", "not a self-contained qcow2 file"),
        ("--admin-cidr=198.51.100.0/24", "no firewall"),
        ("--cloud-disks", "has no disk service"),
    ],
)
def test_invalid_options_are_rejected(commands, arguments, message):
    assert message in commands.fail(*CREATE, *arguments.split())
    assert commands.home.read_record() is None


def test_an_image_is_used_only_if_it_is_the_chosen_one(published, tmp_path):
    downloaded, own = images.resolve_image(""), images.resolve_image(str(published))
    assert images.image_file(downloaded, tmp_path / "cache").read_bytes() == published.read_bytes()

    published.write_bytes(published.read_bytes() + b"newer")

    assert b"newer" not in images.image_file(downloaded, tmp_path / "cache").read_bytes()
    with pytest.raises(DownloadError, match="expected sha512"):
        images.image_file(downloaded, tmp_path / "empty")
    with pytest.raises(InventoryError, match="has changed"):
        images.image_file(own, tmp_path)
    with pytest.raises(InventoryError, match="self-contained"):
        images.resolve_image(qcow2_header(tmp_path, backing_file=512))


@pytest.mark.parametrize(("nodes", "address"), [(1, "192.0.2.11"), (3, "192.0.2.10")])
def test_a_federation_of_several_hosts_gets_the_virtual_address(tmp_path, nodes, address):
    options = ClusterOptions(provider="example", nodes=nodes, dns_zone="fed.example.com")

    spec, _ = describe_options(ClusterHome(tmp_path, "fed", kind=FEDERATION), options)

    assert spec.api_endpoint == f"https://{address}:6443"
