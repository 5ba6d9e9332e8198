"""
Compare etcd's members with the hosts, and give the members their hosts' addresses.

Only a quorum changes the member list, so no write is lost. If the members cannot find each other, they form that quorum
through relays. See decisions/0073-renumbered-and-reinstalled-hosts.md.
"""

import asyncio
import contextlib
import datetime as dt
import inspect
import json
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from cluster import settings
from cluster.clock import utc_now
from cluster.pki.authority import load_authority
from cluster.pki.catalogue import split_names
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from inventory.model import HostSpec, Role
from provisioner.errors import ProvisionError
from provisioner.execution.failpoints import reach
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import ETCD_UNIT
from provisioner.operation_record import MasterChange, read_operation
from provisioner.operations import etcd, etcd_guard, etcd_members, relay_peers
from provisioner.operations.etcd import EtcdMember
from provisioner.operations.member_hosts import (
    Mismatch,
    compare_members,
    next_peer_urls,
    relay_routes,
    wrong_addresses,
)
from provisioner.operations.units import kill_unit, start_units
from provisioner.phases.gather_facts import gather_facts
from provisioner.polling import still_pending
from provisioner.run import Run
from provisioner.transports.base import Transport

LISTEN_TIMEOUT = 90.0  # seconds; a member that starts first asks each peer for the hash of its data
RELAY_PORT = 12381
_RELAYED = "relayed"
"""Replaces the hash of the unit's inputs, so that a member which an interrupted run left on a relay counts as stale."""
_RELAYED_START = f"""\
HTTPS_PROXY=http://127.0.0.1:{RELAY_PORT}
NO_PROXY=localhost
HANSE_INPUTS={_RELAYED}
ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=false"""
"""The check runs at the start that follows."""

Views = Mapping[str, Sequence[EtcdMember]]
"""Host name -> the member list that its member has."""


class Comparison(NamedTuple):
    listed: Sequence[EtcdMember] = ()
    """Empty without a quorum."""
    mismatches: Sequence[Mismatch] = ()
    """Without a quorum, only the wrong addresses that the running members report."""


async def compare_with_hosts(run: Run, hosts: Sequence[HostSpec] | None = None) -> Comparison:
    """Compare the members with the hosts of the run. `hosts` are asked; by default, all that are connected."""
    members = run.spec.with_role(Role.ETCD)
    hosts = etcd_members.connected_members(run.spec, run.transports) if hosts is None else hosts
    listed, transport = await _ask_quorum(run, hosts)
    if transport is None:
        return Comparison((), _wrong_in(await _read_views(run, hosts), members))
    change = read_operation(run.home, MasterChange)
    changing = [*await etcd_guard.invited_hosts(transport), *((*change.coming, *change.going) if change else ())]
    if change:  # a new member has no name until it starts
        changing += [member.id for member in listed if not member.name]
    return Comparison(listed, compare_members(listed, members, changing))


def repair_advice(run: Run, mismatch: Mismatch) -> str:
    """Describe the mismatch, and name the command that corrects it."""
    return f"{mismatch}. Run `{run.home.command('etcd repair')}{mismatch.repair_options}`."


async def require_matching_members(run: Run, concerns: Callable[[Mismatch], bool] = lambda _: True) -> None:
    """
    Raise ProvisionError unless a quorum reports that the members and their addresses match the hosts.

    A repair only warns of the differences that it does not `concern`, because each has its own command.
    """
    listed, found = await compare_with_hosts(run)
    repair = run.home.command("etcd repair")
    for other in (mismatch for mismatch in found if not concerns(mismatch)):
        run.progress.line(f"warning: {repair_advice(run, other)}")
    if mismatches := [*filter(concerns, found)]:
        commands = dict.fromkeys(f"`{repair}{mismatch.repair_options}`" for mismatch in mismatches)
        raise ProvisionError(
            "etcd's members do not match the hosts",
            why="; ".join(map(str, mismatches)),
            next_step=f"Run {', then '.join(commands)}.",
        )
    if not listed:
        raise ProvisionError(
            "cannot compare etcd's members with the hosts",
            why="no member is part of a quorum",
            next_step=f"Follow the advice of `{run.home.command('status')}`.",
        )


async def correct_addresses(run: Run) -> None:
    """
    Give each voting member its host's peer URL. The hosts' files must have the new addresses. Raises ProvisionError.

    If there is no quorum for another reason, this only starts the members that have data.
    """
    members, connected = run.spec.with_role(Role.ETCD), etcd_members.connected_members(run.spec, run.transports)
    listed, _ = await _ask_quorum(run, connected)
    moved = {mismatch.name for mismatch in wrong_addresses(compare_members(listed, members))}
    hosts = [host for host in connected if host.name in moved or not listed]
    has_data = await for_each(hosts, lambda host: etcd.has_data(run.transport(host)))
    if hosts := [host for host in hosts if has_data[host.name]]:
        views = await _start_listening(run, hosts)
        if _wrong_in(views, members) and not (await _ask_quorum(run, connected))[0]:
            await _update_through_relays(run, await _read_views(run, connected))
    for _ in range(2):  # see `next_peer_urls`
        listed, transport = await _ask_quorum(run, connected)
        if transport is not None:
            await _update(run, transport, next_peer_urls(listed, members))
    await gather_facts(run, hosts)


