"""The provisioner's side of `etcd-guard`: the excluded hosts in the store, and the guard's state on a host."""

from collections.abc import Sequence

from cluster import settings
from cluster.snapshots.guard import layout
from inventory.model import HostSpec
from provisioner.operations import etcd
from provisioner.operations.units import stop_units
from provisioner.transports.base import Transport


async def invited_hosts(transport: Transport) -> list[str]:
    """Return the excluded hosts that have neither rejoined nor been removed. Empty if the member does not respond."""
    arguments = ("get", layout.INVITED, "--prefix", "--keys-only", "--consistency=s", "--command-timeout=2s")
    result = await etcd.etcdctl(transport, *arguments)
    return [key.removeprefix(layout.INVITED) for key in result.stdout.split()] if result.exit_code == 0 else []


async def exclude(transport: Transport, hosts: Sequence[HostSpec]) -> None:
    """Record in a restored store that exactly these hosts may rejoin. Raises ProvisionError."""
    await etcd.delete_key(transport, layout.INVITED, "--prefix")
    for host in hosts:
        await etcd.put_key(transport, layout.EXCLUDED + host.name, host.etcd_client_url)
        await etcd.put_key(transport, layout.INVITED + host.name, "true")


async def give_up(transport: Transport, name: str, *, is_deleted: bool) -> None:
    """Keep a host from rejoining. Unless its data is deleted, the guards still stop it. Raises ProvisionError."""
    for prefix in (layout.INVITED, layout.EXCLUDED) if is_deleted else (layout.INVITED,):
        await etcd.delete_key(transport, prefix + name)


async def hold_reason(transport: Transport) -> str:
    """Return why the guard keeps the host's services stopped, or "" if it does not."""
    result = await transport.run(["cat", f"{layout.RUN_DIR}/{layout.HOLD}"])
    return result.stdout if result.exit_code == 0 else ""


async def confirm(transport: Transport) -> None:
    """Tell a waiting guard that its store is current. Raises ProvisionError."""
    await etcd.run_checked(transport, ["touch", f"{layout.RUN_DIR}/{layout.CONFIRMED}"], "create the guard's marker")


async def reset(transport: Transport) -> None:
    """Stop the guard before the member's data is replaced. It starts again with etcd. Raises ProvisionError."""
    await stop_units(transport, (layout.UNIT,))
    paths = (str(layout.RUN_DIR), f"{settings.ETCD_DATA_DIR}/{layout.SUCCESSOR}")
    await etcd.run_checked(transport, ["rm", "-rf", *paths], "reset its guard")
