"""
`provision nodes add`, `remove` and `replace` for masters and etcd members.

`plan_control_plane` reads the etcd membership and plans; `change_control_plane` executes the plan. Before each
membership step, the members are queried again and the step is checked for safety again.
"""

import asyncio
import contextlib
import dataclasses

from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import run_plan
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.nodes.add import Joining
from provisioner.actions.nodes.plan_control_plane import ControlPlaneChange, plan_change
from provisioner.actions.nodes.remove import Leaving
from provisioner.bundle.model import Bundle
from provisioner.errors import HostUnreachableError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.facts.host_facts import ETCD_UNIT, FEDERATION_LATE_UNITS, SERVING_UNITS, units_of
from provisioner.machines.base import MachineState
from provisioner.operations import etcd_guard, etcd_members
from provisioner.operations.api_probe import operator_tls, readiness
from provisioner.operations.etcd_members import Quorum
from provisioner.operations.membership import (
    MembershipStep,
    StepKind,
    after,
    is_applied,
    plan_membership,
    require_safe,
)
from provisioner.operations.node_taints import taint_steps
from provisioner.operations.units import start_units, stop_units
from provisioner.phases.configure_hosts import configure_hosts, read_recorded, wanted_inputs
from provisioner.phases.connect import HostLocks, connect_reachable_hosts, disconnect
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.join_nodes import start_node_services, start_runtime
from provisioner.phases.revoke_certificates import is_revoked, revoke_host
from provisioner.phases.start_control_plane import start_control_plane
from provisioner.phases.start_etcd import start_etcd
from provisioner.phases.start_name_servers import start_name_servers
from provisioner.releases import bundle_of
from provisioner.run import Run
from provisioner.transports.base import Transport

KEPT_SNAPSHOTS = 48


@dataclasses.dataclass(frozen=True, slots=True)
class Plan:
    """A control plane plan and its inputs."""

    change: ControlPlaneChange
    membership: tuple[MembershipStep, ...]
    actions: ActionPlan
    quorum: Quorum | None
    """None if no etcd member is affected."""


async def plan_control_plane(run: Run, change: ControlPlaneChange, *, resumed: bool = False) -> Plan:
    """
    Inspect the cluster and plan the change. `run` is on the current cluster, whose reachable hosts stay connected.

    Args:
        resumed: An earlier run started the change, so removed hosts may no longer exist.

    Raises:
        InventoryError, QuorumRefusalError: The change is not allowed.
        HostUnreachableError: A host to remove is unreachable and was not declared dead.
    """
    with run.progress.phase("Inspect the current state"):
        await connect_reachable_hosts(run, [host for host in run.spec.hosts if host.name not in change.dead])
        if resumed and change.coming:  # the new members may be the only ones by now
            machines = await asyncio.to_thread(run.provider.observe, change.coming)
            running = [host for host in change.coming if machines[host.name] is MachineState.RUNNING]
            await connect_reachable_hosts(run, running)
    for host in change.going:
        if host.name not in change.dead and host.name not in run.transports and not resumed:
            raise HostUnreachableError(
                f"{host.name} is unreachable",
                why="its services cannot be stopped and its Pods cannot be evicted",
                next_step="Restore the host, or use --dead if it is permanently lost.",
                host=host.name,
            )
    if not (change.new_members or change.old_members):
        return Plan(change, (), plan_change(change, ()), None)
    quorum, _ = await etcd_members.find_quorum(*_query_targets(run, change))
    excluded = [host.name for host in change.staying if host.has(Role.ETCD) and host.name not in quorum.ids]
    membership = plan_membership(quorum.members, change.new_members, change.old_members, excluded)
    return Plan(change, membership, plan_change(change, membership), quorum)


def _query_targets(run: Run, change: ControlPlaneChange) -> tuple[list[Transport], list[HostSpec]]:
    """Return the connections to query about etcd, remaining hosts first, and all hosts that may be members."""
    all_hosts = {host.name: host for host in (*change.after.hosts, *run.spec.hosts)}
    staying = [host for host in change.staying if host.has(Role.ETCD)]
    others = [host for host in (*change.coming, *change.going) if host.has(Role.ETCD)]
    requested = [run.transports[host.name] for host in (*staying, *others) if host.name in run.transports]
    return requested, [host for host in all_hosts.values() if host.has(Role.ETCD)]


