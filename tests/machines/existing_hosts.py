"""Fixtures for a second operator and two plain machines that represent existing hosts."""

import contextlib
import dataclasses
import shutil
from collections.abc import Iterator, Sequence

import pytest

from provisioner.machines.base_image import DEFAULT_IMAGE, BaseImage
from provisioner.state import ClusterHome
from tests.machines.conftest import Done, Operator
from tests.machines.plain_hosts import Hosts, booted_hosts

OTHER = "other"


@pytest.fixture(scope="module")
def person(operator: Operator) -> Iterator[Operator]:
    with second_operator(operator) as other:
        yield other


@contextlib.contextmanager
def second_operator(operator: Operator) -> Iterator[Operator]:
    """A second operator on this machine, who shares only the cache with the main one."""
    home = operator.home.with_name(f"{operator.home.name}-trouble")
    home.mkdir(parents=True, exist_ok=True)
    (operator.home / "cache").mkdir(exist_ok=True)
    with contextlib.suppress(FileExistsError):
        (home / "cache").symlink_to(operator.home / "cache")
    other = dataclasses.replace(operator, home=home)
    other.provision("destroy", OTHER, "--forget-unreachable")  # left by an interrupted test run
    yield other
    other.provision("destroy", OTHER, "--forget-unreachable")
    shutil.rmtree(home)


@pytest.fixture(scope="module")
def hosts(person: Operator) -> Iterator[Hosts]:
    with plain_machines(person, DEFAULT_IMAGE) as machines:
        yield machines


@contextlib.contextmanager
def plain_machines(person: Operator, image: BaseImage, count: int = 2) -> Iterator[Hosts]:
    with restrictive_hosts(ClusterHome(person.home, "plain"), [image] * count) as hosts:
        yield hosts


@contextlib.contextmanager
def restrictive_hosts(home: ClusterHome, images: Sequence[BaseImage]) -> Iterator[Hosts]:
    """Their umask is what hardening guides recommend. Services must still be able to read their files."""
    with booted_hosts(home, "plain", images) as hosts:
        for number in range(len(images)):
            hosts.sh(number, "echo 'session optional pam_umask.so umask=077' >> /etc/pam.d/common-session")
        yield hosts


def static(person: Operator, inventory: str, *more: str) -> Done:
    return person.provision("cluster", OTHER, "--provider", "static", "--inventory", inventory, *more)
