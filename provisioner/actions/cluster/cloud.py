"""Prerequisites of a cloud cluster: the network, and the public endpoints whose names go into certificates."""

import asyncio
import dataclasses

from inventory.sources.cloud import has_load_balancer, home_zone
from inventory.sources.placement import with_next_placement, with_preferred_placement
from provisioner.actions.describe import DescribedCluster, describe_record, machine_provider
from provisioner.machines.cloud.driver import CapacityError
from provisioner.machines.cloud.machines import CloudMachines, admin_access_message
from provisioner.phase_titles import CREATE_NETWORK
from provisioner.plan import Change
from provisioner.progress import Progress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

NETWORK = CREATE_NETWORK
TRYING_FALLBACK = "the cloud has no capacity for some machines; trying another instance type or zone"


async def planned_network(run: Run, record: ClusterRecord) -> tuple[Change, ...]:
    """Return the network changes that `ensure_endpoints` would make. Changes nothing."""
    if not isinstance(run.provider, CloudMachines):
        return ()
    await asyncio.to_thread(run.provider.require_quota, run.spec.hosts)
    left = await asyncio.to_thread(run.provider.missing_network)
    changes = [Change(NETWORK, f"create {resource.name}") for resource in left]
    if record.cloud and not await asyncio.to_thread(run.provider.admits, record.cloud.admin_cidrs):
        changes.append(Change(NETWORK, admin_access_message(record.cloud.admin_cidrs)))
    return tuple(changes)


def expected_cost(run: Run) -> str:
    """Return the estimated monthly cost, or "" outside a cloud."""
    return run.provider.monthly_cost(run.spec.hosts) if isinstance(run.provider, CloudMachines) else ""


async def ensure_endpoints(home: ClusterHome, cluster: DescribedCluster, progress: Progress) -> DescribedCluster:
    """
    Create the cloud endpoints if needed, and return the cluster with their addresses. Other clusters are unchanged.
    """
    if not _lacks_endpoints(cluster):
        return cluster
    home.write_record(cluster.record)  # stores the tag by which a later run finds this run's resources
    record = await record_with_endpoints(home, cluster.record, progress)
    home.write_record(record)
    return DescribedCluster(describe_record(home, record), record)


async def record_with_endpoints(home: ClusterHome, record: ClusterRecord, progress: Progress) -> ClusterRecord:
    """Create any missing cloud endpoints of the masters and return the updated record."""
    spec = describe_record(home, record)
    if record.cloud is None or not _lacks_endpoints(DescribedCluster(spec, record)):
        return record
    machines = machine_provider(home, record)
    assert isinstance(machines, CloudMachines)  # noqa: S101 - the record has cloud settings
    with progress.phase(NETWORK):
        await asyncio.to_thread(machines.require_quota, spec.hosts)
        existing = await machines.make_network(spec.hosts, progress.line)
        await asyncio.to_thread(machines.admit, record.cloud.admin_cidrs, progress.line)
    addresses = {
        host.name: existing[f"address/{host.name}"] for host in spec.masters if f"address/{host.name}" in existing
    }
    settings = dataclasses.replace(
        record.cloud,
        load_balancer=existing["load-balancer"].address if "load-balancer" in existing else "",
        addresses={name: found.address for name, found in addresses.items()},
        is_prepared=True,
    )
    return dataclasses.replace(record, cloud=settings)


def with_fallback_placement(
    home: ClusterHome, cluster: DescribedCluster, failure: BaseException
) -> DescribedCluster | None:
    """
    Return the cluster with fallback placements for hosts that lacked capacity, or None for other errors or if none is
    left.
    """
    if (found := next_placement_record(cluster, failure)) is None:
        return None
    record, is_full = found
    home.write_record(record)
    return None if is_full else DescribedCluster(describe_record(home, record), record)


def next_placement_record(cluster: DescribedCluster, failure: BaseException) -> tuple[ClusterRecord, bool] | None:
    """
    Return the record with fallback placements for hosts that lacked capacity, and whether all were exhausted.

    If so, the hosts are reset to their preferred placement. Returns None if the failure has another cause.
    """
    crowded = _hosts_without_capacity(failure)
    if cluster.record.cloud is None or not crowded:
        return None
    settings = cluster.record.cloud
    for host in cluster.spec.hosts:
        if host.name in crowded:
            moved = with_next_placement(settings, host, home_zone(settings, host.name))
            if moved is None:
                return dataclasses.replace(
                    cluster.record, cloud=with_preferred_placement(cluster.record.cloud, crowded)
                ), True
            settings = moved
    return dataclasses.replace(cluster.record, cloud=settings), False


def _hosts_without_capacity(failure: BaseException) -> set[str]:
    """Return the hosts that lacked capacity, or an empty set if there was any other error."""
    if isinstance(failure, CapacityError):
        return {*failure.machines}
    if not isinstance(failure, BaseExceptionGroup):
        return set()
    found = [_hosts_without_capacity(one) for one in failure.exceptions]
    return set().union(*found) if all(found) else set()


def _lacks_endpoints(cluster: DescribedCluster) -> bool:
    settings = cluster.record.cloud
    if settings is None:
        return False
    masters = {host.name for host in cluster.spec.masters}
    has_addresses = not settings.is_public or masters == settings.addresses.keys()
    lacks_balancer = not settings.load_balancer and has_load_balancer(cluster.spec.provider, settings, len(masters))
    return not settings.is_prepared or not has_addresses or lacks_balancer
