"""The part of `provision cluster` for existing hosts with new addresses: what is checked before and afterwards."""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Collection, Sequence

from cluster import settings
from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import ApiError
from cluster.pki.inspect import inspect_certificate
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.describe import describe_record, hosts_named
from provisioner.errors import HostUnreachableError, InventoryError, ProvisionError
from provisioner.execution.fan_out import failures_in, for_each
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.ssh_keys import read_pins, store_pins
from provisioner.phases.connect import PROBE_TIMEOUT
from provisioner.phases.host_pins import pinned_as, settle_pins, with_carried_pins
from provisioner.phases.require_dead import lacks_installation
from provisioner.polling import still_pending
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import ChangedHostKeyError
from provisioner.transports.ssh import connect

CLIENTS_TIMEOUT = 120.0  # seconds; the address of an API server leaves the Endpoints when its lease expires
_BOOT_ID = ("cat", "/proc/sys/kernel/random/boot_id")

AddressChange = tuple[HostSpec, HostSpec]
"""A host before and after its address has changed."""


def moved_hosts(before: ClusterSpec | None, after: ClusterSpec) -> list[AddressChange]:
    """Return the hosts that the other hosts or the operator reach at another address. Providers keep their own."""
    if before is None or after.provider.makes_machines:
        return []
    earlier = {host.name: host for host in before.hosts}
    pairs = ((earlier[host.name], host) for host in after.hosts if host.name in earlier)
    return [(old, new) for old, new in pairs if (old.addresses, pinned_as(old)) != (new.addresses, pinned_as(new))]


def recorded_cluster(home: ClusterHome) -> ClusterSpec | None:
    record = home.read_record()
    return describe_record(home, record) if record else None


@contextlib.asynccontextmanager
async def following_host_keys(run: Run, *, dry: bool) -> AsyncIterator[None]:
    """Accept each host's pinned key at its new address. It stays pinned there if the block stores that address."""
    home, before = run.home, recorded_cluster(run.home)
    moves = moved_hosts(before, run.spec)
    if before and (moves or not dry):
        settle_pins(home, before.hosts)  # an earlier run may have been killed
    if not moves:
        yield
        return
    store_pins(home, with_carried_pins(read_pins(home), moves, accepts_new=run.access.accept_new_host_keys))
    try:
        yield
    except* ProvisionError as group:
        errors = (error for each in group.exceptions if isinstance(each, ProvisionError) for error in failures_in(each))
        for error in errors:
            if type(error) is HostUnreachableError and error.host and not run.spec.federation:
                error.next_step += f" If it is down, add --without {error.host} to continue with the other hosts."
            if isinstance(error, ChangedHostKeyError) and error.host in {new.name for _, new in moves}:
                error.next_step = (
                    "Check the host's new address in the inventory. If the host has also generated a new key, compare "
                    "it with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on its console, delete any line for "
                    f"the new address from {home.known_hosts}, then run with --accept-new-host-keys."
                )
        raise
    finally:
        settle_pins(home, (recorded_cluster(home) or run.spec).hosts, [old for old, _ in moves])


def require_dispensable(spec: ClusterSpec, names: Collection[str]) -> None:
    """Raise InventoryError unless the cluster can run without these hosts."""
    if not hosts_named(spec, list(names)):
        return
    members = [host.name for host in spec.with_role(Role.ETCD)]
    why = ""
    if spec.provider.makes_machines:
        why = "the command starts or re-creates the machines that Hanse created"
    elif not spec.quorum_formed:
        why = "a new cluster needs all of its hosts"
    elif 2 * len({*members} - {*names}) <= len(members) or all(host.name in names for host in spec.masters):
        why = "it takes a master and most of etcd's members; otherwise see `provision runbook show lost_quorum`"
    if why:
        raise InventoryError(f"cannot leave out {', '.join(sorted(names))}", why=why, next_step="Remove --without.")


async def require_same_machines(run: Run, moves: Sequence[AddressChange]) -> None:
    """Raise InventoryError if an address belongs to another host, or if a copy of a host still has its old one."""
    for host in run.spec.hosts:
        if installed := other_host_in(run.spec, host, run.facts_of(host)):
            raise InventoryError(
                f"the host at {host.reached_at} is {installed}, not {host.name}",
                why="a host keeps its name when its address changes",
                next_step="Correct the addresses in the inventory. Nothing has been changed.",
            )
    in_use = {pinned_as(host) for host in run.spec.hosts}
    vacated = [old for old, new in moves if pinned_as(old) not in in_use and new.name in run.transports]
    responses = await for_each(vacated, lambda old: _is_other_machine(run, old))
    if copies := [old for old in vacated if responses[old.name]]:
        raise InventoryError(
            f"{copies[0].name} still runs at its old address",
            why=f"the machine at {copies[0].reached_at} has its SSH key, and is not the one at the new address",
            next_step="Power off the old machine for good, then run again. Nothing has been changed.",
        )


