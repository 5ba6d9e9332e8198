"""Execute and verify each action of a change of the Kubernetes version. `plan_version` decides their order."""

import dataclasses
import functools

from cluster.client.rest import ApiClient
from inventory.model import HostSpec, Role
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.upgrade import plan_version
from provisioner.actions.upgrade.steps import KEPT_SNAPSHOTS, Failing, UpgradeSteps
from provisioner.actions.upgrade.version_checks import require_no_newer_objects, version_of_server
from provisioner.errors import ProvisionError
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import CONTROL_PLANE_UNITS
from provisioner.operation_record import VersionChange, VersionStage, read_operation, record_operation
from provisioner.phases.health_gate import wait_for_units
from provisioner.releases import store_kubernetes_version, unpacked_bundle
from provisioner.run import Run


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

    def steps(self) -> dict[str, Step]:
        run = self._run
        steps = {
            plan_version.SNAPSHOT: run_once(lambda: take_snapshot(run, keep=KEPT_SNAPSHOTS)),
            plan_version.BASELINE: run_once(
                lambda: for_each(run.spec.hosts, lambda host: self._steps_of(host).find_existing_failures(host))
            ),
            plan_version.CHECK: run_once(self._check_objects),
            plan_version.LAST_CHECK: run_once(self._check_objects),
            plan_version.STORE: run_once(self._store),
        }
        for stage in plan_version.remaining_stages(self.change):
            steps[f"kubernetes/{stage}"] = step_for(self._enter, self._has_entered, stage)
            steps |= {f"{host.name}/{stage}": step_for(self._restart, self._is_done, host) for host in run.spec.hosts}
        return steps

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
