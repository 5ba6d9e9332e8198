"""
One hardened cluster on three existing hosts, with Debian 12, 11 and 13. The tests run in order.

They meet misconfigured hosts, create the cluster in interrupted runs, inspect it, and check that destroying it leaves
nothing behind. The Debian 13 host has only systemd, sshd, sudo-rs and Debian's essential packages.
"""

import pathlib
from collections.abc import Iterator

import pytest

from provisioner.state import ClusterHome
from tests.machines.bastion_hosts import Password, create_sudo_user, password_in, unpack_sudo, unpack_sudo_rs
from tests.machines.conftest import Kubectl, Operator
from tests.machines.existing.host_state import Original
from tests.machines.existing.story import IMAGES, write_inventory
from tests.machines.existing_hosts import OTHER, restrictive_hosts, second_operator
from tests.machines.plain_hosts import Hosts


@pytest.fixture(scope="package")
def hosts(operator: Operator) -> Iterator[Hosts]:
    with restrictive_hosts(ClusterHome(operator.home, "existing-hosts"), IMAGES) as machines:
        yield machines


@pytest.fixture(scope="package")
def password(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Password]:
    """Create a user on the hosts who needs a password for sudo, and yield the password."""
    folder = tmp_path_factory.mktemp
    programs = unpack_sudo(folder("sudo")), unpack_sudo(folder("sudo"), "bullseye"), unpack_sudo_rs(folder("sudo"))
    with password_in(folder("password")) as known:
        for number, sudo in enumerate(programs):
            create_sudo_user(hosts.ssh(number), sudo, known)
        yield known


@pytest.fixture(scope="package")
def person(operator: Operator, password: Password) -> Iterator[Operator]:
    with second_operator(operator) as other:
        yield other


@pytest.fixture(scope="package")
def inventory(hosts: Hosts, password: Password, tmp_path_factory: pytest.TempPathFactory) -> str:
    return write_inventory(hosts, tmp_path_factory.mktemp("inventory") / "hosts.yaml")


@pytest.fixture
def direct_inventory(hosts: Hosts, tmp_path: pathlib.Path) -> str:
    return write_inventory(hosts, tmp_path / "direct.yaml", direct=True)


@pytest.fixture(scope="package")
def original(hosts: Hosts, password: Password) -> Original:
    return Original(hosts)


@pytest.fixture(scope="package")
def kubectl(person: Operator):
    return Kubectl(person.home / "clusters" / OTHER / "kubeconfig").kubectl
