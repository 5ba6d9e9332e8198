"""
The actions that create hosts and bring them to their desired state, for clusters and for a federation's control plane.

`plan_hosts` lists them. Each phase is one action for all hosts.
It checks the actual state, so the next run completes a run that was killed.
"""

import asyncio
import contextlib
import dataclasses
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions import renumber
from provisioner.actions.admin_client import admin_client
from provisioner.actions.api_objects import apply_objects, pending_objects
from provisioner.actions.cluster.cloud import NETWORK, TRYING_FALLBACK, ensure_endpoints, with_fallback_placement
from provisioner.actions.cluster.ingress_kinds import wait_for_ingress_kinds
from provisioner.actions.cluster.observe import build_bundle, is_stored, observe, with_file_changes
from provisioner.actions.cluster.traffic import mark_untested
from provisioner.actions.describe import DescribedCluster, describe_record, with_applied_settings
from provisioner.actions.execute import execute
from provisioner.actions.hooks import hook_action, run_hook
from provisioner.actions.kubeconfig_files import write_for, write_kubeconfig
from provisioner.actions.open_runs import end_runs
from provisioner.actions.settings.roll_out import plan_settings, with_staged_files
from provisioner.actions.write_files import record_missed_change
from provisioner.background import in_background
from provisioner.bundle.model import UNBUILT, Bundle
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import Action, Change
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_and_check, run_once
from provisioner.execution.fan_out import for_each, raise_together
from provisioner.facts.host_facts import ETCD_UNIT, FRESH, LOG_SHIPPER_UNIT, RUNTIME_UNITS, units_of
from provisioner.machines.base import MachineState
from provisioner.operation_record import RunKind
from provisioner.operations.member_hosts import MismatchKind
from provisioner.operations.units import stopped_units
from provisioner.phase_titles import display_title
from provisioner.phases import surviving_data
from provisioner.phases.configure_hosts import configure_hosts, expecting_files, hosts_with_files, read_recorded
from provisioner.phases.connect import connect_hosts, disconnect, locked_hosts, require_matching_clocks
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.host_pins import settle_pins
from provisioner.phases.issue_certificates import hosts_with_certificates, issue_certificates
from provisioner.phases.join_nodes import (
    delete_replaced_nodes,
    label_nodes,
    start_node_services,
    start_runtime,
    wait_nodes_ready,
)
from provisioner.phases.member_addresses import (
    Comparison,
    compare_with_hosts,
    correct_addresses,
    require_matching_members,
)
from provisioner.phases.operator_files import keep_operator_files
from provisioner.phases.push_bundle import push_bundle, share_bundle
from provisioner.phases.require_dead import was_installed
from provisioner.phases.settings.own_ca import install_own_ca
from provisioner.phases.start_control_plane import start_control_plane
from provisioner.phases.start_etcd import start_etcd
from provisioner.phases.start_helpers import start_helpers
from provisioner.phases.start_monitoring import monitoring_differs, start_monitoring
from provisioner.phases.start_name_servers import start_name_servers
from provisioner.phases.validate_hosts import check_facts
from provisioner.phases.zone_keys import keep_zone_keys
from provisioner.plan import SERVICES, Observed, Phase, hosts_of, make_plan, needing_files, needing_release
from provisioner.preflight.checks import SPACE_CHECKS
from provisioner.preflight.model import Result
from provisioner.preflight.results import errors_of, warnings_of
from provisioner.preflight.run import preflight
from provisioner.releases import keep_release
from provisioner.run import Run
from provisioner.state import ClusterRecord

BUILD = "Build the bundle"
MEMBER_ADDRESSES = "Check etcd's addresses"
CLIENT_ADDRESSES = "Check the new addresses"
HELPERS = "Start guards and timers"

RunFactory = Callable[[DescribedCluster], Run]


async def plan_hosts(work: "Convergence") -> None:
    """Add the actions that bring the hosts to their desired state, in order. Raises ProvisionError."""
    builder, hook = work.builder, work.run.spec.hooks.get("before_provision")
    if not work.has_changes:
        work.add_hook("before_provision")
        return
    _plan_build(work)
    if work.network:  # a cloud may list new resources late, so their listing is no postcondition
        builder.add(work.action(NETWORK), run_once(work.make_network))
    if work.uninspected:
        builder.add(Action("connect", "connect to the hosts"), Step(work.inspect, work.are_inspected))
    if hook:  # it needs the machines, and may be what makes them pass the checks
        _plan_creation(work)
        builder.add(Action("lock", "lock the hosts and check their clocks"), Step(work.lock, work.are_locked))
        work.add_hook("before_provision")
        work.add(Phase.CHECK_HOSTS, run_once(partial(work.check_hosts, refresh_facts=True)))
    if work.previous:
        await _plan_settings(work)
    store = run_and_check(work.store, lambda: is_stored(work.run.home, work.record))
    builder.add(Action("record", "store the inventory and its files"), store)
    if hook:
        _plan_certificates(work)
    else:
        _plan_machines(work)
    _plan_files(work)
    _plan_services(work)