def require_etcd_data(
    run: Run, moves: Sequence[AddressChange], surviving: Sequence[HostSpec], *, has_quorum: bool
) -> None:
    """Raise InventoryError if hosts of etcd are empty, and installing them would not bring their members back."""
    members, moved = run.spec.with_role(Role.ETCD), {new.name for _, new in moves}
    empty = [host.name for host in members if host.name in run.facts and lacks_installation(run.facts_of(host))]
    empty = [name for name in empty if all(host.name != name for host in surviving)]
    if not empty or run.spec.provider.makes_machines:
        return
    why = f"Hanse is not installed on {', '.join(empty)}"
    if has_quorum and moved <= {*empty}:
        command = f"{run.home.command('nodes replace')} {' '.join(empty)}{' --inventory FILE' * bool(moved)}"
        raise InventoryError(
            "a host of etcd has lost its data", why=why, next_step=f"If it was reinstalled, run `{command}`."
        )
    if moved.intersection(empty) and 2 * len(empty) >= len(members):
        raise InventoryError(
            "too few of etcd's members are at the new addresses",
            why=why,
            next_step="Correct the addresses in the inventory. If the old hosts are lost, see `provision runbook show "
            "restore_on_new_hosts`.",
        )


def other_host_in(spec: ClusterSpec, host: HostSpec, facts: HostFacts) -> str:
    """Return the other host of the cluster whose certificates were found at this host's address, or ""."""
    pems = (facts.certificates.get(f"{settings.PKI_DIR}/{stem}.crt") for stem in ("etcd/peer", "kubelet-client"))
    pem = next(filter(None, pems), None)
    name = inspect_certificate(pem.encode()).content.common_name.removeprefix("system:node:") if pem else host.name
    return name if name != host.name and any(other.name == name for other in spec.hosts) else ""


async def _is_other_machine(run: Run, old: HostSpec) -> bool:
    """Return whether the old address accepts a login with the pinned key. A machine may have both addresses."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT):
            transport = await connect(old, dataclasses.replace(run.access, accept_new_host_keys=False))
    except (ProvisionError, TimeoutError):
        return False  # as expected after a change of address
    try:
        return (await transport.run(_BOOT_ID)).stdout != (await run.transport(old).run(_BOOT_ID)).stdout
    finally:
        await transport.close()


async def old_addresses_in_api(run: Run, client: ApiClient, moves: Sequence[AddressChange] = ()) -> list[str]:
    """
    Describe each address of a Node, or of the Service `kubernetes`, that its host no longer has. Raises ApiError.

    This compares with the hosts, because a resumed run no longer knows the `moves`. They add the old addresses that
    hosts still have.
    """
    if run.spec.provider.makes_machines or run.spec.federation:
        return []
    left = {old.name: {*old.addresses} - {*new.addresses} for old, new in moves}
    own = {
        host.name: {*host.addresses, *run.facts_of(host).addresses}.difference(left.get(host.name, ()))
        for host in run.spec.hosts
        if host.name in run.facts
    }
    found = [
        f"Node {name_of(node)} has {entry['address']}"
        for node in (await client.list(resources.NODES))["items"]
        for entry in node["status"].get("addresses") or ()
        if entry["type"] == "InternalIP" and name_of(node) in own and entry["address"] not in own[name_of(node)]
    ]
    endpoints = await client.get(resources.ENDPOINTS, "kubernetes", namespace="default")
    served = (entry["ip"] for subset in endpoints.get("subsets") or () for entry in subset["addresses"])
    masters = {address for host in run.spec.masters for address in host.addresses}
    return [*found, *(f"the Service kubernetes has {ip}" for ip in served if ip not in masters)]


async def wait_for_clients(run: Run, moves: Sequence[AddressChange]) -> None:
    """Wait until neither a Node nor the Service `kubernetes` has an old address. Raises ProvisionError."""
    async with admin_client(run) as client:

        async def outdated() -> str:
            try:
                return "; ".join(await old_addresses_in_api(run, client, moves))
            except ApiError as error:
                return f"API error: {error}"

        if why := await still_pending(outdated, CLIENTS_TIMEOUT, again=1.0, hosts=run.waited_on()):
            raise ProvisionError(
                f"old addresses are still in use after {CLIENTS_TIMEOUT:g} s",
                why=why,
                next_step="Check that no old machine is running, and that no flag in the inventory or in "
                "/etc/default/kubelet has an old address.",
            )
