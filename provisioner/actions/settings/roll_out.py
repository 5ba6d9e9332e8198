"""
Apply changed settings to a running cluster one host at a time, and undo them if a host fails its health check.

The cluster's record and stored files keep the previous settings until every host has passed. After an interruption,
the same command therefore continues the change, and a run without the new inventory undoes it.

Only a check that a host passed before the change can undo it, because the change may be the fix for the others.
"""

import contextlib
import dataclasses
import math
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from cluster.client.rest import ApiClient
from inventory.field import Change, fields_of
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.topology import CONTROL_PLANE_TAINT
from provisioner.actions.action_log import admin_client
from provisioner.actions.write_files import are_written, group_by_release, write_files
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import ETCD_UNIT, units_of
from provisioner.operations import etcd
from provisioner.operations.api_probe import operator_tls, readiness
from provisioner.operations.units import restart_units, start_units
from provisioner.phases.connect import locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.health_gate import Check, checks_of, failing_checks, read_alarms, wait_passing
from provisioner.phases.operator_files import keep_operator_files
from provisioner.phases.settings.variables import settings_digests
from provisioner.phases.start_etcd import restart_member
from provisioner.run import Run

PHASE = "Change settings"
FAILED = "the new settings failed"
_CHECK_OF_UNIT = {ETCD_UNIT: Check.ETCD, "kube-apiserver": Check.API}
_NEED_WRITES = (Check.FEDERATION, Check.NODE, Check.POD)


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
            is_full = etcd.NOSPACE in await read_alarms(run)
            if is_full:
                await _require_room(after)
            with run.progress.phase(PHASE):
                await _RollOut(before, after, client, is_full=is_full).apply(hosts)


async def _require_room(run: Run) -> None:
    """Raise ProvisionError unless the wanted quota lets etcd accept writes again, which the health checks need."""
    members = [host for host in run.spec.with_role(Role.ETCD) if host.name in run.transports]
    states = await for_each(members, lambda host: etcd.state(run.transport(host)))
    needed = math.ceil(max((state.db_bytes for state in states.values() if state), default=0) / etcd.MAX_QUOTA_FRACTION)
    if needed > run.spec.etcd.quota_bytes:
        raise ProvisionError(
            "the settings cannot be changed while etcd is out of space",
            why=f"it has raised the NOSPACE alarm, and would do so again with a quota of {run.spec.etcd.quota_bytes}",
            next_step=f"Run `{run.home.command('etcd repair')}` first, or raise `etcd.quota_bytes` above {needed}.",
        )


def with_settings_of(wanted: ClusterSpec, previous: ClusterSpec) -> ClusterSpec:
    """Return the previous cluster with the wanted settings. Its hosts, roles and addresses stay as they are."""
    new = {host.name: host for host in wanted.hosts}
    hosts = tuple(
        dataclasses.replace(host, settings=other.settings, labels=other.labels, taints=other.taints)
        for host in previous.hosts
        for other in [new.get(host.name, host)]
    )
    rolled_out = [name for name, field in fields_of(ClusterSpec).items() if field.change is Change.ROLLED_OUT]
    sections = {name: getattr(wanted, name) for name in rolled_out}
    return dataclasses.replace(previous, hosts=hosts, settings=wanted.settings, **sections)


class _Settings(NamedTuple):
    digest: str
    labels: object
    taints: set[str]
    etcd: object