async def _plan_settings(work: "Convergence") -> None:
    """A rollout installs and checks each host with its recorded address, so it cannot precede a change of that."""
    planned = len(work.builder.steps)
    await plan_settings(work.builder, work.settings_change, work.uninspected)
    moved = [new.name for old, new in work.moves if old.addresses != new.addresses]
    if work.run.left_out and len(work.builder.steps) > planned:
        raise InventoryError(
            "settings cannot change with --without",
            why="a host that is left out would later get them without a health check",
            next_step="Bring it back, or remove it, and change the settings then. Nothing has been changed.",
        )
    if moved and len(work.builder.steps) > planned:
        raise InventoryError(
            "addresses and settings cannot change in one run",
            why=f"the inventory changes settings, and the address of {', '.join(moved)}",
            next_step=f"First change only the addresses. `{work.run.home.command('inventory')}` prints the current "
            "settings. Nothing has been changed.",
        )


def _plan_build(work: "Convergence") -> None:
    if work.bundle is UNBUILT:
        work.add(BUILD, Step(work.build, work.is_built))


def _plan_machines(work: "Convergence") -> None:
    run, earlier = work.run, work.builder.last
    _plan_creation(work)
    if any(host.name not in run.facts for host in run.present.spec.hosts):  # otherwise `execute` checks them first
        work.add(Phase.CHECK_HOSTS, run_once(work.check_hosts))
    # Certificates are dated by this machine's clock, which local machines share.
    _plan_certificates(work, after=earlier if run.spec.provider.is_local else None)


def _plan_creation(work: "Convergence") -> None:
    earlier = work.builder.last
    if work.network or work.lacks_machines():
        work.add(Phase.CREATE_MACHINES, Step(work.create_machines, work.have_machines))
    if work.run.provider.shared_releases and work.needing_release():
        step = Step(lambda: share_bundle(work.run, work.bundle), work.is_shared)
        work.builder.add(Action("share-release", "unpack the release for local machines"), step, after=earlier)


def _plan_certificates(work: "Convergence", after: Sequence[str] | None = None) -> None:
    work.add(Phase.ISSUE_CERTIFICATES, run_and_check(work.issue_certificates, work.have_certificates), after)


def _plan_files(work: "Convergence") -> None:
    work.add(Phase.PUSH_BUNDLE, Step(work.push_release, work.have_release))
    work.add(Phase.CONFIGURE_HOSTS, Step(work.install_files, work.have_files))


def _plan_services(work: "Convergence") -> None:
    def start(phase: Phase, do: Callable[[Run], Awaitable[None]], after: Sequence[str]) -> Sequence[str]:
        if not hosts_of(phase, work.run.present.spec):
            return after
        step = run_and_check(lambda: do(work.run.present), lambda: _are_started(work.run.present, phase))
        return [work.add(phase, step, after)]

    files = work.builder.last
    start(Phase.START_RUNTIME, start_runtime, files)  # it has no other dependency, and importing images is slow
    has_etcd = bool(work.run.spec.with_role(Role.ETCD))
    if has_etcd and work.previous and (work.members.mismatches or not work.members.listed):
        files = (work.add(MEMBER_ADDRESSES, run_once(lambda: correct_addresses(work.run)), files),)
    etcd = start(Phase.START_ETCD, start_etcd, files)
    api = start(Phase.START_CONTROL_PLANE, start_control_plane, etcd)
    nodes = start(Phase.JOIN_NODES, lambda run: _join_nodes(run, work.previous), api)
    addons = work.add(Phase.APPLY_ADDONS, run_and_check(work.apply_addons, work.have_addons), api)
    start(Phase.START_NAME_SERVERS, start_name_servers, [addons])
    if hosts_of(Phase.START_MONITORING, work.run.spec):  # the add-ons include Prometheus' RBAC rules
        work.add(Phase.START_MONITORING, Step(work.start_monitoring, work.is_monitored), [addons, *nodes])
    if work.action(HELPERS).effects:
        work.add(HELPERS, run_once(lambda: start_helpers(work.run.present)), [addons, *nodes])
    if has_etcd:
        compare = Action("etcd/compare", "compare etcd's members with the hosts")
        work.builder.add(compare, run_once(lambda: require_matching_members(work.run)))
    if work.previous and not (work.run.spec.provider.makes_machines or work.run.spec.federation):
        step = run_once(lambda: renumber.wait_for_clients(work.run, work.moves))
        work.builder.add(work.action(CLIENT_ADDRESSES), step, phase=CLIENT_ADDRESSES if work.moves else "")