async def change_control_plane(run: Run, next_run: Run, plan: Plan, *, drain_timeout: float) -> None:
    """
    Execute the plan. The caller holds the cluster lock and records the pending change.

    Args:
        run: A run on the current cluster.
        next_run: A run on the resulting cluster, which shares facts and connections with `run`.
        drain_timeout: Seconds to wait for Pods to be evicted.

    Raises ProvisionError; the same command resumes.
    """
    change = plan.change
    bundle = await asyncio.to_thread(bundle_of, run.home, run.progress.line, run.spec.components)
    # Removed hosts are locked by the cleanup step.
    reached = [host for host in change.staying if host.name in run.transports]
    async with (
        ApiClient(_client_config(run, change), user_agent="provision") as client,
        HostLocks(run) as held,
        contextlib.AsyncExitStack() as locks,
    ):
        await held.take(reached)
        steps = _ControlPlaneSteps(run, next_run, bundle, plan, client, locks, drain_timeout).steps() | taint_steps(
            client, plan.actions
        )
        names = ", ".join(host.name for host in (*change.coming, *change.going))
        await run_plan(run, plan.actions, steps, phase="Change masters", description=f"{change.verb} {names}")


def _client_config(run: Run, change: ControlPlaneChange) -> ClientConfig:
    """Return the admin client configuration, with the currently serving masters first."""
    config = load_kubeconfig(run.home.path / "admin.conf")
    dead = change.dead | {host.name for host in change.before.hosts if host.name not in run.transports}
    order = [host for host in change.staying if host.name not in dead]
    order += [host for host in (*change.going, *change.coming, *change.staying) if host not in order]
    servers = [host.api_url for host in order if host.serves_api and host.name not in change.dead]
    return dataclasses.replace(config, servers=tuple(servers))


