"""
The actions that create hosts and bring them to their desired state, for clusters and for a federation's control plane.

Each phase is one action for all hosts. It checks the actual state, so the next run completes a run that was killed.
"""

import asyncio
import contextlib
import dataclasses
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions.action_log import admin_client
from provisioner.actions.cluster.cloud import NETWORK, TRYING_FALLBACK, ensure_endpoints, with_fallback_placement
from provisioner.actions.cluster.ingress_kinds import wait_for_ingress_kinds
from provisioner.actions.cluster.observe import build_bundle, observe, with_file_changes
from provisioner.actions.cluster.old_templates import without_template_changes
from provisioner.actions.cluster.traffic import mark_untested
from provisioner.actions.describe import DescribedCluster, describe_record, with_applied_settings
from provisioner.actions.execute import execute
from provisioner.actions.hooks import hook_action, run_hook
from provisioner.actions.kubeconfig_files import write_for, write_kubeconfig
from provisioner.actions.open_runs import end_runs
from provisioner.actions.settings.roll_out import plan_settings, with_staged_files
from provisioner.background import in_background
from provisioner.bundle.model import UNBUILT, Bundle
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, Change
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import run_once
from provisioner.execution.fan_out import raise_together
from provisioner.facts.host_facts import units_of
from provisioner.machines.base import MachineState
from provisioner.operation_record import RunKind
from provisioner.phase_titles import display_title
from provisioner.phases.apply_addons import apply_addons
from provisioner.phases.configure_hosts import configure_hosts, expecting_files, read_recorded, wanted_inputs
from provisioner.phases.connect import connect_hosts, disconnect, locked_hosts, require_matching_clocks
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.phases.join_nodes import (
    delete_replaced_nodes,
    label_nodes,
    start_node_services,
    start_runtime,
    wait_nodes_ready,
)
from provisioner.phases.operator_files import keep_operator_files
from provisioner.phases.push_bundle import push_bundle, share_bundle
from provisioner.phases.settings.own_ca import install_own_ca
from provisioner.phases.ship_logs import require_log_shipper
from provisioner.phases.start_control_plane import start_control_plane
from provisioner.phases.start_etcd import start_etcd
from provisioner.phases.start_monitoring import monitoring_differs, start_monitoring
from provisioner.phases.start_name_servers import start_name_servers
from provisioner.phases.validate_hosts import validate_hosts
from provisioner.phases.zone_keys import keep_zone_keys
from provisioner.plan import PHASES, Observed, Phase, hosts_of, make_plan, needing_files, needing_release
from provisioner.preflight.results import errors_of, warnings_of
from provisioner.preflight.run import preflight
from provisioner.releases import keep_release
from provisioner.run import Run
from provisioner.state import ClusterRecord

BUILD = "Build the bundle"

RunFactory = Callable[[DescribedCluster], Run]


async def apply_cluster(run: Run, record: ClusterRecord) -> None:
    """Reconcile the hosts without hooks, as part of another command. The caller holds the cluster lock."""
    async with converging(dataclasses.replace(run, spec=dataclasses.replace(run.spec, hooks={})), record) as work:
        await work.plan_phases()
        await work.execute()
        await work.record_result()


async def install_hosts(run: Run) -> None:
    """Create the machines and install the release and the files, but start no service. The caller holds the lock."""
    record = run.home.read_record()
    assert record is not None  # noqa: S101 - the caller has stored it
    async with converging(run, record) as work:
        work.plan_build()
        work.plan_machines()
        work.plan_installation([Phase.PUSH_BUNDLE, Phase.CONFIGURE_HOSTS])
        await work.execute("install")


@contextlib.asynccontextmanager
async def converging(
    run: Run,
    record: ClusterRecord,
    new_run: RunFactory | None = None,
    *,
    network: Sequence[Change] = (),
    dry: bool = False,
    compare_files: bool = False,
) -> AsyncIterator["Convergence"]:
    """
    Observe the cluster, and yield the means to plan and apply its changes.

    Args:
        new_run: Creates the run after a cloud has assigned other addresses. Without it, they must not change.
        network: The pending changes of the cloud network.
        dry: Whether this is a dry run.
        compare_files: Whether the plan names each file that changes, which takes an Ansible run.
    """
    with with_staged_files(run) as staged:
        observed, bundle = await observe(staged, dry=dry, may_be_cut_off=bool(network))
        if new_run and not network:  # other commands store their change before they come here
            observed = without_template_changes(staged, observed)
        if compare_files:
            observed = await with_file_changes(staged, observed)
        async with contextlib.AsyncExitStack() as held:
            yield Convergence(run, record, new_run, observed, bundle, network, staged.staged_files, held)


