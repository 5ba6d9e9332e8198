"""
`provision certs rotate-ca`: replace all CAs and the ServiceAccount signing key in stages.

See `plan_rotate_ca` for the plan and decision 0005 for the guarantees of each stage. Each stage is installed on all
hosts and then waits at a gate until every component has picked it up, so no component presents a certificate that its
peer does not trust yet. Services reload the files themselves; only etcd restarts, one member at a time.
"""

import asyncio
import contextlib
from functools import partial

from cluster.clock import utc_now
from cluster.pki.service_account_key import PUBLIC_FILE, key_ids
from cluster.wording import pluralize
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import run_plan
from provisioner.actions.certs.plan_rotate_ca import plan_rotation, starts_new_rotation
from provisioner.actions.certs.rotation_gates import running_pods, wait_settled
from provisioner.actions.kubeconfig_files import refresh_kubeconfig
from provisioner.actions.write_files import files_step
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import ETCD_UNIT
from provisioner.operation_record import CaRotation, Stage, record_operation
from provisioner.operations import etcd
from provisioner.operations.pod_credentials import read_pod_credentials, signed_by
from provisioner.phases.ca_generations import (
    begin,
    end,
    generation,
    is_settled,
    read_rotation,
    settle,
)
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.health_gate import require_no_alarm
from provisioner.phases.issue_certificates import issue_certificates, pending_certificates
from provisioner.phases.start_etcd import restart_member
from provisioner.run import Run

RESTART_TIMEOUT = 30.0
"""Seconds to wait until every member runs with its new files."""


async def rotate_authorities(run: Run, stages: tuple[Stage, ...], *, back: bool, dead: bool) -> ActionPlan:
    """
    Run the given stages. The caller holds the cluster lock. The same command resumes an interrupted run.

    Args:
        run: A run on the existing cluster.
        stages: From `stages_ahead` or `stage_before`.
        back: Whether this is a rollback.
        dead: Whether a CA has expired or is not yet valid, in which case all TLS connections fail.

    Raises:
        ProvisionError: A gate failed. The cluster stays at that stage and can continue or roll back.
    """
    progress = read_rotation(run.home)
    plan = plan_rotation(run.spec, progress, stages, dead=dead)
    await connect_hosts(run, run.spec.hosts, booting=False)
    async with locked_hosts(run):
        await gather_facts(run, run.spec.hosts)
        if not dead:
            await require_no_alarm(run)
        new_rotation = not back and starts_new_rotation(progress, stages)
        await asyncio.to_thread(begin, run.spec, run.home, utc_now(), new_rotation=new_rotation)
        work = _CaRotationSteps(run, back=back, dead=dead)
        description = f"rotate to stage {stages[-1]}" if stages else ""
        await run_plan(run, plan, work.steps(stages), phase="Rotate the CAs", description=description)
    return plan


class _CaRotationSteps:
    """Implements each action and its postcondition."""

    def __init__(self, run: Run, *, back: bool, dead: bool) -> None:
        self._run = run
        self._pki = run.home.pki
        self._back = back
        self._dead = dead

    def steps(self, stages: tuple[Stage, ...]) -> dict[str, Step]:
        steps: dict[str, Step] = {}
        for stage in stages:
            steps |= {
                f"{stage}/tokens": run_once(self._check_tokens),
                f"{stage}/authorities": step_for(self._issue, self._is_issued, stage),
                f"{stage}/files": files_step(self._run, self._run.spec.hosts),
                f"{stage}/etcd": Step(self._restart_all, self._all_restarted),
                f"{stage}/gate": run_once(partial(self._gate, stage)),
            }
            for host in self._run.spec.with_role(Role.ETCD):
                steps[f"{stage}/etcd {host.name}"] = step_for(self._restart, self._is_restarted, host)
        return steps

    async def _check_tokens(self) -> None:
        """Raise ProvisionError if running Pods have tokens signed with the old key."""
        old = key_ids(generation(self._pki, "old", PUBLIC_FILE))
        running = await running_pods(self._run)
        nodes = self._run.spec.with_role(Role.NODE)
        by_host = await for_each(nodes, lambda host: read_pod_credentials(self._run.transport(host)))
        late = [pod for credentials in by_host.values() for pod in signed_by(credentials, running, old)]
        if late:
            raise ProvisionError(
                "the old ServiceAccount signing key is still in use",
                why=f"it signed the tokens of {pluralize(len(late), 'Pod')}, e.g. {running[late[0]]}; "
                "everything else is rotated",
                next_step="Kubelets renew tokens within 50 minutes. Run the same command again after that.",
            )

    async def _issue(self, stage: Stage) -> None:
        record_operation(self._run.home, CaRotation(stage, whole=False, back=self._back))
        now = utc_now()
        await asyncio.to_thread(settle, self._pki, stage)
        if self._dead and stage in (Stage.START, Stage.TRUST):
            return  # the expired CA cannot sign, and the operator has no access until the new CA does
        await asyncio.to_thread(issue_certificates, self._run.spec, self._pki, now)
        refresh_kubeconfig(self._run)

    async def _is_issued(self, stage: Stage) -> bool:
        if read_rotation(self._run.home).stage is not stage or not is_settled(self._pki, stage):
            return False
        blind = self._dead and stage in (Stage.START, Stage.TRUST)
        return blind or not pending_certificates(self._run.spec, self._pki, utc_now())

    async def _restart(self, host: HostSpec) -> None:
        await restart_member(self._run, host)

    async def _is_restarted(self, host: HostSpec) -> bool:
        await gather_facts(self._run, [host])
        unit = self._run.facts_of(host).unit(ETCD_UNIT)
        return unit.active and not unit.stale

    async def _restart_all(self) -> None:
        """Restart all members together. There is no quorum to preserve when members reject each other."""
        members = self._run.spec.with_role(Role.ETCD)
        # A member reports ready only after joining the quorum, which may require the new certificates.
        argv = ["systemctl", "restart", "--no-block", f"{ETCD_UNIT}.service"]
        await for_each(members, lambda host: etcd.run_checked(self._run.transport(host), argv, "restart"))
        with contextlib.suppress(TimeoutError):  # the postcondition reports members that still use old files
            async with asyncio.timeout(RESTART_TIMEOUT):
                while True:
                    if await self._all_restarted():
                        return
                    await asyncio.sleep(0.5)

    async def _all_restarted(self) -> bool:
        members = self._run.spec.with_role(Role.ETCD)
        await gather_facts(self._run, members)
        return not any(self._run.facts_of(host).unit(ETCD_UNIT).stale for host in members)

    async def _gate(self, stage: Stage) -> None:
        if not (self._dead and stage in (Stage.START, Stage.TRUST)):
            await wait_settled(self._run, stage)
        if stage in (Stage.START, Stage.RETIRE):
            end(self._run.home)
        else:
            record_operation(self._run.home, CaRotation(stage, whole=True, back=self._back))
