"""
`provision cluster`: create a cluster or reconcile it with its desired state. Start reading here.

`provision federation init` uses the same code, but starts name servers instead of joining nodes.

`observe` reads the current state, `plan.make_plan` computes the changes, and `apply_cluster` applies them in the order
of `plan.PHASES`. Each phase checks the actual state, so the next run completes a run that was killed at any point.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions.action_log import admin_client
from provisioner.actions.describe import describe_record, with_applied_settings
from provisioner.actions.kubeconfig_files import write_for, write_kubeconfig
from provisioner.actions.settings.roll_out import roll_out_settings, with_staged_files
from provisioner.background import in_background
from provisioner.bundle.model import UNBUILT, Bundle
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import failures_in, raise_together
from provisioner.execution.in_order import in_order
from provisioner.execution.ledger import Ledger, read_entries
from provisioner.execution.logged_phases import LoggedPhases
from provisioner.facts.host_facts import units_of
from provisioner.machines.base import MachineState
from provisioner.phases.addon_files import pending_prunes
from provisioner.phases.apply_addons import apply_addons, pending_addons
from provisioner.phases.configure_hosts import (
    configure_hosts,
    expect_file_changes,
    expecting_files,
    read_recorded,
    wanted_inputs,
)
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.issue_certificates import hosts_with_certificates, issue_certificates, pending_certificates
from provisioner.phases.join_nodes import (
    delete_replaced_nodes,
    label_nodes,
    missing_labels,
    not_ready,
    require_bird,
    start_node_services,
    start_runtime,
    wait_nodes_ready,
)
from provisioner.phases.operator_files import keep_operator_files, pending_operator_files, skipped_addons
from provisioner.phases.push_bundle import architectures_of, push_bundle, share_bundle
from provisioner.phases.served_certificates import record_served_certificates
from provisioner.phases.settings.images import pending_images
from provisioner.phases.settings.own_ca import check_own_ca, install_own_ca
from provisioner.phases.settings.variables import report_missing_hardening
from provisioner.phases.ship_logs import require_log_shipper
from provisioner.phases.start_control_plane import start_control_plane
from provisioner.phases.start_etcd import start_etcd
from provisioner.phases.start_monitoring import monitoring_differs, require_prometheus, start_monitoring
from provisioner.phases.start_name_servers import start_name_servers
from provisioner.phases.validate_hosts import unfit_hosts, validate_hosts
from provisioner.phases.zone_keys import keep_zone_keys, pending_zone_keys
from provisioner.plan import PHASES, Change, Observed, Phase, hosts_of, make_plan, needing_files, needing_release
from provisioner.preflight.results import errors_of, warnings_of
from provisioner.preflight.run import preflight
from provisioner.releases import bundle_of, keep_release
from provisioner.report.runs import open_runs, runs_in
from provisioner.run import Run
from provisioner.state import ClusterRecord


async def plan_cluster(run: Run) -> tuple[Change, ...]:
    """Return the changes that `apply_cluster` would make. Changes nothing and builds nothing."""
    with with_staged_files(run) as staged:
        return await _plan(staged)


async def _plan(run: Run) -> tuple[Change, ...]:
    observed, bundle = await observe(run, dry=True)
    validate_hosts(run.spec, run.facts, run.skipped_checks)
    await require_log_shipper(run, observed.release)
    # Hosts that already have files can be diffed, if all inputs of the files are known.
    complete = hosts_with_certificates(run.spec, run.home.pki, utc_now())
    unready = needing_files(run.spec, observed)
    if requested := [host for host in unready if observed.of(host).files_hash and host.name in complete]:
        with run.progress.phase("Compare files"):
            observed = dataclasses.replace(
                observed, file_changes=await expect_file_changes(run, bundle.digest, requested)
            )
    plan = make_plan(run.spec, observed)
    return (Change("Build the bundle", "build the installed release"), *plan) if bundle is UNBUILT else plan


async def apply_cluster(run: Run, record: ClusterRecord) -> tuple[Change, ...]:
    """Apply the pending changes and return them. The caller holds the cluster lock."""
    observed, bundle = await observe(run)
    changes = make_plan(run.spec, observed)
    ledger = Ledger(run.home.ledger, "converge")
    if changes:
        # Check existing hosts before writing anything. New machines are checked once they are reachable.
        validate_hosts(run.spec, run.facts, run.skipped_checks)
        await require_log_shipper(run, observed.release)
        known = run.home.read_record()
        previous = describe_record(run.home, known) if known and known.quorum_formed else None
        if previous is None:
            run.home.write_record(record)
        with ledger.running(f"converge {run.spec.name}"):
            logged = dataclasses.replace(run, progress=LoggedPhases(run.progress, ledger))
            if previous is not None:
                await roll_out_settings(logged, previous)
                keep_operator_files(run.operator_files, run.home.files)
                run.home.write_record(record)
                observed = dataclasses.replace(observed, recorded=read_recorded(run.home))
            await _apply(logged, observed, bundle, previous)
    elif ledger.verb in open_runs(runs_in(read_entries(ledger.path))):
        with ledger.running(f"confirm that {run.spec.name} is up to date"):
            pass  # the interrupted run's work has since completed on its own
    if not changes and record != run.home.read_record():
        run.home.write_record(record)  # some fields, such as `components`, take effect only in a later command
    await asyncio.to_thread(keep_release, run.home, bundle)
    await write_kubeconfig(run)
    return changes


async def install_hosts(run: Run) -> None:
    """Create the machines and install the release and the files, but start no service. The caller holds the lock."""
    observed, bundle = await observe(run)
    ledger = Ledger(run.home.ledger, "converge")
    with ledger.running(f"install {run.spec.name}"):
        logged = dataclasses.replace(run, progress=LoggedPhases(run.progress, ledger))
        await _apply(logged, observed, bundle, None, last=Phase.CONFIGURE_HOSTS)


async def ensure_machines(run: Run, record: ClusterRecord) -> None:
    """Create or start the machines ahead of `apply_cluster`, for a hook that prepares them."""
    machines = await asyncio.to_thread(run.provider.observe, run.spec.hosts)
    if any(state is not MachineState.RUNNING for state in machines.values()):
        check_own_ca(run)
        run.home.write_record(with_applied_settings(run.home, record))
        with run.progress.phase(Phase.CREATE_MACHINES):
            await _create_machines(run)


async def observe(run: Run, *, dry: bool = False) -> tuple[Observed, Bundle]:
    """
    Observe the operator's machine, the reachable hosts and the API, and determine the release to run.

    A `dry` run first prints which hosts it contacts, and builds nothing.
    """
    check_own_ca(run)
    machines = await asyncio.to_thread(run.provider.observe, run.spec.hosts)
    running = [host for host in run.spec.hosts if machines[host.name] is MachineState.RUNNING]
    if dry:
        run.progress.line(_dry_run_notice(run, running))
    for warning in skipped_addons(run.spec) if run.operator_files is not None else ():
        run.progress.line(warning)
    with run.progress.phase("Inspect the current state"):
        async with asyncio.TaskGroup() as tasks:
            finding = tasks.create_task(asyncio.to_thread(_find_bundle, run))
            tasks.create_task(_observe_hosts(run, running))
        bundle = finding.result()
        if bundle is None:  # build only now, so that host errors are reported before a build that takes minutes
            bundle = UNBUILT if dry else await in_background(partial(_build_bundle, run))
        require_prometheus(run, bundle.digest)
        require_bird(run, bundle.digest)
        report_missing_hardening(run, bundle.digest)
        now = utc_now()
        observed = Observed(
            release=bundle.digest,
            machines=machines,
            facts=dict(run.facts),
            certificates=[
                *pending_certificates(run.spec, run.home.pki, now),
                *pending_zone_keys(run.zone_keys, run.home.pki),
                *pending_operator_files(run.operator_files, run.home.files),
            ],
            wanted_inputs=wanted_inputs(run, bundle.digest),
            recorded=read_recorded(run.home),
            api=[*await _observe_api(run), *_pending_prunes(run)],
            images=await pending_images(run),
        )
    return observed, bundle


def _pending_prunes(run: Run) -> list[str]:
    known = run.home.read_record()
    if known is None or not known.quorum_formed:
        return []
    return pending_prunes(describe_record(run.home, known), run.spec, run.home.files, run.operator_files)


def _dry_run_notice(run: Run, running: Sequence[HostSpec]) -> str:
    if not running:
        return "dry run: no host exists yet, so none is contacted and nothing is changed"
    listed = ", ".join(f"{host.name} ({host.ssh.user}@{host.reached_at})" for host in running)
    return f"dry run: inspecting these hosts over SSH without changing them: {listed}"


def _find_bundle(run: Run) -> Bundle | None:
    """Return the cluster's release. For a new cluster, return the requested release, or else the installed one."""
    return bundle_of(run.home, run.progress.line, run.spec.components, initial_release=run.initial_release, build=False)


