"""
`provision certs status` and `certs rotate --due`: read the hosts' certificates and renew those that are due.

Designed for a timer: an unreachable host does not block the others, no service restarts, and nothing is written unless
a certificate is due, even if the hosts have drifted in other ways.
"""

import asyncio
from collections.abc import Sequence

from cluster.clock import utc_now
from inventory.model import HostSpec
from provisioner.actions.kubeconfig_files import refresh_kubeconfig
from provisioner.actions.write_files import write_files
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import failures_in, raise_together
from provisioner.facts.ownership import raise_if_foreign
from provisioner.phase_titles import INSTALL_FILES
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.issue_certificates import hosts_with_certificates, issue_certificates, pending_certificates
from provisioner.run import Run

CONNECT_TIMEOUT = 30.0
"""Seconds until a host counts as unreachable."""


async def read_host_certificates(run: Run) -> list[ProvisionError]:
    """Read the certificates in use on each host, and return the errors of unreachable hosts. Read-only."""
    failures: list[ProvisionError] = []
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            await connect_hosts(run, run.spec.hosts, booting=False)
    except ProvisionError as error:
        failures = failures_in(error)
    except TimeoutError:
        unresponsive = [host for host in run.spec.hosts if host.name not in run.transports]
        failures = [_unreachable_error(host) for host in unresponsive]
    await gather_facts(run, _reachable_hosts(run))
    return failures


async def renew_due(run: Run) -> int:
    """
    Renew the certificates that are due, install them, and return their number.

    The caller holds the cluster lock. If a certificate is due on an unreachable host, raises ProvisionError after
    updating all other hosts.
    """
    failures = await read_host_certificates(run)
    raise_if_foreign(failures)
    now = utc_now()
    if not pending_certificates(run.spec, run.home.pki, now):
        return 0
    reachable = _reachable_hosts(run)
    if not reachable:
        raise_together(failures, len(run.spec.hosts))
    served = run.narrowed(reachable)
    fresh = hosts_with_certificates(served.spec, run.home.pki, now)
    incomplete = [host for host in served.spec.hosts if host.name not in fresh]
    async with locked_hosts(run, reachable):
        with run.progress.phase("Issue certificates"):
            issued = await asyncio.to_thread(issue_certificates, served.spec, run.home.pki, now)
        if incomplete:
            with run.progress.phase(INSTALL_FILES):
                await write_files(run, incomplete)
    refresh_kubeconfig(run)
    if failures and pending_certificates(run.spec, run.home.pki, now):
        raise_together(failures, len(run.spec.hosts))
    return issued


def _reachable_hosts(run: Run) -> Sequence[HostSpec]:
    return [host for host in run.spec.hosts if host.name in run.transports]


def _unreachable_error(host: HostSpec) -> ProvisionError:
    return HostUnreachableError(
        "the host is unreachable",
        why=f"SSH login at {host.address} timed out after {CONNECT_TIMEOUT:g} s",
        next_step="Restore the host, or remove it with `provision nodes remove`.",
        host=host.name,
    )
