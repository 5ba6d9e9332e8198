"""
`provision certs status` and `certs rotate`: read the hosts' certificates and renew them. No service restarts.

`--due` is designed for a timer: an unreachable host does not block the others, and nothing is written unless a
certificate is due, even if the hosts have drifted in other ways.
"""

import asyncio
import hashlib
from collections.abc import Sequence
from pathlib import Path

from cluster.clock import utc_now
from cluster.pki.catalogue import CertificateEntry
from inventory.model import HostSpec
from provisioner.actions.certs.status import require_valid_authorities
from provisioner.actions.execute import execute
from provisioner.actions.kubeconfig_files import refresh_kubeconfig
from provisioner.actions.open_runs import open_runs
from provisioner.actions.write_files import files_step
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.execution.actions import Action, ActionPlan, Approval, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_and_check
from provisioner.execution.fan_out import raise_together
from provisioner.facts.ownership import raise_if_foreign
from provisioner.operation_record import RunKind
from provisioner.phases.connect import locked_hosts, skewed_hosts, try_connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.issue_certificates import (
    due_leaves,
    hosts_with_certificates,
    issue_certificates,
    leaf_files,
    pending_certificates,
)
from provisioner.run import Run

CONNECT_TIMEOUT = 30.0
"""Seconds until a host counts as unreachable."""


async def read_host_certificates(run: Run) -> list[ProvisionError]:
    """Read the certificates in use on each host, and return the errors of unreachable hosts. Read-only."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            failures = await try_connect_hosts(run, run.spec.hosts)
    except TimeoutError:
        unresponsive = [host for host in run.spec.hosts if host.name not in run.transports]
        failures = [_unreachable_error(host) for host in unresponsive]
    await gather_facts(run, _reachable_hosts(run))
    return failures


async def renew_certificates(run: Run, *, only_due: bool, should_execute: Approval = lambda plan: True) -> int:
    """
    Renew certificates, install them, and return their number. The caller holds the cluster lock.

    `should_execute` receives the plan before any change, even if the plan is empty.

    Raises ProvisionError before any change if a check fails. With `only_due`, hosts that are unreachable or have a
    wrong clock are left out, and their errors are raised at the end if a certificate is due on them.
    """
    pki, failures = run.home.pki, await read_host_certificates(run)
    raise_if_foreign(failures)
    reachable = _reachable_hosts(run)
    skewed = await skewed_hosts(run, reachable)
    failures += skewed
    # Unless most hosts agree with it, the wrong clock may be this machine's.
    if (failures and not only_due) or (skewed and 2 * len(skewed) >= len(reachable)):
        raise_together(failures, len(run.spec.hosts))
    now = utc_now()
    resumes = RunKind.RENEWAL in open_runs(run.home)
    if only_due and not resumes and not pending_certificates(run.spec, pki, now):
        should_execute(ActionPlan(RunKind.RENEWAL, run.spec.name))
        return 0
    require_valid_authorities(run.home, now)
    served = run.narrowed(host for host in reachable if all(host.name != error.host for error in skewed))
    if not served.spec.hosts:
        raise_together(failures, len(run.spec.hosts))
    fresh = hosts_with_certificates(served.spec, pki, now) if only_due and not resumes else set()
    outdated = [host for host in served.spec.hosts if host.name not in fresh and run.facts_of(host).release]
    leaves = due_leaves(served.spec, pki, now) if only_due else leaf_files(served.spec, pki)
    issued = 0

    async def issue() -> None:
        nonlocal issued
        issued = await asyncio.to_thread(issue_certificates, served.spec, pki, now, renew_all=not only_due)
        refresh_kubeconfig(run)

    async def is_issued() -> bool:
        return not due_leaves(served.spec, pki, now)

    builder = _plan(run, leaves, run_and_check(issue, is_issued), outdated)
    if not should_execute(builder.plan):
        return 0
    async with locked_hosts(served, any_clock=True):  # their clocks were read above
        await execute(run, builder, "renew certificates", phase="Renew certificates")
    if failures and pending_certificates(run.spec, pki, now):
        raise_together(failures, len(run.spec.hosts))
    return issued


def _plan(
    run: Run, leaves: Sequence[tuple[CertificateEntry, str, Path]], issue: Step, hosts: Sequence[HostSpec]
) -> PlanBuilder:
    """The digest does not depend on the time, but changes when one of the certificates is issued again."""
    names: dict[str, list[str]] = {}
    for entry, host, _ in leaves:
        names.setdefault(host or "the operator", []).append(entry.name)
    issued = tuple(Difference(f"new for {holder}", "", ", ".join(own)) for holder, own in names.items())
    installed = (Difference("hosts", "", ", ".join(host.name for host in hosts)),) if hosts else ()
    stored = hashlib.sha256(b"".join(path.read_bytes() for _, _, path in leaves if path.exists()))
    builder = PlanBuilder(RunKind.RENEWAL, run.spec.name, stored.hexdigest())
    builder.add(Action("issue", "issue certificates", changes=issued), issue)
    builder.add(Action("files", "install the certificates", changes=installed), files_step(run, hosts))
    return builder


def _reachable_hosts(run: Run) -> Sequence[HostSpec]:
    return [host for host in run.spec.hosts if host.name in run.transports]


def _unreachable_error(host: HostSpec) -> ProvisionError:
    return HostUnreachableError(
        "the host is unreachable",
        why=f"SSH login at {host.address} timed out after {CONNECT_TIMEOUT:g} s",
        next_step="Restore the host, or remove it with `provision nodes remove`.",
        host=host.name,
    )
