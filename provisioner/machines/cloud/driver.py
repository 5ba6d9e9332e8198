"""
The seam between clusters and clouds: what a cloud has to be able to do, and the ways in which it says no.

A cloud is a set of things with names such as `subnet/eu-west-1a`. What should be there is a list of them, what is there
is found by tag; the difference is the work. Whoever knows a cloud's own words implements `CloudDriver`.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from provisioner.errors import ProvisionError


class CloudError(ProvisionError):
    """The cloud refuses, and its words say why. Remedy: as they say."""


class InUseError(CloudError):
    """Something still stands on it, which may be gone in a while."""


class DeniedError(CloudError):
    """Who asks may not do that. Nothing was done."""


class NotYetError(CloudError):
    """
    Not at this moment: its parts learn one after the other of what was made, and it limits how often it is asked.
    """


class SpentTokenError(CloudError):
    """What was once made with this token has ended meanwhile. Remedy: a new one."""


class CapacityError(CloudError):
    """There is no machine of that type in that zone now. Remedy: another type or zone, or time."""

    machines: tuple[str, ...] = ()
    """Names of the hosts for which there is no room."""


GOING = ("leaving", "gone")
"""States of machines that will not come back; clouds show them for a while."""


@dataclass(frozen=True, slots=True)
class Thing:
    """One thing that should be there: one call makes it."""

    name: str
    """`KIND` or `KIND/WHICH`."""
    settings: Mapping[str, Any] = field(default_factory=dict)

    @property
    def kind(self) -> str:
        return self.name.partition("/")[0]


@dataclass(frozen=True, slots=True)
class Found:
    """One that is there."""

    id: str
    """The cloud's own."""
    state: str = "running"
    """Of machines: pending, running, stopped, leaving, gone."""
    address: str = ""
    """Public address, or DNS name, that the cloud gave it."""
    provider_id: str = ""
    """Of a machine: what controllers of that cloud look for in its Node."""
    is_given: bool = False
    """It was there before the cluster, and stays."""
    token: str = ""
    """Of the call that made a machine, where the cloud knows tokens."""


@dataclass(frozen=True, slots=True)
class Leftover:
    """What a controller inside the cluster made and nobody here wrote down: a load balancer of a Service, say."""

    kind: str
    id: str


@dataclass(frozen=True, slots=True)
class Volume:
    """The disk of a claim."""

    id: str
    gib: int
    claim: str = ""
    """`namespace/name`, as far as the cloud knows."""
    is_ours: bool = False
    """It carries this very cluster's tag; names alone may be another's as well."""
    cost: str = ""
    """A month of it, where that is known."""


class CloudDriver(Protocol):
    """All of it blocks, and is called in threads."""

    def observe(self) -> dict[str, Found]:
        """Name -> what carries this cluster's tag. Raises CloudError."""

    def make(self, thing: Thing, there: Mapping[str, Found], token: str) -> Found:
        """
        Make one. The same call with the same token makes no second one, where the cloud knows tokens.

        Raises CloudError.
        """

    def admits(self, networks: Collection[str], there: Mapping[str, Found]) -> bool:
        """Whether these reach SSH and the API from outside, and no others; also where nothing is yet."""

    def admit(self, networks: Collection[str], there: Mapping[str, Found]) -> None:
        """See to it. Raises CloudError."""

    def remove(self, name: str, there: Mapping[str, Found]) -> None:
        """Take one away; one that is gone is no error. Raises InUseError, CloudError."""

    def start(self, machine: str) -> None:
        """One that is stopped, by its id. Raises CloudError."""

    def monthly_cost(self, things: Sequence[Thing]) -> str:
        """A sentence with the sum, and with what is not in it; empty when nothing costs anything. Raises CloudError."""

    def shortages(self, things: Sequence[Thing]) -> Sequence[str]:
        """A sentence for each limit of the account that making these would pass. Raises CloudError."""

    def leftovers(self, there: Mapping[str, Found]) -> Sequence[Leftover]:
        """All but volumes, in the order in which they can go. Raises CloudError."""

    def former_disks(self) -> Sequence[Volume]:
        """Disks of etcd whose machines are gone; they stay until the cluster goes. Raises CloudError."""

    def remove_leftover(self, one: Leftover) -> None:
        """As `remove`."""

    def volumes(self, known: Collection[str]) -> Sequence[Volume]:
        """Those of this cluster's claims. `known`: ids that the cluster itself named. Raises CloudError."""

    def delete_volume(self, volume: str) -> None:
        """As `remove`."""

    @property
    def kinds(self) -> Sequence[str]:
        """In the order of making: what stands on others comes after them."""