def _settings(run: Run) -> dict[str, _Settings]:
    """Return, for each installed host, the values whose change is rolled out."""
    installed = [host for host in run.spec.hosts if run.facts_of(host).files_hash]
    digests: dict[str, str] = {}
    for release, hosts in group_by_release(run, installed):
        digests |= settings_digests(run, hosts, release)
    return {
        host.name: _Settings(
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


def _unit_problem(run: Run, host: HostSpec, unit: str) -> str:
    state = run.facts_of(host).unit(unit)
    return state.error or ("" if state.active else "stopped")


class _RollOut:
    def __init__(self, before: Run, after: Run, client: ApiClient, *, is_full: bool) -> None:
        self._before, self._after, self._client = before, after, client
        self._is_full = is_full
        """Whether etcd has the NOSPACE alarm, which stays until every member has the new quota."""
        self._failed_before: dict[str, set[str]] = {}
        """Host name -> the checks and units that failed before the change."""

    async def apply(self, hosts: Sequence[tuple[HostSpec, HostSpec]]) -> None:
        changed: list[HostSpec] = []
        for old, host in hosts:
            self._failed_before[host.name] = await self._existing_failures(old)
            changed.append(old)
            async with self._undoing(changed, host):
                await self._change(self._after, host)
                await self._require_runtimes(host)
        if self._is_full:
            self._after.progress.line("disarm the NOSPACE alarm")
            members = self._after.spec.with_role(Role.ETCD)
            await etcd.disarm(
                next(self._after.transport(host) for host in members if host.name in self._after.transports)
            )
            self._is_full = False
            current, wanted = _settings(self._before), _settings(self._after)
            for _, host in hosts:
                if current[host.name].digest != wanted[host.name].digest:  # more than etcd's settings
                    async with self._undoing(changed, host):
                        await self._wait_serving(self._after, host)

    async def _existing_failures(self, host: HostSpec) -> set[str]:
        run = self._before
        if not are_written(run, [host]):
            return set()  # an interrupted run may have broken the host with the new settings
        units = {unit for unit in units_of(host) if _unit_problem(run, host, unit)}
        return {*units, *await failing_checks(run, self._client, host)}

    @contextlib.asynccontextmanager
    async def _undoing(self, changed: Sequence[HostSpec], host: HostSpec) -> AsyncIterator[None]:
        try:
            yield
        except ProvisionError as error:
            self._after.progress.line(f"{FAILED}: {error.what}", host.name)
            failure = await self._undo(changed, error)
            failure.host = host.name
            raise failure from error

    @contextlib.contextmanager
    def _unless_failed_before(self, host: HostSpec, check: str) -> Iterator[None]:
        try:
            yield
        except ProvisionError as error:
            if check not in self._failed_before[host.name]:
                raise
            self._after.progress.line(f"warning: as before the change, {error.what}: {error.why}", host.name)

    async def _wait_serving(self, run: Run, host: HostSpec) -> None:
        for check in checks_of(host):
            if not (self._is_full and check in _NEED_WRITES):
                with self._unless_failed_before(host, check):
                    await wait_passing(run, self._client, host, check)

    async def _undo(self, hosts: Sequence[HostSpec], error: ProvisionError) -> ProvisionError:
        """Restore the previous settings in reverse order, and return the error to report."""
        why = f"{error.what}: {error.why}"
        for host in reversed(hosts):
            self._before.progress.line("restore the previous settings", host.name)
            try:
                await self._change(self._before, host)
            except ProvisionError as second:
                return ProvisionError(
                    f"{FAILED}, and {host.name} is not healthy with the previous ones either",
                    why=f"{why}; then {second.what}: {second.why}",
                    next_step=f"Run `{self._before.home.reconcile_command}` without --inventory to restore all hosts.",
                )
        return ProvisionError(
            f"{FAILED} and were rolled back",
            why=why,
            next_step="Correct the inventory, then run again. All hosts have the previous settings.",
        )

    async def _change(self, run: Run, host: HostSpec) -> None:
        """Install the files, restart the affected services in start order, and wait until the host is healthy."""
        await write_files(run, [host])
        facts, transport = run.facts_of(host), run.transport(host)
        for unit in units_of(host):
            with self._unless_failed_before(host, unit):
                if unit == ETCD_UNIT and facts.unit(unit).stale:
                    await restart_member(run, host)
                elif facts.unit(unit).stale or not facts.unit(unit).active:
                    run.progress.line(f"restart {unit}", host.name)
                    await restart_units(transport, [unit])
            if check := _CHECK_OF_UNIT.get(unit):
                with self._unless_failed_before(host, check):
                    await wait_passing(run, self._client, host, check)
        await self._wait_serving(run, host)
        units = [unit for unit in units_of(host) if unit not in self._failed_before[host.name]]
        if units:
            await start_units(transport, units)  # waits for units that systemd restarts with others
        await gather_facts(run, [host])
        if broken := [f"{unit}: {problem}" for unit in units if (problem := _unit_problem(run, host, unit))]:
            raise ProvisionError("a service is not working", why="; ".join(broken), next_step="", host=host.name)

    async def _require_runtimes(self, host: HostSpec) -> None:
        """containerd starts without a runtime's program, and the smoke test uses the default runtime."""
        for name, runtime in host.settings.runtimes.items() if host.has(Role.NODE) else ():
            if runtime.binary and (await self._after.transport(host).run(["test", "-x", runtime.binary])).exit_code:
                why = f"{runtime.binary} is not a program on the host"
                raise ProvisionError(f"runtime {name} cannot run", why=why, next_step="", host=host.name)