async def apply_cluster(run: Run, record: ClusterRecord) -> None:
    """Reconcile the hosts without hooks, as part of another command. The caller holds the cluster lock."""
    async with converging(dataclasses.replace(run, spec=dataclasses.replace(run.spec, hooks={})), record) as work:
        await plan_hosts(work)
        await work.execute()
        await work.record_result()


async def install_hosts(run: Run) -> None:
    """Create the machines and install the release and the files, but start no service. The caller holds the lock."""
    record = run.home.read_record()
    assert record is not None  # noqa: S101 - the caller has stored it
    async with converging(run, record) as work:
        _plan_build(work)
        _plan_machines(work)
        _plan_files(work)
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
        if compare_files:
            observed = await with_file_changes(staged, observed)
        running = [host for host in run.spec.with_role(Role.ETCD) if run.facts_of(host).unit(ETCD_UNIT).active]
        members = await compare_with_hosts(run, running if run.spec.quorum_formed else ())
        surviving = [] if members.listed else await surviving_data.with_surviving_data(run)
        async with contextlib.AsyncExitStack() as held:
            files = staged.staged_files
            yield Convergence(run, record, new_run, observed, bundle, network, files, held, members, surviving)


@dataclasses.dataclass
class Convergence:
    """The steps of the hosts' actions, each followed by its postcondition, and the state that they share."""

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
    members: Comparison
    surviving: Sequence[HostSpec]
    """The reinstalled hosts whose members start again with their data."""

    def __post_init__(self) -> None:
        run = self.run
        self.builder = PlanBuilder(RunKind.CONVERGENCE, run.spec.name)
        running = [name for name, state in self.observed.machines.items() if state is MachineState.RUNNING]
        self.uninspected = [name for name in running if name not in run.facts and name not in run.left_out]
        """The hosts that are unreachable until the network is changed."""
        self.moves = renumber.moved_hosts(renumber.recorded_cluster(run.home), run.spec)
        unseen = {*self.uninspected, *run.left_out}
        self._changes = [
            *self._address_changes(),
            *(change for change in make_plan(run.spec, self.observed) if change.host not in unseen),
            *(Change(Phase.CHECK_HOSTS, "inspect the host and repair what differs", name) for name in self.uninspected),
            *(
                Change(HELPERS, f"start {unit}", name)
                for name, facts in self.observed.facts.items()
                for unit in facts.stopped_helpers
                if name not in unseen
            ),
        ]
        self.has_changes = bool(self._changes or self.network)
        self._changes += [*self.network, Change(BUILD, "build the installed release")]
        self.previous = self._running_cluster()
        self._locked: set[str] = set()

    def _address_changes(self) -> list[Change]:
        changes = [
            Change(CLIENT_ADDRESSES, f"replace {old.address} with {new.address} in the API", new.name)
            for old, new in self.moves
            if old.address != new.address
        ]
        urls = {
            new.name: (old.etcd_peer_url, new.etcd_peer_url)
            for old, new in self.moves
            if new.has(Role.ETCD) and old.etcd_peer_url != new.etcd_peer_url
        }
        for mismatch in self.members.mismatches:
            if mismatch.kind is MismatchKind.ADDRESS:
                urls[mismatch.name] = mismatch.listed, mismatch.wanted
            else:
                changes.append(Change(MEMBER_ADDRESSES, f"fail unless this is repaired first: {mismatch}"))
        return changes + [
            Change(MEMBER_ADDRESSES, f"change its peer URL from {old} to {new}", name)
            for name, (old, new) in urls.items()
        ]

    def action(self, phase: str) -> Action:
        effects = tuple(change for change in self._changes if change.phase == phase)
        return Action(phase, display_title(phase), effects=effects)

    def add(self, phase: str, step: Step, after: Sequence[str] | None = None) -> str:
        return self.builder.add(self.action(phase), step, phase=phase, after=after)

    def add_hook(self, hook: str) -> None:
        if action := hook_action(self.run.spec, hook):
            self.builder.add(action, run_once(lambda: run_hook(self.run, hook, self.run.present.spec.hosts)))

    async def check(self) -> None:
        """Run the checks that need only facts, on the hosts that exist. Raises ProvisionError."""
        if self.previous:
            await renumber.require_same_machines(self.run, self.moves)
            renumber.require_etcd_data(self.run, self.moves, self.surviving, has_quorum=bool(self.members.listed))
        if not self.run.spec.hooks.get("before_provision"):  # it may be what makes the hosts pass
            results = check_facts(self.run.spec, self.run.facts, self.run.skipped_checks)
            _require_passed(self.run, results, self._is_excused)
        await require_matching_clocks(self.run, self._connected())

    async def execute(self, verb: str = "converge") -> None:
        """Lock and check the hosts that exist, then run the plan."""
        name = self.run.spec.name
        if len(self.builder.plan):
            if self.has_changes and Phase.CHECK_HOSTS not in self.builder.steps:
                with self.run.progress.phase(Phase.CHECK_HOSTS):
                    await self.check_hosts()
            await self.lock()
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

    def lacks_machines(self) -> bool:
        return any(state is not MachineState.RUNNING for state in self.observed.machines.values())

    def _running_cluster(self) -> ClusterSpec | None:
        known = self.run.home.read_record()
        return describe_record(self.run.home, known) if known and known.quorum_formed else None

    def settings_change(self) -> tuple[Run, ClusterSpec]:
        return dataclasses.replace(self.run, staged_files=self.staged_files), self.previous or self.run.spec

    def _connected(self) -> list[HostSpec]:
        return [host for host in self.run.spec.hosts if host.name in self.run.transports]

    def needing_release(self) -> list[HostSpec]:
        return needing_release(self.run.present.spec, Observed(release=self.bundle.digest, facts=self.run.facts))

    @functools.cached_property
    def _needing_files(self) -> list[HostSpec]:
        """Read it only once the hosts have the release and their certificates are issued."""
        hosts = self.run.present.spec.hosts
        complete = hosts_with_files(self.run, hosts, self.bundle.digest)
        return [host for host in hosts if host.name not in complete]

    async def build(self) -> None:
        self.bundle = await in_background(partial(build_bundle, self.run))

    async def is_built(self) -> bool:
        return self.bundle is not UNBUILT

    async def make_network(self) -> None:
        await self._use_endpoints(DescribedCluster(self.run.spec, self.record))
        self.previous = self._running_cluster()

    async def _use_endpoints(self, cluster: DescribedCluster) -> None:
        assert self.new_run is not None  # noqa: S101 - required for changes of addresses
        run, (_, record) = self.run, await ensure_endpoints(self.run.home, cluster, self.run.progress)
        moved = await asyncio.to_thread(self.new_run, DescribedCluster(describe_record(run.home, record), record))
        self.run, self.record = dataclasses.replace(moved, transports=run.transports, facts=run.facts), record
        machines = await asyncio.to_thread(moved.provider.observe, moved.spec.hosts)
        self.observed = dataclasses.replace(self.observed, machines=machines)

    async def inspect(self) -> None:
        hosts = [host for host in self.run.spec.hosts if host.name in self.uninspected]
        await connect_hosts(self.run, hosts, booting=True)
        await gather_facts(self.run, hosts)
        await self.lock()

    async def are_inspected(self) -> bool:
        return self._locked.issuperset(self.uninspected)

    async def create_machines(self) -> None:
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

    async def have_machines(self) -> bool:
        return not self.lacks_machines() or len(self._connected()) == len(self.run.spec.hosts)

    async def is_shared(self) -> bool:
        directory = self.run.provider.shared_releases
        return directory is None or (directory / self.bundle.digest).exists()

    async def lock(self) -> None:
        """Lock the connected hosts for the rest of the phases, which also checks their owner and their clocks."""
        if hosts := [host for host in self._connected() if host.name not in self._locked]:
            await self.held.enter_async_context(locked_hosts(self.run, hosts))
            self._locked |= {host.name for host in hosts}

    async def are_locked(self) -> bool:
        return all(host.name in self._locked for host in self._connected())

    async def check_hosts(self, *, refresh_facts: bool = False) -> None:
        run, hosts = self.run, self.run.present.spec.hosts
        await self.lock()
        await gather_facts(run, [host for host in hosts if refresh_facts or host.name not in run.facts])
        await check_hosts(run, have_moved=bool(self.moves), is_excused=self._is_excused)

    def _is_excused(self, result: Result) -> bool:
        if result.check in surviving_data.CHECKS:
            return any(host.name == result.host for host in self.surviving)
        facts = self.run.facts.get(result.host, FRESH)
        return result.check in SPACE_CHECKS and bool(facts.files_hash) and self.bundle.digest in facts.releases

    async def store(self) -> None:
        self.run.home.write_record(self.record)
        if self.moves:  # a resumed run no longer knows the old addresses
            settle_pins(self.run.home, self.run.spec.hosts, [old for old, _ in self.moves])
        left_out = [host for host in self.run.spec.hosts if host.name in self.run.left_out]
        record_missed_change(self.run.home, [host for host in left_out if was_installed(self.run, host)])
        mark_untested(self.run)
        keep_operator_files(self.run.operator_files, self.run.home.files)
        if needing_files(self.run.spec, dataclasses.replace(self.observed, recorded=read_recorded(self.run.home))):
            await self.held.enter_async_context(expecting_files(self.run))

    async def issue_certificates(self) -> None:
        run = self.run
        install_own_ca(run)
        await asyncio.to_thread(issue_certificates, run.spec, run.home.pki, utc_now())
        keep_zone_keys(run.zone_keys, run.home.pki)
        write_for(run, run.spec.api_endpoint)

    async def have_certificates(self) -> bool:
        """A certificate that an installed host has renewed itself stays due until the host gets its files."""
        run = self.run
        complete = await asyncio.to_thread(hosts_with_certificates, run.spec, run.home.pki, utc_now())
        return all(host.name in complete or run.facts_of(host).files_hash for host in run.spec.hosts)

    async def push_release(self) -> None:
        await push_bundle(self.run, self.bundle, self.needing_release())

    async def have_release(self) -> bool:
        return not self.needing_release()

    async def install_files(self) -> None:
        await surviving_data.mount_surviving_data(self.run, self.surviving)
        await configure_hosts(self.run, self.bundle.digest, self._needing_files)

    async def have_files(self) -> bool:
        return len(hosts_with_files(self.run, self._needing_files, self.bundle.digest)) == len(self._needing_files)

    async def apply_addons(self) -> None:
        async with admin_client(self.run) as client:
            await apply_objects(self.run, client, self.run.spec)

    async def have_addons(self) -> bool:
        async with admin_client(self.run) as client:
            return not await pending_objects(self.run, client)

    async def start_monitoring(self) -> None:
        run = self.run.present
        await start_monitoring(run)
        await gather_facts(run, [host for host in run.spec.hosts if monitoring_differs(run.narrowed([host]))])

    async def is_monitored(self) -> bool:
        return not monitoring_differs(self.run.present)