@dataclasses.dataclass
class Convergence:
    """Contributes the hosts' actions to `builder`, and holds what their steps share."""

    run: Run
    record: ClusterRecord
    """The desired record. It and `run` are replaced when a cloud assigns addresses."""
    new_run: RunFactory | None
    observed: Observed
    bundle: Bundle
    network: Sequence[Change]
    staged_files: Path | None
    held: contextlib.AsyncExitStack
    """The hosts' locks and the Ansible process that is started in advance."""

    def __post_init__(self) -> None:
        run = self.run
        self.builder = PlanBuilder(RunKind.CONVERGENCE, run.spec.name)
        running = [name for name, state in self.observed.machines.items() if state is MachineState.RUNNING]
        self._uninspected = [name for name in running if name not in run.facts]
        """The hosts that are unreachable until the network is changed."""
        self._changes = [
            *(change for change in make_plan(run.spec, self.observed) if change.host not in self._uninspected),
            *(
                Change(Phase.CHECK_HOSTS, "inspect the host and repair what differs", name)
                for name in self._uninspected
            ),
        ]
        self._previous = self._running_cluster()
        self._has_before_hook = bool(run.spec.hooks.get("before_provision"))
        self._locked: set[str] = set()
        self.has_changes = bool(self._changes or self.network)
        self._checks_first = not self._has_before_hook and all(host.name in run.facts for host in run.spec.hosts)
        """Whether all checks can precede the plan. A hook may be what makes the hosts pass."""

    async def check(self) -> None:
        """Run the checks that need only facts, on the hosts that exist. Raises ProvisionError."""
        if not self._has_before_hook:
            validate_hosts(self.run.spec, self.run.facts, self.run.skipped_checks)
            await require_log_shipper(self.run, self.observed.release)
        await require_matching_clocks(self.run, self._connected())

    def plan_build(self) -> None:
        if self.bundle is UNBUILT:
            self._add(BUILD, self._build, effects=[Change(BUILD, "build the installed release")])

    async def plan_phases(self) -> None:
        """Add the actions up to the last phase. Raises ProvisionError."""
        if not self.has_changes:
            self.plan_hook("before_provision")
            return
        self.plan_build()
        if self.network:
            effects = tuple(self.network)
            self.builder.add(Action(NETWORK, display_title(NETWORK), effects=effects), run_once(self._make_network))
        if self._uninspected:
            self.builder.add(Action("connect", "connect to the hosts"), run_once(self._connect_running))
        if self._has_before_hook:
            self._plan_creation()
            self.builder.add(Action("lock", "lock the hosts and check their clocks"), run_once(self._lock))
            self.plan_hook("before_provision")
            self._add(Phase.CHECK_HOSTS, self._check_hosts)
        if self._previous:
            await plan_settings(self.builder, self._settings_change, self._uninspected)
        self.builder.add(Action("record", "store the inventory and its files"), run_once(self._store))
        if self._has_before_hook:
            self._add(Phase.ISSUE_CERTIFICATES, self._issue_certificates)
        else:
            self.plan_machines()
        self.plan_installation(list(PHASES))

    def plan_hook(self, hook: str) -> None:
        if action := hook_action(self.run.spec, hook):
            self.builder.add(action, run_once(lambda: run_hook(self.run, hook, self.run.spec.hosts)))

    def plan_machines(self) -> None:
        """Add the actions that create and check the machines, and that issue their certificates."""
        earlier = self.builder.last
        self._plan_creation()
        if not self._checks_first:
            self._add(Phase.CHECK_HOSTS, self._check_hosts)
        # Certificates are dated by this machine's clock, which local machines share.
        is_local = self.run.spec.provider.is_local
        self._add(Phase.ISSUE_CERTIFICATES, self._issue_certificates, after=earlier if is_local else None)

    def plan_installation(self, phases: Sequence[Phase]) -> None:
        work: Mapping[Phase, Callable[[], Awaitable[object]]] = {
            Phase.PUSH_BUNDLE: lambda: push_bundle(self.run, self.bundle, self._needing_release()),
            Phase.CONFIGURE_HOSTS: lambda: configure_hosts(self.run, self.bundle.digest, self._needing_files),
            Phase.START_RUNTIME: lambda: start_runtime(self.run),
            Phase.START_ETCD: lambda: start_etcd(self.run),
            Phase.START_CONTROL_PLANE: lambda: start_control_plane(self.run),
            Phase.JOIN_NODES: lambda: _join_nodes(self.run, self._previous),
            Phase.APPLY_ADDONS: lambda: _apply_addons(self.run),
            Phase.START_NAME_SERVERS: lambda: start_name_servers(self.run),
            Phase.START_MONITORING: lambda: start_monitoring(self.run),
        }
        is_needed: Mapping[Phase, Callable[[], object]] = {
            Phase.PUSH_BUNDLE: self._needing_release,
            Phase.CONFIGURE_HOSTS: lambda: self._needing_files,
            Phase.START_MONITORING: lambda: monitoring_differs(self.run),
        }
        earlier, ends = self.builder.last, dict[Phase, Sequence[str]]()
        for phase in phases:
            after = [*dict.fromkeys(end for need in PHASES[phase].after for end in ends[need])] or earlier
            if PHASES[phase].roles and not hosts_of(phase, self.run.spec):
                ends[phase] = after
            else:
                self._add(phase, work[phase], is_needed.get(phase, lambda: True), after=after)
                ends[phase] = [phase]

    async def execute(self, verb: str = "converge") -> None:
        """Lock and check the hosts that exist, then run the plan."""
        name = self.run.spec.name
        if len(self.builder.plan):
            if self.has_changes and self._checks_first:
                with self.run.progress.phase(Phase.CHECK_HOSTS):
                    await self._check_hosts()
            await self._lock()
            await execute(self.run, self.builder, f"{verb} {name}")
        else:  # the work of an interrupted run has since completed on its own
            end_runs(self.run.home, verb=RunKind.CONVERGENCE)

    async def record_result(self) -> None:
        """Store the release and the kubeconfig of the running cluster."""
        home = self.run.home
        if not self.has_changes and self.record != home.read_record():
            home.write_record(self.record)  # some fields, such as `components`, take effect only in a later command
        await asyncio.to_thread(keep_release, home, self.bundle)
        await write_kubeconfig(self.run)

    async def let_go(self) -> None:
        """Unlock and disconnect the hosts, for actions that have runs of their own."""
        await self.held.aclose()
        await disconnect(self.run)

    def _add(
        self,
        phase: str,
        do: Callable[[], Awaitable[object]],
        is_needed: Callable[[], object] = lambda: True,
        *,
        after: Sequence[str] | None = None,
        effects: Sequence[Change] = (),
    ) -> None:
        listed = (*effects, *(change for change in self._changes if change.phase == phase))
        action = Action(phase, display_title(phase), effects=listed)
        self.builder.add(action, run_once(do, is_needed), phase=phase, after=after)

    def _plan_creation(self) -> None:
        earlier = self.builder.last
        if self.network or self._lacks_machines():
            self._add(Phase.CREATE_MACHINES, self._create_machines, self._lacks_machines)
        if self.run.provider.shared_releases and self._needing_release():
            step = run_once(lambda: share_bundle(self.run, self.bundle))
            self.builder.add(Action("share-release", "unpack the release for local machines"), step, after=earlier)

    def _lacks_machines(self) -> bool:
        return any(state is not MachineState.RUNNING for state in self.observed.machines.values())

    def _running_cluster(self) -> ClusterSpec | None:
        known = self.run.home.read_record()
        return describe_record(self.run.home, known) if known and known.quorum_formed else None

    def _settings_change(self) -> tuple[Run, ClusterSpec]:
        return dataclasses.replace(self.run, staged_files=self.staged_files), self._previous or self.run.spec

    def _connected(self) -> list[HostSpec]:
        return [host for host in self.run.spec.hosts if host.name in self.run.transports]

    def _needing_release(self) -> list[HostSpec]:
        return needing_release(self.run.spec, Observed(release=self.bundle.digest, facts=self.run.facts))

    @functools.cached_property
    def _needing_files(self) -> list[HostSpec]:
        """Read it only once the hosts have the release and their certificates are issued."""
        run, release = self.run, self.bundle.digest
        inputs, recorded = wanted_inputs(run, release), read_recorded(run.home)
        observed = Observed(release=release, facts=run.facts, wanted_inputs=inputs, recorded=recorded)
        return needing_files(run.spec, observed)

    async def _build(self) -> None:
        self.bundle = await in_background(partial(build_bundle, self.run))

    async def _make_network(self) -> None:
        await self._use_endpoints(DescribedCluster(self.run.spec, self.record))
        self._previous = self._running_cluster()

    async def _use_endpoints(self, cluster: DescribedCluster) -> None:
        assert self.new_run is not None  # noqa: S101 - required for changes of addresses
        run, (_, record) = self.run, await ensure_endpoints(self.run.home, cluster, self.run.progress)
        moved = await asyncio.to_thread(self.new_run, DescribedCluster(describe_record(run.home, record), record))
        self.run, self.record = dataclasses.replace(moved, transports=run.transports, facts=run.facts), record
        machines = await asyncio.to_thread(moved.provider.observe, moved.spec.hosts)
        self.observed = dataclasses.replace(self.observed, machines=machines)

    async def _connect_running(self) -> None:
        hosts = [host for host in self.run.spec.hosts if host.name in self._uninspected]
        await connect_hosts(self.run, hosts, booting=True)
        await gather_facts(self.run, hosts)
        await self._lock()

    async def _create_machines(self) -> None:
        home = self.run.home
        home.write_record(with_applied_settings(home, self.record))
        while True:
            try:
                await self.run.provider.create(self.run.spec.hosts, self.run.progress.line)
                break
            except (ProvisionError, ExceptionGroup) as failure:
                cluster = DescribedCluster(self.run.spec, self.record)
                if self.new_run is None or (fallback := with_fallback_placement(home, cluster, failure)) is None:
                    raise
            self.run.progress.line(TRYING_FALLBACK)
            await self._use_endpoints(fallback)
        await connect_hosts(self.run, self.run.spec.hosts, booting=True)

    async def _lock(self) -> None:
        """Lock the connected hosts for the rest of the phases, which also checks their owner and their clocks."""
        if hosts := [host for host in self._connected() if host.name not in self._locked]:
            await self.held.enter_async_context(locked_hosts(self.run, hosts))
            self._locked |= {host.name for host in hosts}

    async def _check_hosts(self) -> None:
        run = self.run
        await self._lock()
        await gather_facts(
            run, [host for host in run.spec.hosts if self._has_before_hook or host.name not in run.facts]
        )
        await check_hosts(run)
        await require_log_shipper(run, self.bundle.digest)

    async def _store(self) -> None:
        self.run.home.write_record(self.record)
        mark_untested(self.run)
        keep_operator_files(self.run.operator_files, self.run.home.files)
        if needing_files(self.run.spec, dataclasses.replace(self.observed, recorded=read_recorded(self.run.home))):
            await self.held.enter_async_context(expecting_files(self.run))

    async def _issue_certificates(self) -> None:
        run = self.run
        install_own_ca(run)
        await asyncio.to_thread(issue_certificates, run.spec, run.home.pki, utc_now())
        keep_zone_keys(run.zone_keys, run.home.pki)
        write_for(run, run.spec.api_endpoint)


