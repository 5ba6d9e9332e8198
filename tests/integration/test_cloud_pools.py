"""The machines that a pool's settings resolve to in the simulated clouds."""

import dataclasses

import pytest

from inventory.load_pools import pool_from_options
from inventory.sources.cloud import CloudSettings
from provisioner.actions.describe import describe_record
from provisioner.errors import InventoryError
from provisioner.machines.aws.cluster_resources import machine_resources
from provisioner.pools.declare import with_declared_pools, with_requested_pool
from provisioner.state import ClusterHome, ClusterRecord
from tests.hetzner_server import hetzner_server
from tests.moto_server import moto_server

ZONES = ("eu-central-1a", "eu-central-1b")
AWS = CloudSettings(cluster_id="0", region="eu-central-1", zones=ZONES, instance_type="t3.medium", image="ami-00000001")
RECORD = ClusterRecord(provider="aws", nodes=1, cloud=AWS)


@pytest.fixture(scope="module")
def aws(tmp_path_factory):
    with moto_server(tmp_path_factory.mktemp("moto") / "log") as url, pytest.MonkeyPatch.context() as patched:
        environment = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
        for name, value in (environment | {"AWS_EC2_METADATA_DISABLED": "true"}).items():
            patched.setenv(name, value)
        yield


@pytest.mark.usefixtures("aws")
def test_an_aws_member_is_created_from_its_pool_and_not_from_the_cluster(tmp_path):
    settings = {
        "instance_type": "m7g.large",
        "image": "ubuntu-24.04",
        "spot": True,
        "disk_gib": 50,
        "zones": [ZONES[1]],
    }
    record = with_declared_pools("c", RECORD, [pool_from_options("arm", settings)])

    _, host = describe_record(ClusterHome(tmp_path, "c"), record).hosts
    actual = machine_resources(host, record.cloud, "")[0].settings

    assert (record.pools.pool("arm").machine.architecture, host.ssh.user) == ("arm64", "ubuntu")
    assert [actual[key] for key in ("type", "image", "spot", "gib", "zone")] == [
        "m7g.large", "ami-00000008", True, 50, ZONES[1],
    ]  # fmt: skip
    with pytest.raises(InventoryError, match="no subnet in eu-central-1c"):
        with_requested_pool(record, pool_from_options("arm", {"zones": ["eu-central-1c"]}))


@pytest.mark.usefixtures("aws")
def test_a_newer_image_is_used_only_on_request():
    declared = pool_from_options("web", {"image": "debian-13"})
    record = with_requested_pool(RECORD, declared)
    [pool] = record.pools.pools
    older = dataclasses.replace(pool, machine=dataclasses.replace(pool.machine, image="ami-00000003"))
    record = dataclasses.replace(record, pools=dataclasses.replace(record.pools, pools=(older,)))
    narrower = pool_from_options("web", {"image": "debian-13", "zones": [ZONES[0]]})

    assert with_requested_pool(record, narrower).pools.pool("web").machine.image == "ami-00000003"
    assert with_requested_pool(record, declared, newest_image=True).pools.pool("web").machine.image == "ami-00000005"


def test_an_architecture_selects_a_hetzner_type(monkeypatch):
    cloud = CloudSettings(cluster_id="0", region="eu-central", zones=("a1",), instance_type="cx-small", image="1")
    record = ClusterRecord(provider="hetzner", nodes=1, cloud=cloud)
    with hetzner_server() as (endpoint, _):
        monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
        monkeypatch.setenv("HCLOUD_TOKEN", "made-up")
        declared = [pool_from_options("arm", {"architecture": "arm64"}), pool_from_options("plain", {})]
        arm, plain = (pool.machine for pool in with_declared_pools("c", record, declared).pools.pools)

    assert (arm.instance_types, plain.instance_types) == (("cax-small",), ("cx-small",))
    assert arm.image != plain.image
