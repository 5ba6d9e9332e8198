"""Observe the state that `provision cluster` plans from and checks afterwards. Changes nothing and builds nothing."""

import asyncio
import dataclasses
from collections.abc import Sequence

from cluster.api import resources
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec, Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.api_objects import pending_objects
from provisioner.actions.describe import describe_record
from provisioner.actions.renumber import old_addresses_in_api
from provisioner.bundle.build import ensure_bundle
from provisioner.bundle.model import UNBUILT, Bundle
from provisioner.errors import ProvisionError
from provisioner.execution.actions import hash_inputs
from provisioner.execution.fan_out import failures_in, raise_together
from provisioner.machines.base import MachineState
from provisioner.phases.addon_files import pending_prunes
from provisioner.phases.configure_hosts import expect_file_changes, read_recorded, wanted_inputs
from provisioner.phases.connect import connect_hosts, connect_reachable_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.issue_certificates import hosts_with_certificates, pending_certificates
from provisioner.phases.join_nodes import missing_labels, not_ready
from provisioner.phases.maintenance_window import require_graceful_reboots
from provisioner.phases.operator_files import pending_operator_files, skipped_addons
from provisioner.phases.push_bundle import architectures_of
from provisioner.phases.served_certificates import record_served_certificates
from provisioner.phases.settings.images import pending_images
from provisioner.phases.settings.own_ca import check_own_ca
from provisioner.phases.validate_hosts import unfit_hosts
from provisioner.phases.zone_keys import pending_zone_keys
from provisioner.plan import Observed, needing_files
from provisioner.releases import known_bundle, read_release_state
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord


async def observe(run: Run, *, dry: bool = False, may_be_cut_off: bool = False) -> tuple[Observed, Bundle]:
    """
    Observe the operator's machine, the reachable hosts and the API, and determine the release to run.

    Args:
        dry: Whether to first print which hosts are contacted.
        may_be_cut_off: Whether the cloud network needs changes, so that an unreachable host is no error.
    """
    check_own_ca(run)
    machines = await asyncio.to_thread(run.provider.observe, run.spec.hosts)
    running = [host for host in run.present.spec.hosts if machines[host.name] is MachineState.RUNNING]
    if dry:
        run.progress.line(_dry_run_notice(run, running))
    for warning in skipped_addons(run.spec) if run.operator_files is not None else ():
        run.progress.line(warning)
    with run.progress.phase("Inspect the current state"):
        async with asyncio.TaskGroup() as tasks:
            finding = tasks.create_task(asyncio.to_thread(_find_bundle, run))
            tasks.create_task(_observe_hosts(run, running, may_be_cut_off=may_be_cut_off))
        bundle = finding.result() or UNBUILT
        require_graceful_reboots(run.spec)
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
    return known_bundle(run.home, run.progress.line, run.builds, run.initial_release)


def build_bundle(run: Run) -> Bundle:
    return ensure_bundle(run.home.cache, run.progress.line, architectures_of(run, run.spec.hosts), run.builds)


async def _observe_hosts(run: Run, hosts: Sequence[HostSpec], *, may_be_cut_off: bool) -> None:
    """Gather facts. If a host is unreachable, the error also lists the problems of the other hosts."""
    failures: list[ProvisionError] = []
    try:
        if may_be_cut_off:
            await connect_reachable_hosts(run, hosts)
        else:
            await connect_hosts(run, hosts, booting=not run.facts and run.spec.provider.makes_machines)
    except ProvisionError as error:
        failures = failures_in(error)
    await gather_facts(run, [host for host in hosts if host.name in run.transports])
    for host in run.present.spec.hosts:
        if host.name not in run.facts and not (may_be_cut_off and host in hosts):
            record_served_certificates(run.home.pki, host.name, {})  # a new machine uses the certificates it is sent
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
            pending = await pending_objects(run, client)
            if run.spec.federation:
                return pending
            pending += await missing_labels(client, run.present.spec)
            nodes = await client.list(resources.NODES)
            pending += [f"wait until Node {name} is Ready" for name in not_ready(run.present.spec, nodes["items"])]
            return pending + [f"wait while {found}" for found in await old_addresses_in_api(run, client)]
    except (ApiError, TimeoutError, OSError):
        return nothing_yet


async def is_stored(home: ClusterHome, record: ClusterRecord) -> bool:
    stored = home.read_record()  # compared as JSON, which turns tuples into lists
    return stored is not None and hash_inputs(dataclasses.asdict(stored)) == hash_inputs(dataclasses.asdict(record))


async def has_result(home: ClusterHome, release: str) -> bool:
    """Return whether this machine has a kubeconfig, and has stored that the cluster runs the release."""
    kept = read_release_state(home)
    return kept is not None and kept.current.digest == release and home.kubeconfig.exists()


async def with_file_changes(run: Run, observed: Observed) -> Observed:
    """Add the differences in the files of installed hosts, if all their inputs are known. This runs Ansible."""
    complete = hosts_with_certificates(run.spec, run.home.pki, utc_now())
    differing = needing_files(run.spec, observed)
    if not (hosts := [host for host in differing if observed.of(host).files_hash and host.name in complete]):
        return observed
    with run.progress.phase("Compare files"):
        return dataclasses.replace(observed, file_changes=await expect_file_changes(run, observed.release, hosts))
