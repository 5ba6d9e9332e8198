"""Fixtures for simulated AWS and Hetzner accounts whose instances are real hosts."""

import dataclasses
import ipaddress
import os
import pathlib
import shutil
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest

from provisioner.machines.subnets import choose_subnet
from tests.clouds.accounts import AwsAccount, HetznerAccount
from tests.clouds.model import Account
from tests.hetzner_server import SCARCE as SCARCE_AT_HETZNER, hetzner_server
from tests.machines.conftest import Done, Operator
from tests.machines.instances import Instances
from tests.moto_server import moto_server, simulate

REGION = "eu-central-1"
IMAGE = "ami-1ecc1e67"  # an image that moto has
SCARCE_AT_AWS = "x1e.xlarge"  # a type for which the simulation has no capacity


@pytest.fixture
def person(operator: Operator) -> Operator:
    """An operator with empty cloud accounts."""
    home = operator.home.with_name(f"{operator.home.name}-cloud")
    shutil.rmtree(home, ignore_errors=True)  # left by an interrupted run, whose simulated account no longer exists
    home.mkdir()
    (home / "cache").symlink_to(operator.home / "cache")
    return dataclasses.replace(operator, home=home)


class Aws(AwsAccount):
    options = ("--provider=aws", f"--image={IMAGE}")
    substituted = f"--instance-type={SCARCE_AT_AWS},t3.medium"
    """An unavailable instance type, followed by a fallback."""

    page = "aws"

    def be_strict(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Subject commands to the operator's policy. This process has already loaded its credentials."""
        simulate(os.environ["AWS_ENDPOINT_URL"], pending_looks=10)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "operator")

    def running(self) -> set[str]:
        """Return the IDs of the running instances."""
        return {name for name, instance in self.look().items() if instance.has_power}

    def lose_all(self) -> None:
        boto3.client("ec2").terminate_instances(InstanceIds=sorted(self.running()))

    def left(self) -> Any:
        """Return the resources that remain in the account."""
        return left(REGION)


class Hetzner(HetznerAccount):
    options = ("--provider=hetzner",)
    substituted = f"--instance-type={SCARCE_AT_HETZNER},cx-small"
    page = "hetzner"

    def be_strict(self, _monkeypatch: pytest.MonkeyPatch) -> None:
        self.project.is_slow = True

    def running(self) -> set[str]:
        return {name for name, instance in self.look().items() if instance.has_power}

    def lose_all(self) -> None:
        with self.project.lock:
            for server in list(self.project.of("servers")):
                self.project.delete("servers", server)

    def left(self) -> Any:
        return self.project.made()


@pytest.fixture
def aws(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Run the AWS simulation and yield its URL."""
    with moto_server(tmp_path / "log") as url:
        environment = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
        for name, value in (environment | {"AWS_EC2_METADATA_DISABLED": "true", "AWS_DEFAULT_REGION": REGION}).items():
            monkeypatch.setenv(name, value)
        yield url


@pytest.fixture
def hetzner(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hetzner]:
    with hetzner_server() as (endpoint, project):
        monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
        monkeypatch.setenv("HCLOUD_TOKEN", "made-up")
        monkeypatch.setenv("HCLOUD_CONTROLLER_TOKEN", "for-the-controllers")
        high, low = divmod(urlsplit(endpoint).port or 0, 256)  # the port is unique on this machine
        project.addresses = ipaddress.ip_network(f"127.{high}.{low}.0/24").hosts()
        yield Hetzner(project)


@pytest.fixture(params=["aws", "hetzner"])
def cloud(request: pytest.FixtureRequest) -> Aws | Hetzner:
    existing = request.getfixturevalue(request.param)
    return existing if isinstance(existing, Hetzner) else Aws()


def instances_of(person: Operator, name: str, account: Account, *, folder: str = "clusters") -> Instances:
    """Return the machines of one cluster or federation."""
    network = choose_subnet(("10.96.0.0/16", "10.244.0.0/16"))
    key = person.home / folder / name / "ssh" / "id_ed25519"
    cache = person.home.resolve() / "cache"
    return Instances(person.home / f"instances-{os.getpid()}-{name}", cache, network, key, account)


def options(hosts: Instances) -> list[str]:
    return ["--ssh-via=private", f"--network={hosts.network}"]


def doing(person: Operator, hosts: Instances) -> Callable[..., Done]:
    """Return a function that runs a command and asserts that it succeeds."""

    def must(*words: str) -> Done:
        done = person.provision(*words, timeout=1200)
        assert done.code == 0, f"{done.err}\n{done.out}\n{hosts.failures}"
        print(f"{' '.join(words[:2])}: {done.seconds:.0f} s")
        return done

    return must


def left(region: str) -> tuple[list[str], list[str]]:
    """Return the networks and disks that remain in a region."""
    ec2 = boto3.client("ec2", region_name=region)
    vpcs = ec2.describe_vpcs(Filters=[{"Name": "is-default", "Values": ["false"]}])["Vpcs"]
    return [vpc["VpcId"] for vpc in vpcs], [volume["VolumeId"] for volume in ec2.describe_volumes()["Volumes"]]
