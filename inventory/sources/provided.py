"""Complete the spec of a cluster whose machines a provider creates. Pure."""

import dataclasses
from collections.abc import Callable

from inventory import topology
from inventory.errors import InvalidInventoryError
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.pools.model import POOL_LABEL, NodePools, PoolMember
from inventory.validate import validate


def completed(
    spec: ClusterSpec,
    masters: int | None,
    etcd_members: int | None,
    pools: NodePools,
    host_of: Callable[[PoolMember], HostSpec],
) -> ClusterSpec:
    """
    Return the spec with roles for its hosts, and with a worker for each pool member. Raises InvalidInventoryError.

    `host_of` returns what the provider determines: the member's address, login and topology labels.
    """
    if spec.federation:
        spec = topology.with_federation_roles(spec)
    else:
        spec = topology.with_default_roles(spec, masters=masters, etcd_members=etcd_members)
        spec = dataclasses.replace(spec, hosts=topology.with_taints((*spec.hosts, *_workers(pools, host_of))))
    if errors := validate(spec):
        raise InvalidInventoryError("command line", errors)
    return spec


def _workers(pools: NodePools, host_of: Callable[[PoolMember], HostSpec]) -> list[HostSpec]:
    by_name = {pool.name: pool for pool in pools.pools}
    return [
        dataclasses.replace(
            host,
            roles=frozenset({Role.NODE}),
            labels={**pool.labels, **host.labels, POOL_LABEL: pool.name},
            taints=pool.taints,
            is_temporary=pool.autoscaling is not None and pool.autoscaling.minimum == 0,
        )
        for member in pools.members
        for host, pool in [(host_of(member), by_name[member.pool])]
    ]
