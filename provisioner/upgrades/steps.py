"""
The conversions of a cluster's objects, so that no controller needs to read an earlier shape.

An upgrade runs those of the releases that it leaves behind. A restore runs all of them, because a snapshot does not say
which release wrote it, and `provision cluster` repeats them in case that has failed. So a conversion must leave an
object alone that already has the current shape.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from cluster.client.rest import ApiClient
from cluster.version import version_numbers
from inventory.model import ClusterSpec
from provisioner.upgrades import from_0_1, from_0_6
from provisioner.upgrades.change import Change

FIRST = "0.1.0"


class Conversion(NamedTuple):
    last_release: str
    """The newest release whose clusters need it."""
    changes: Callable[[ApiClient, ClusterSpec, ClusterSpec], Awaitable[list[Change]]]
    """Only reads. It gets the cluster's spec before and after an upgrade changed its defaults."""
    object_warnings: Callable[[ApiClient], Awaitable[list[str]]]
    """Names the objects that later releases treat differently, before the upgrade."""


_CONVERSIONS = (
    Conversion("0.1.0", from_0_1.changes, from_0_1.object_warnings),
    Conversion("0.6.0", from_0_6.changes, from_0_6.object_warnings),
)


def conversions_from(version: str) -> list[Conversion]:
    """Return the conversions that a cluster of this version needs, oldest first; none if the version is unknown."""
    return [step for step in _CONVERSIONS if version and version_numbers(version) <= version_numbers(step.last_release)]
