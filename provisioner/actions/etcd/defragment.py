"""`provision etcd repair --defragment`: defragment members one at a time, each only while all others are healthy."""

from inventory.model import HostSpec, Role
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.operations import etcd
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.run import Run


async def defragment_etcd(run: Run) -> int:
    """
    Defragment all members, clear NOSPACE alarms, and return the number of bytes freed.

    Raises:
        ProvisionError: A member is unhealthy. No further member is defragmented.
    """
    members = run.spec.with_role(Role.ETCD)
    await connect_hosts(run, members, booting=False)
    freed = 0
    async with locked_hosts(run, members):
        with run.progress.phase("Defragment etcd"):
            for host in members:
                health = await for_each(members, lambda member: etcd.is_healthy(run.transport(member)))
                # An alarm makes a member report unhealthy, but freeing space is the fix.
                has_alarm = bool(await etcd.alarms(run.transport(host)))
                if not has_alarm and (unhealthy := sorted(name for name, well in health.items() if not well)):
                    raise ProvisionError(
                        "cannot defragment etcd",
                        why=f"{', '.join(unhealthy)} is not healthy, and defragmenting would make another member "
                        f"unavailable",
                        next_step="Restore that member first (see `provision etcd status`), then run again.",
                        host=host.name,
                    )
                freed += await defragment_member(run, host)
            await etcd.disarm(run.transport(members[0]))
    return freed


async def defragment_member(run: Run, host: HostSpec) -> int:
    """Report and return the number of bytes freed. The member is unavailable meanwhile."""
    before = await etcd.state(run.transport(host))
    await etcd.defragment(run.transport(host))
    after = await etcd.state(run.transport(host))
    shrunk = before.db_bytes - after.db_bytes if before and after else 0
    run.progress.line(f"freed {shrunk / 1e6:.1f} MB", host.name)
    return max(0, shrunk)
