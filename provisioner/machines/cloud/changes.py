"""Compute which cloud resources are missing or outdated, and the order in which to delete them. Pure."""

from collections.abc import Mapping, Sequence

from provisioner.machines.cloud.driver import TERMINATING_STATES, CloudResource, ExistingResource


def missing(wanted: Sequence[CloudResource], existing: Mapping[str, ExistingResource]) -> list[CloudResource]:
    """Return the missing resources in the order of `wanted`. A terminating machine counts as missing."""
    return [
        resource
        for resource in wanted
        if resource.name not in existing or existing[resource.name].state in TERMINATING_STATES
    ]


def lacking(resource: CloudResource, existing: Mapping[str, ExistingResource]) -> frozenset[str]:
    """Return the parts that an existing resource needs and does not have."""
    current = existing.get(resource.name)
    if current is None or current.has is None or current.state in TERMINATING_STATES:
        return frozenset()
    return resource.needs - current.has


def removal_order(names: Sequence[str], kinds: Sequence[str]) -> list[list[str]]:
    """Group names by kind in reverse creation order. Each group can be deleted concurrently, before the next."""
    groups = [[name for name in names if name.partition("/")[0] == kind] for kind in reversed(kinds)]
    return [sorted(group) for group in groups if group]