class _ControlPlaneSteps:
    """Implements each action and its postcondition."""

    def __init__(
        self,
        run: Run,
        next_run: Run,
        bundle: Bundle,
        plan: Plan,
        client: ApiClient,
        locks: contextlib.AsyncExitStack,
        drain_timeout: float,
    ) -> None:
        self._run = run
        self._then = next_run
        self._bundle = bundle
        self._plan = plan
        self._change = plan.change
        self._client = client
        self._locks = locks
        self._drain_timeout = drain_timeout
        self._revoking = asyncio.Lock()
        self._pki = run.home.pki

    def steps(self) -> dict[str, Step]:
        steps: dict[str, Step] = {
            "snapshot": run_once(self._take_snapshot),
            "clients": Step(self._reconfigure_hosts, self._hosts_reconfigured),
        }
        for host in self._change.coming:
            joining = Joining(self._then, self._bundle, host, self._client, self._locks, self._install_run(host))
            steps |= joining.steps()
            steps |= {
                f"{host.name}/etcd": step_for(self._start_member, self._member_runs, host),
                f"{host.name}/control-plane": step_for(self._start_masters, self._is_serving, host),
            }
        names = {host.name for host in self._change.going}
        for host in self._change.going:
            leaving = Leaving(self._run, host, names, self._client, self._drain_timeout).steps()
            steps |= leaving
            steps |= {
                f"{host.name}/clean": self._cleanup_step(host, leaving[f"{host.name}/clean"]),
                f"{host.name}/stop": step_for(self._stop, self._is_stopped, host),
                f"{host.name}/revoke": step_for(self._revoke, self._is_revoked, host),
            }
        for step in self._plan.membership:
            steps[f"etcd/{step.kind} {step.member}"] = step_for(
                self._apply_membership_step, self._is_step_applied, step
            )
            steps[f"{step.member}/lead"] = step_for(self._transfer_leadership, self._is_not_leader, step.member)
        return steps

    # --- etcd ----------------------------------------------------------------------------------------------

    def _install_run(self, host: HostSpec) -> Run:
        """
        Return the run for the host's first files. A joining member must list exactly the members that exist at that
        time.
        """
        if self._plan.quorum is None:
            return self._then
        members = list(self._plan.quorum.members)
        for step in self._plan.membership:
            members = list(after(members, step))
            if step == MembershipStep(StepKind.ADD, host.name):
                break
        names = {member.name for member in members}
        all_hosts = {candidate.name: candidate for candidate in (*self._change.before.hosts, *self._change.after.hosts)}
        hosts = [
            candidate
            if (candidate.name in names) == candidate.has(Role.ETCD)
            else _with_etcd(candidate, member=candidate.name in names)
            for candidate in all_hosts.values()
            if candidate in self._change.after.hosts or candidate.name in names
        ]
        return dataclasses.replace(self._then, spec=dataclasses.replace(self._change.after, hosts=tuple(hosts)))

    async def _quorum(self, *, health: bool = True) -> tuple[Quorum, Transport]:
        return await etcd_members.find_quorum(*_query_targets(self._run, self._change), health=health)

    async def _apply_membership_step(self, step: MembershipStep) -> None:
        """Apply a membership step. Raises QuorumRefusalError if it is unsafe now."""
        quorum, transport = await self._quorum()
        require_safe(quorum.members, step)
        if step.kind is StepKind.ADD:
            [host] = [host for host in self._change.coming if host.name == step.member]
            await etcd_members.add_learner(transport, host)
        elif step.kind is StepKind.PROMOTE:
            await etcd_members.promote(transport, quorum.ids[step.member], step.member)
        else:
            await etcd_members.remove(transport, quorum.ids[step.member], step.member)

    async def _is_step_applied(self, step: MembershipStep) -> bool:
        quorum, _ = await self._quorum(health=False)
        return is_applied(quorum.members, step)

    async def _transfer_leadership(self, name: str) -> None:
        quorum, transport = await self._quorum()
        leaving = {host.name for host in self._change.going}
        candidates = [
            member.name for member in quorum.members if member.voter and member.healthy and member.name != name
        ]
        if candidates:
            # Prefer a remaining member, so that leadership moves only once.
            await etcd_members.move_leader(
                transport, quorum, min(candidates, key=lambda candidate: (candidate in leaving, candidate))
            )

    async def _is_not_leader(self, name: str) -> bool:
        quorum, _ = await self._quorum(health=False)
        return quorum.leader != name or not any(member.voter and member.name != name for member in quorum.members)

    async def _start_member(self, host: HostSpec) -> None:
        await start_units(self._run.transport(host), (ETCD_UNIT,))

    async def _member_runs(self, host: HostSpec) -> bool:
        await gather_facts(self._run, [host])
        return self._run.facts_of(host).unit(ETCD_UNIT).active

    async def _take_snapshot(self) -> None:
        leaving = {host.name for host in self._change.going}
        hosts = (*sorted(self._run.spec.hosts, key=lambda host: host.name in leaving), *self._change.coming)
        requested = [host for host in hosts if host.name in self._run.transports]
        await take_snapshot(self._run.narrowed(requested), keep=KEPT_SNAPSHOTS)

    # --- masters -------------------------------------------------------------------------------------------

    async def _start_masters(self, host: HostSpec) -> None:
        await gather_facts(self._run, [host])
        await start_control_plane(self._then.narrowed([host]))
        await start_name_servers(self._then.narrowed([host]))

    async def _is_serving(self, host: HostSpec) -> bool:
        await gather_facts(self._run, [host])
        facts = self._run.facts_of(host)
        if not all(facts.unit(unit).active and not facts.unit(unit).stale for unit in _serving_units(host)):
            return False
        return not await readiness(host.api_url, operator_tls(self._pki))

    async def _stop(self, host: HostSpec) -> None:
        """Stop kube-proxy first, so that it hands over the virtual IP while the apiserver still responds."""
        transport = self._run.transport(host)
        if host.has(Role.NODE) and self._run.spec.control_plane.virtual_address:
            await stop_units(transport, ("kube-proxy",))
        await stop_units(transport, _serving_units(host)[::-1])

    async def _is_stopped(self, host: HostSpec) -> bool:
        if host.name not in self._run.transports:
            return True  # cleaned by an earlier run
        await gather_facts(self._run, [host])
        return not any(self._run.facts_of(host).unit(unit).active for unit in _serving_units(host))

    def _cleanup_step(self, host: HostSpec, cleaning: Step) -> Step:
        async def clean() -> None:
            if self._run.spec.provider.makes_machines:
                await disconnect(self._run, [host])  # the machine is about to be deleted
            await cleaning.do()

        return Step(clean, cleaning.done)

    async def _revoke(self, host: HostSpec) -> None:
        if host.name in self._change.dead and host.has(Role.ETCD):
            _, transport = await self._quorum(health=False)
            await etcd_guard.give_up(transport, host.name, is_deleted=self._run.spec.provider.makes_machines)
        async with self._revoking:  # all hosts share one revocation list
            await asyncio.to_thread(revoke_host, self._pki, host.name, utc_now())

    async def _is_revoked(self, host: HostSpec) -> bool:
        return await asyncio.to_thread(is_revoked, self._pki, host.name)

    # --- other hosts ---

    def _connected_hosts(self) -> list[HostSpec]:
        return [host for host in self._change.after.hosts if host.name in self._run.transports]

    async def _reconfigure_hosts(self) -> None:
        hosts = self._connected_hosts()
        await configure_hosts(self._then, self._bundle.digest, hosts)
        only = self._then.narrowed(hosts)
        # Services reload the server lists themselves. Other changes, such as taints, are applied in order.
        await start_etcd(only)
        await start_control_plane(only)
        await start_name_servers(only)
        await start_runtime(only)
        await start_node_services(only)

    async def _hosts_reconfigured(self) -> bool:
        hosts = self._connected_hosts()
        await gather_facts(self._run, hosts)
        wanted, recorded = wanted_inputs(self._then, self._bundle.digest), read_recorded(self._run.home)
        return all(
            recorded.get(host.name) == (wanted[host.name], self._run.facts_of(host).files_hash) for host in hosts
        )


def _serving_units(host: HostSpec) -> list[str]:
    return [unit for unit in units_of(host) if unit in (*SERVING_UNITS, *FEDERATION_LATE_UNITS)]


def _with_etcd(host: HostSpec, *, member: bool) -> HostSpec:
    roles = host.roles | {Role.ETCD} if member else host.roles - {Role.ETCD}
    return dataclasses.replace(host, roles=roles)