def _build_bundle(run: Run) -> Bundle:
    architectures = architectures_of(run, run.spec.hosts)
    return bundle_of(
        run.home,
        run.progress.line,
        run.spec.components,
        initial_release=run.initial_release,
        architectures=architectures,
    )


async def _observe_hosts(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Gather facts. If a host is unreachable, the error also lists the problems of the other hosts."""
    failures: list[ProvisionError] = []
    try:
        await connect_hosts(run, hosts, booting=not run.facts and run.spec.provider.makes_machines)
    except ProvisionError as error:
        failures = failures_in(error)
    await gather_facts(run, [host for host in hosts if host.name in run.transports])
    for host in run.spec.hosts:
        if host.name not in run.facts:
            record_served_certificates(
                run.home.pki, host.name, {}
            )  # a re-created machine uses the certificates it is sent
    if failures:
        raise_together([*failures, *unfit_hosts(run.spec, run.facts, run.skipped_checks)], len(hosts))


async def _observe_api(run: Run) -> list[str]:
    """Return the changes pending in the API. If the API is not up yet, all of them are pending."""
    nothing_yet = [f"create the {run.spec.kind}'s built-in objects"]
    if run.spec.with_role(Role.NODE):
        nothing_yet.append("wait until every Node is Ready")
    if not run.home.kubeconfig.exists():
        return nothing_yet
    try:
        async with asyncio.timeout(5), admin_client(run) as client:
            pending = await pending_addons(client, run.spec)
            if run.spec.federation:
                return pending
            pending += await missing_labels(client, run.spec)
            nodes = await client.list(resources.NODES)
            pending += [f"wait until Node {name} is Ready" for name in not_ready(run.spec, nodes["items"])]
            return pending
    except (ApiError, TimeoutError, OSError):
        return nothing_yet


async def _apply(
    run: Run, observed: Observed, bundle: Bundle, previous: ClusterSpec | None, last: Phase | None = None
) -> None:
    phases = list(PHASES)[: list(PHASES).index(last) + 1] if last else list(PHASES)
    async with (
        expecting_files(run) if needing_files(run.spec, observed) else contextlib.nullcontext(),
        contextlib.AsyncExitStack() as locks,
    ):
        work = _Applying(run, observed, bundle, locks).phases(previous)

        async def do(phase: Phase) -> None:
            if not PHASES[phase].roles or hosts_of(phase, run.spec):
                await work[phase]()

        await in_order({phase: PHASES[phase].after for phase in phases}, do)


class _Applying:
    """Implements each phase. Phases with nothing to do are not shown."""

    def __init__(self, run: Run, observed: Observed, bundle: Bundle, locks: contextlib.AsyncExitStack) -> None:
        self._run = run
        self._observed = observed
        self._bundle = bundle
        self._locks = locks

    def phases(self, previous: ClusterSpec | None = None) -> Mapping[Phase, Callable[[], Awaitable[None]]]:
        return {
            Phase.CREATE_MACHINES: self._create_machines,
            Phase.ISSUE_CERTIFICATES: self._issue_certificates,
            Phase.CHECK_HOSTS: self._check_hosts,
            Phase.PUSH_BUNDLE: self._push_bundle,
            Phase.CONFIGURE_HOSTS: self._configure_hosts,
            Phase.START_RUNTIME: partial(self._run_phase, Phase.START_RUNTIME, start_runtime),
            Phase.START_ETCD: partial(self._run_phase, Phase.START_ETCD, start_etcd),
            Phase.START_CONTROL_PLANE: partial(self._run_phase, Phase.START_CONTROL_PLANE, start_control_plane),
            Phase.JOIN_NODES: partial(self._run_phase, Phase.JOIN_NODES, partial(_join_nodes, previous=previous)),
            Phase.START_NAME_SERVERS: partial(self._run_phase, Phase.START_NAME_SERVERS, start_name_servers),
            Phase.APPLY_ADDONS: partial(self._run_phase, Phase.APPLY_ADDONS, _apply_addons),
            Phase.START_MONITORING: self._start_monitoring,
        }

    async def _run_phase(self, phase: Phase, action: Callable[[Run], Awaitable[None]]) -> None:
        with self._run.progress.phase(phase):
            await action(self._run)

    async def _create_machines(self) -> None:
        run, machines = self._run, self._observed.machines
        async with asyncio.TaskGroup() as tasks:
            if needing_release(run.spec, self._observed):
                tasks.create_task(share_bundle(run, self._bundle))
            if any(machines[host.name] is not MachineState.RUNNING for host in run.spec.hosts):
                tasks.create_task(self._run_phase(Phase.CREATE_MACHINES, _create_machines))

    async def _issue_certificates(self) -> None:
        run = self._run
        with run.progress.phase(Phase.ISSUE_CERTIFICATES):
            install_own_ca(run)
            await asyncio.to_thread(issue_certificates, run.spec, run.home.pki, utc_now())
            keep_zone_keys(run.zone_keys, run.home.pki)
            keep_operator_files(run.operator_files, run.home.files)
            write_for(run, run.spec.api_endpoint)

    async def _check_hosts(self) -> None:
        """Lock the hosts for the rest of the run, then check them."""
        await self._locks.enter_async_context(locked_hosts(self._run))
        with self._run.progress.phase(Phase.CHECK_HOSTS):
            await gather_facts(self._run, [h for h in self._run.spec.hosts if h.name not in self._run.facts])
            await check_hosts(self._run)

    def _refreshed_state(self) -> Observed:
        """Return the observed state, updated with the facts of new hosts and the newly issued certificates."""
        run, release = self._run, self._observed.release
        return dataclasses.replace(
            self._observed, facts=dict(run.facts), wanted_inputs=wanted_inputs(run, release), file_changes={}
        )

    async def _push_bundle(self) -> None:
        if incomplete := needing_release(self._run.spec, self._refreshed_state()):
            with self._run.progress.phase(Phase.PUSH_BUNDLE):
                await push_bundle(self._run, self._bundle, incomplete)

    async def _configure_hosts(self) -> None:
        if unready := needing_files(self._run.spec, self._refreshed_state()):
            with self._run.progress.phase(Phase.CONFIGURE_HOSTS):
                await configure_hosts(self._run, self._bundle.digest, unready)

    async def _start_monitoring(self) -> None:
        if monitoring_differs(self._run):
            await self._run_phase(Phase.START_MONITORING, start_monitoring)


async def _create_machines(run: Run) -> None:
    await run.provider.create(run.spec.hosts, run.progress.line)
    await connect_hosts(run, run.spec.hosts, booting=True)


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
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(start_node_services(run))
            tasks.create_task(_wait_nodes(run, client))
        await label_nodes(client, run.spec, previous)


async def _wait_nodes(run: Run, client: ApiClient) -> None:
    try:
        await wait_nodes_ready(client, run.spec)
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