async def check_hosts(run: Run) -> None:
    """Run the full preflight on new static hosts. Machines that Hanse created need only basic validation."""
    new = any(not run.facts_of(host).files_hash for host in run.spec.hosts)
    if run.spec.provider.makes_machines or not new:
        validate_hosts(run.spec, run.facts, run.skipped_checks)
        return
    results = await preflight(run)
    for warning in warnings_of(results):
        run.progress.line(f"warning: {warning.why}. {warning.fix}", warning.host)
    if failures := errors_of(results):
        raise_together(failures, len(run.spec.hosts))


async def _apply_addons(run: Run) -> None:
    async with admin_client(run) as client:
        for done in await apply_addons(client, run.spec):
            run.progress.line(done)


async def _join_nodes(run: Run, previous: ClusterSpec | None) -> None:
    async with admin_client(run) as client:
        await delete_replaced_nodes(client, run.provider.provider_ids)
        await start_node_services(run)  # this includes importing the images, which must not count against the wait
        await _wait_nodes(run, client)
        await label_nodes(client, run.spec, previous)
        if run.spec.with_role(Role.INGRESS) and not (previous and previous.with_role(Role.INGRESS)):
            await wait_for_ingress_kinds(run, client)


async def _wait_nodes(run: Run, client: ApiClient) -> None:
    try:
        await wait_nodes_ready(client, run.spec, run.waited_on(*run.spec.hosts))
    except ProvisionError as error:
        # A Node rarely reports that it is waiting for a controller, so list the stopped units too.
        await gather_facts(run, run.spec.hosts)
        dead = [
            f"{host.name}: {unit} is not running"
            for host in run.spec.hosts
            for unit in units_of(host)
            if not run.facts_of(host).unit(unit).active
        ]
        why = "; ".join([*dead, error.why])
        raise ProvisionError(error.what, why=why, next_step=error.next_step) from error