async def _ask_quorum(run: Run, hosts: Sequence[HostSpec]) -> tuple[Sequence[EtcdMember], Transport | None]:
    """Return the member list and the connection that reported it, or nothing if no member is part of a quorum."""
    transports = await etcd_members.with_newest_store([run.transport(host) for host in hosts])
    lists = await asyncio.gather(*map(etcd.members, transports))
    return next(
        ((listed, transport) for listed, transport in zip(lists, transports, strict=True) if listed), ((), None)
    )


async def _read_views(run: Run, hosts: Sequence[HostSpec]) -> Views:
    views = await for_each(hosts, lambda host: etcd_members.own_view(run.transport(host), host))
    return {name: view for name, view in views.items() if view}


def _wrong_in(views: Views, members: Sequence[HostSpec]) -> list[Mismatch]:
    found = (mismatch for view in views.values() for mismatch in wrong_addresses(compare_members(view, members)))
    return list({mismatch.name: mismatch for mismatch in found}.values())


async def _start_listening(run: Run, hosts: Sequence[HostSpec]) -> Views:
    """Start the members at their hosts' addresses, and wait until they listen or some of them have a quorum."""
    await gather_facts(run, hosts)
    views = await _read_views(run, hosts)

    async def start(host: HostSpec) -> None:
        unit, transport = run.facts_of(host).unit(ETCD_UNIT), run.transport(host)
        await etcd.forget_next_start(transport, containing=_RELAYED)
        if unit.inputs == _RELAYED or (unit.stale and host.name not in views):
            run.progress.line("restart etcd", host.name)
            await kill_unit(transport, ETCD_UNIT)
        if host.name not in views:
            await etcd.own_data(transport)
        await etcd.begin_start(transport)

    async def silent() -> str:
        nonlocal views
        views = await _read_views(run, hosts)
        names = [host.name for host in hosts if host.name not in views]
        is_done = not names or (await _ask_quorum(run, [host for host in hosts if host.name in views]))[0]
        return "" if is_done else f"etcd to listen on {', '.join(names)}"

    await for_each(hosts, start)
    # A member that cannot start does not keep a majority from continuing. The caller's next step reports it.
    await still_pending(silent, LISTEN_TIMEOUT, again=1.0, hosts=[run.transport(host) for host in hosts])
    return views


async def _update_through_relays(run: Run, views: Views) -> None:
    members = run.spec.with_role(Role.ETCD)
    hosts = [host for host in members if host.name in views]
    voters = min((sum(not member.is_learner for member in view) for view in views.values()), default=len(members))
    if 2 * len(hosts) <= voters:
        raise ProvisionError(
            "cannot change etcd's peer addresses",
            why=f"that takes a majority, but etcd runs on {', '.join(views) or 'no host'} only",
            next_step=f"Follow the advice of `{run.home.command('status')}`.",
        )
    possible = [update for view in views.values() for update in next_peer_urls(view, members, views.values())]

    async def start(host: HostSpec) -> None:
        run.progress.line("restart etcd with a relay to the new addresses", host.name)
        await kill_unit(run.transport(host), ETCD_UNIT)
        await etcd.set_for_next_start(run.transport(host), _RELAYED_START)
        await etcd.begin_start(run.transport(host))
        await etcd.wait_healthy(run.transport(host))

    async with _relays(run, {host.name: relay_routes(views[host.name], members, possible) for host in hosts}):
        await for_each(hosts, start)
        reach("etcd runs with relays")
        quorum, transport = await etcd_members.find_quorum([run.transport(host) for host in hosts], members)
        await _update(run, transport, next_peer_urls(quorum.listed, members, views.values()))
        for host in hosts:
            run.progress.line("restart etcd without the relay", host.name)
            await etcd.wait_healthy(run.transport(host))  # it has then applied the updates
            await kill_unit(run.transport(host), ETCD_UNIT)
            await start_units(run.transport(host), (ETCD_UNIT,))
            await etcd.wait_healthy(run.transport(host))
            reach(f"etcd runs without the relay on {host.name}")


async def _update(run: Run, transport: Transport, updates: Sequence[tuple[EtcdMember, str]]) -> None:
    for member, url in updates:
        await etcd_members.update_peer_url(transport, member, url)
        run.progress.line(f"etcd now knows it as {url}", member.name)
        reach(f"etcd has a new peer URL for {member.name}")


@contextlib.asynccontextmanager
async def _relays(run: Run, routes: Mapping[str, Mapping[str, str]]) -> AsyncIterator[None]:
    """Run a relay on each host during the block. It ends with the connection, so a killed run leaves none behind."""
    pki, source = run.home.pki / "etcd", inspect.getsource(relay_peers)
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())

    async def relay(name: str) -> None:
        names, addresses = split_names(tuple(urlsplit(url).hostname or "" for url in routes[name]))
        content = CertificateContent("etcd-relay", dns_names=names, ip_addresses=addresses, usages=(Usage.SERVER,))
        pair = issue_key_pair(authority, content, now=utc_now(), lifetime=dt.timedelta(hours=1))
        request = {"pki": str(settings.ETCD_PKI_DIR), "port": RELAY_PORT, "routes": routes[name]}
        stdin = json.dumps(request | {"pair": (pair.certificate_pem + pair.key_pem).decode()}).encode()
        result = await run.transports[name].run(["python3", "-I", "-c", source], stdin=stdin)
        raise ProvisionError(
            "the relay for etcd has ended",
            why=result.failure,
            next_step=f"Check that TCP {RELAY_PORT} is free on the host, then run again.",
            host=name,
        )

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(relay(name)) for name in routes]
            yield
            for task in tasks:
                task.cancel()
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None  # the executor handles a ProvisionError, and resumes a lost connection
