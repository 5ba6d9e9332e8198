"""Names the namespaces that share a bucket key. Only the bucket's owner can create narrower ones."""

from cluster.machinery.status_errors import NotFound
from federation.applications.command.keys.holders import namespaces_with, read_holders, sharing_warnings
from federation.membership.fleet import Fleet
from federation.upgrades.change import Change


async def check(fleet: Fleet) -> list[Change]:
    """Return a line with the remedy for each such key. It stays, so that backups and leases continue."""
    try:
        holders = await read_holders(fleet.federation)
    except NotFound:
        return []  # Hanse 0.1.0 has no BackupSchedules
    warnings = dict.fromkeys(
        warning
        for holder in holders
        if holder.has_repository
        for warning in sharing_warnings(holder.values, namespaces_with(holder.values, holders), holders)
    )
    return [Change(f"{warning} Until then the key stays, as if you had given --share-keys.") for warning in warnings]