async def check_hosts(
    run: Run, *, have_moved: bool = False, is_excused: Callable[[Result], bool] = lambda _: False
) -> None:
    """Run the full preflight on new or renumbered static hosts. Machines that Hanse created need only a basic one."""
    new = have_moved or any(not run.facts_of(host).files_hash for host in run.present.spec.hosts)
    if run.spec.provider.makes_machines or not new:
        results = check_facts(run.spec, run.facts, run.skipped_checks)
    else:
        results = await preflight(run)
        for warning in warnings_of(results):
            run.progress.line(f"warning: {warning.why}. {warning.fix}", warning.host)
    _require_passed(run, results, is_excused)


def _require_passed(run: Run, results: Sequence[Result], is_excused: Callable[[Result], bool]) -> None:
    if failures := errors_of(result for result in results if not is_excused(result)):
        raise_together(failures, len(run.spec.hosts))


async def _are_started(run: Run, phase: Phase) -> bool:
    """Raise ProvisionError instead of returning False, to name the services."""
    # The runtime may still be starting when the nodes have joined.
    units = (
        RUNTIME_UNITS if phase is Phase.START_RUNTIME else {*SERVICES[phase].units} - {*RUNTIME_UNITS, LOG_SHIPPER_UNIT}
    )

    async def require_started(host: HostSpec) -> None:
        if stopped := await stopped_units(run.transport(host), [unit for unit in units_of(host) if unit in units]):
            raise ProvisionError(
                "services stopped after their start",
                why=", ".join(stopped),
                next_step=f"Read `journalctl -u {stopped[0]}` on the host, correct the cause, then run again.",
                host=host.name,
            )

    await for_each(hosts_of(phase, run.spec), require_started)
    return True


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
