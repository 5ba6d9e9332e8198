"""
Change the Kubernetes version.

No service may be newer than an API server that it can reach. All API servers are therefore raised first, and lowered
last.
"""

import dataclasses
import functools

from cluster.client.rest import ApiClient
from inventory.model import HostSpec, Role
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.upgrade.plan import batches
from provisioner.actions.upgrade.steps import Failing, UpgradeSteps
from provisioner.actions.upgrade.version_checks import require_no_newer_objects, version_of_server
from provisioner.errors import ProvisionError
from provisioner.execution.actions import SNAPSHOT, Action, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import CONTROL_PLANE_UNITS
from provisioner.operation_record import VersionChange, VersionStage, read_operation, record_operation
from provisioner.phases.health_gate import wait_for_units
from provisioner.releases import store_kubernetes_version, unpacked_bundle
from provisioner.run import Run

_SERVER_STAGES = (VersionStage.RAISE_SERVERS, VersionStage.LOWER_SERVERS)


def remaining_stages(change: VersionChange) -> list[VersionStage]:
    """A recorded stage may have reached only some hosts, so it is either repeated or reversed."""
    is_client_stage = change.stage in (VersionStage.RAISE_CLIENTS, VersionStage.LOWER_CLIENTS)
    if change.stage is change.final_stage:
        return []
    if change.raises:
        return [*([] if is_client_stage else [VersionStage.RAISE_SERVERS]), VersionStage.RAISE_CLIENTS]
    return [*([] if change.stage in _SERVER_STAGES else [VersionStage.LOWER_CLIENTS]), VersionStage.LOWER_SERVERS]


class VersionSteps:
    """Each host keeps its release. Its files follow from the stage in the operation record."""

    def __init__(self, run: Run, client: ApiClient, change: VersionChange) -> None:
        self.change = change
        self._run = run
        self._passed: set[str] = set()
        """The hosts that have passed their health check in the current stage."""
        failing: Failing = {}
        self._steps_of_release = functools.cache(
            lambda release: UpgradeSteps(
                run, unpacked_bundle(run.home, release), client, etcd_apart=True, failing=failing
            )
        )

    def add_to(self, builder: PlanBuilder, batch_percent: int, *, installs: bool) -> PlanBuilder:
        """
        Append the actions, and return `builder`.

        `installs` says whether a release is installed too, which is before a raise and after a downgrade.
        """
        run, change = self._run, self.change
        stages, version = remaining_stages(change), change.target
        if stages and change.is_uniform and run.spec.with_role(Role.ETCD) and not (installs and change.raises):
            builder.add(Action("kubernetes/snapshot", SNAPSHOT.what), run_once(lambda: take_snapshot(run)))
        # After an interrupted raise, the new version may be the reason why a host is unhealthy.
        if stages and (change.is_uniform or not change.raises):
            baseline = Action("kubernetes/baseline", "find the hosts that are already unhealthy")
            builder.add(baseline, run_once(self._find_existing_failures))
        check, grouped = f"check that no object needs Kubernetes {change.higher}", batches(run.spec, batch_percent)
        for stage in stages:
            if stage is VersionStage.LOWER_SERVERS:
                builder.add(Action("kubernetes/check", check), run_once(self._check_objects))
            services = "API servers" if stage in _SERVER_STAGES else "other services"
            select = Action(f"kubernetes/{stage}", f"select Kubernetes {version} for the {services}")
            builder.add(select, step_for(self._enter, self._has_entered, stage))
            for batch in grouped if change.raises else reversed(grouped):  # a rollback starts with the host that failed
                before = builder.last
                for host in (host for host in batch if _services(host, stage)):
                    restart = _restart_action(host, stage, change)
                    builder.add(restart, step_for(self._restart, self._is_done, host), after=before)
        if stages and installs and not change.raises:  # an older release would erase the fields that it does not know
            builder.add(Action("kubernetes/last check", check), run_once(self._check_objects))
        store = Action("kubernetes/store", f"store Kubernetes {version} in the inventory")
        builder.add(store, Step(self._store, self._is_stored))
        return builder

    async def _find_existing_failures(self) -> None:
        await for_each(self._run.spec.hosts, lambda host: self._steps_of(host).find_existing_failures(host))

    def _steps_of(self, host: HostSpec) -> UpgradeSteps:
        return self._steps_of_release(self._run.facts_of(host).release)

    async def _check_objects(self) -> None:
        await require_no_newer_objects(self._run, self.change, ProvisionError)

    async def _enter(self, stage: VersionStage) -> None:
        self.change = dataclasses.replace(self.change, stage=stage)
        self._passed.clear()
        record_operation(self._run.home, self.change)

    async def _has_entered(self, stage: VersionStage) -> bool:
        recorded = read_operation(self._run.home, VersionChange)
        return recorded is not None and recorded.stage is stage

    async def _restart(self, host: HostSpec) -> None:
        steps, wanted = self._steps_of(host), self.change.server_version
        if not await steps.is_upgraded(host):
            await steps.upgrade(host)
        await steps.gate(host)
        if host.has(Role.CONTROL_PLANE):
            await wait_for_units(self._run, host, CONTROL_PLANE_UNITS)
        if host.serves_api and (served := await version_of_server(self._run, host)) != wanted:
            raise ProvisionError(
                f"the API server does not serve Kubernetes {wanted}",
                why=f"it reports {served}",
                next_step="Remove the systemd drop-in that overrides its command line, then run again.",
            )
        self._passed.add(host.name)

    async def _is_done(self, host: HostSpec) -> bool:
        """A rollback does not wait for hosts that the upgrade never reached."""
        return (host.name in self._passed or not self.change.raises) and await self._steps_of(host).is_upgraded(host)

    async def _store(self) -> None:
        change = self.change
        store_kubernetes_version(self._run.home, change.target, change.release_before if change.raises else "")
        await self._enter(change.final_stage)

    async def _is_stored(self) -> bool:
        record, change = self._run.home.read_record(), self.change
        has_version = record is not None and record.kubernetes_version == change.target
        return has_version and await self._has_entered(change.final_stage)


def _restart_action(host: HostSpec, stage: VersionStage, change: VersionChange) -> Action:
    difference = Difference("kubernetes", change.lower if change.raises else change.higher, change.target)
    what = f"restart its {', '.join(_services(host, stage))} and check its health"
    return Action(f"{host.name}/{stage}", what, host.name, changes=(difference,))


def _services(host: HostSpec, stage: VersionStage) -> list[str]:
    if stage in _SERVER_STAGES:
        return ["API server"] if host.serves_api else []
    runs = {
        "controller manager": host.serves_api,
        "scheduler": host.has(Role.CONTROL_PLANE),
        "kubelet": host.has(Role.NODE),
    }
    return [service for service, applies in runs.items() if applies]
