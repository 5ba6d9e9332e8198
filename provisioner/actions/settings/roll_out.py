"""
Apply changed settings to a running cluster one host at a time, and undo them if a host fails its health check.

The cluster's record and stored files keep the previous settings until every host has passed. After an interruption,
the same command therefore continues the change, and a run without the new inventory undoes it.
"""

import contextlib
import dataclasses
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster.client.rest import ApiClient
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.topology import CONTROL_PLANE_TAINT
from provisioner.actions.action_log import admin_client
from provisioner.actions.write_files import group_by_release, write_files
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import ETCD_UNIT, units_of
from provisioner.operations import etcd
from provisioner.operations.api_probe import operator_tls, readiness
from provisioner.operations.units import restart_units, start_units
from provisioner.phases.connect import locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.health_gate import wait_api, wait_serving
from provisioner.phases.operator_files import keep_operator_files
from provisioner.phases.settings.variables import settings_digests
from provisioner.phases.start_etcd import restart_member
from provisioner.run import Run

PHASE = "Change settings"


@contextlib.contextmanager
def with_staged_files(run: Run) -> Iterator[Run]:
    """Yield a run that uses the operator's files as just read, without replacing the stored ones."""
    if run.operator_files is None:
        yield run
        return
    with tempfile.TemporaryDirectory(prefix="hanse-files-") as folder:
        keep_operator_files(run.operator_files, Path(folder))
        yield dataclasses.replace(run, staged_files=Path(folder))


async def roll_out_settings(run: Run, previous: ClusterSpec) -> None:
    """
    Apply the settings of `run.spec` to the installed hosts whose settings differ from `previous`.

    Nothing is applied while no apiserver is ready: there is no service to protect, and the change may be the repair.

    Raises:
        ProvisionError: A host failed with the new settings. The message says whether they were undone.
    """
    logins = {host.name: host.ssh for host in run.spec.hosts}  # the previous ones may no longer work
    reachable = tuple(dataclasses.replace(host, ssh=logins.get(host.name, host.ssh)) for host in previous.hosts)
    previous = dataclasses.replace(previous, hosts=reachable)
    before = dataclasses.replace(run, spec=previous)
    with with_staged_files(dataclasses.replace(run, spec=with_settings_of(run.spec, previous))) as after:
        current, wanted = _settings(before), _settings(after)
        hosts = [
            (old, new)
            for old, new in zip(before.spec.hosts, after.spec.hosts, strict=True)
            if current.get(old.name) != wanted.get(new.name)
        ]
        if not hosts or not await api_is_ready(before):
            return
        async with locked_hosts(run, [old for old, _ in hosts]), admin_client(run) as client:
            with run.progress.phase(PHASE):
                await _RollOut(before, after, client).apply(hosts)


def with_settings_of(wanted: ClusterSpec, previous: ClusterSpec) -> ClusterSpec:
    """Return the previous cluster with the wanted settings. Its hosts, roles and addresses stay as they are."""
    new = {host.name: host for host in wanted.hosts}
    hosts = tuple(
        dataclasses.replace(host, settings=other.settings, labels=other.labels, taints=other.taints)
        for host in previous.hosts
        for other in [new.get(host.name, host)]
    )
    return dataclasses.replace(
        previous, hosts=hosts, settings=wanted.settings, hardening=wanted.hardening, etcd=wanted.etcd
    )


def _settings(run: Run) -> dict[str, tuple[object, ...]]:
    """Return, for each installed host, the values whose change is rolled out."""
    installed = [host for host in run.spec.hosts if run.facts_of(host).files_hash]
    digests: dict[str, str] = {}
    for release, hosts in group_by_release(run, installed):
        digests |= settings_digests(run, hosts, release)
    return {
        host.name: (
            digests[host.name],
            host.labels,
            set(host.taints) - {CONTROL_PLANE_TAINT},
            host.has(Role.ETCD) and run.spec.etcd,
        )
        for host in installed
    }


async def api_is_ready(run: Run) -> bool:
    if not run.spec.quorum_formed or not (run.home.path / "admin.conf").exists():
        return False
    tls = operator_tls(run.home.pki)
    return "" in [await readiness(url, tls) for url in run.spec.api_urls]


class _RollOut:
    def __init__(self, before: Run, after: Run, client: ApiClient) -> None:
        self._before, self._after, self._client = before, after, client

    async def apply(self, hosts: Sequence[tuple[HostSpec, HostSpec]]) -> None:
        for number, (_, host) in enumerate(hosts):
            try:
                await self._change(self._after, host)
                await self._require_runtimes(host)
            except ProvisionError as error:
                self._after.progress.line(f"the new settings failed: {error.what}", host.name)
                raise await self._undo([old for old, _ in hosts[: number + 1]], error) from error

    async def _undo(self, hosts: Sequence[HostSpec], error: ProvisionError) -> ProvisionError:
        """Restore the previous settings, starting with the host that failed, and return the error to report."""
        why = f"{error.what}: {error.why}"
        for host in reversed(hosts):
            self._before.progress.line("restore the previous settings", host.name)
            try:
                await self._change(self._before, host)
            except ProvisionError as second:
                return ProvisionError(
                    f"the new settings failed, and {host.name} is not healthy with the previous ones either",
                    why=f"{why}; then {second.what}: {second.why}",
                    next_step=f"Run `{self._before.home.reconcile_command}` without --inventory to restore all hosts.",
                    host=hosts[-1].name,
                )
        return ProvisionError(
            "the new settings failed and were rolled back",
            why=why,
            next_step="Correct the inventory, then run again. All hosts have the previous settings.",
            host=hosts[-1].name,
        )

    async def _change(self, run: Run, host: HostSpec) -> None:
        """Install the files, restart the affected services in start order, and wait until the host is healthy."""
        await write_files(run, [host])
        facts, transport = run.facts_of(host), run.transport(host)
        for unit in units_of(host):
            if unit == ETCD_UNIT and facts.unit(unit).stale:
                await restart_member(run, host)
            elif facts.unit(unit).stale or not facts.unit(unit).active:
                run.progress.line(f"restart {unit}", host.name)
                await restart_units(transport, [unit])
            if unit == ETCD_UNIT:
                await etcd.wait_healthy(transport)
            elif unit == "kube-apiserver":
                await wait_api(run, host)
        await wait_serving(run, self._client, host)
        await start_units(transport, units_of(host))  # waits for units that systemd restarts with others
        await gather_facts(run, [host])
        states = {unit: run.facts_of(host).unit(unit) for unit in units_of(host)}
        if broken := [
            f"{unit}: {state.error or 'stopped'}" for unit, state in states.items() if state.error or not state.active
        ]:
            raise ProvisionError("a service is not working", why="; ".join(broken), next_step="", host=host.name)

    async def _require_runtimes(self, host: HostSpec) -> None:
        """containerd starts without a runtime's program, and the smoke test uses the default runtime."""
        for name, runtime in host.settings.runtimes.items() if host.has(Role.NODE) else ():
            if runtime.binary and (await self._after.transport(host).run(["test", "-x", runtime.binary])).exit_code:
                why = f"{runtime.binary} is not a program on the host"
                raise ProvisionError(f"runtime {name} cannot run", why=why, next_step="", host=host.name)
