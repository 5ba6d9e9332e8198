"""Pools, host keys and cloud disks on simulated clouds whose instances are real hosts."""

import json
import pathlib

import boto3
import pytest
import yaml

from provisioner.transports.host_keys import with_pin
from tests.kill_points.site import Site
from tests.long_runs import long_run
from tests.machines.conftest import run
from tests.machines.instances import booted
from tests.machines.simulated_clouds import (
    Aws,
    aws as aws,
    cloud as cloud,
    doing,
    hetzner as hetzner,
    instances_of,
    options,
    person as person,
)

pytestmark = [long_run, pytest.mark.timeout(2700)]
NAME = "cloud-pools"


def first_boot_pin(instance, folder: pathlib.Path) -> str:
    """Return the public key that anyone who reads the instance's user data could impersonate."""
    (private := folder / "key").touch(0o600)
    private.write_text(yaml.safe_load(instance.user_data)["ssh_keys"]["ed25519_private"])
    return run(["ssh-keygen", "-y", "-f", str(private)]).out.split()[1]


def test_a_cloud_cluster_with_a_pool_and_disks(person, cloud, tmp_path, monkeypatch):
    monkeypatch.setenv("HCLOUD_CSI_TOKEN", "for-the-driver")
    before, site = cloud.left(), Site(person.home, NAME)
    hosts = instances_of(person, NAME, cloud)
    must, is_aws = doing(person, hosts), isinstance(cloud, Aws)
    machine = {"image": Aws.options[1].partition("=")[2], "disk_gib": 40, "spot": True} if is_aws else {}
    (inventory := tmp_path / "pools.yaml").write_text(json.dumps({"pools": {"web": machine}}))

    def trusted_first_boot_keys():
        pins = site.state.known_hosts.read_text()
        assert len(pins.splitlines()) == len(cloud.running())
        return [
            name for name, booted_instance in cloud.look().items() if first_boot_pin(booted_instance, tmp_path) in pins
        ]

    with booted(hosts):
        created = must(
            "cluster", NAME, *cloud.options, *options(hosts), "--control-role=none", "--cloud-disks",
            f"--inventory={inventory}",
        )  # fmt: skip
        assert "helm upgrade --install" in created.err
        assert ("gp3" if is_aws else "hcloud-volumes") in site.kubectl("get", "storageclasses")
        assert trusted_first_boot_keys() == []

        # An unmarked pin is what a cluster from an earlier release has.
        address, kind, key = site.state.known_hosts.read_text().split()[:3]
        site.state.known_hosts.write_text(with_pin(site.state.known_hosts.read_text(), address, kind, key))
        assert "replaced the SSH host key" in must("cluster", NAME).err
        assert "Nothing to do" in must("cluster", NAME).out

        kind = cloud.substituted.rpartition(",")[2]
        must("pools", "update", NAME, "web", cloud.substituted)
        [node] = site.objects("nodes", "-l", "hanse.io/pool=web")
        assert node["metadata"]["name"] == f"{NAME}-web-2"
        assert node["metadata"]["labels"]["node.kubernetes.io/instance-type"] == kind
        assert (len(cloud.running()), trusted_first_boot_keys()) == (2, [])
        if is_aws:
            ec2, instance = boto3.client("ec2"), node["spec"]["providerID"].rpartition("/")[2]
            [description] = ec2.describe_instances(InstanceIds=[instance])["Reservations"][0]["Instances"]
            [disk] = ec2.describe_volumes(VolumeIds=[description["BlockDeviceMappings"][0]["Ebs"]["VolumeId"]])[
                "Volumes"
            ]
            assert (description["InstanceType"], description.get("InstanceLifecycle"), disk["Size"]) == (
                kind,
                "spot",
                40,
            )

        must("destroy", NAME, "--purge")
        assert cloud.left() == before
        assert not is_aws or boto3.client("iam").list_users()["Users"] == []
