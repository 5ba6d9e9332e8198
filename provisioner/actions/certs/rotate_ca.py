"""
`provision certs rotate-ca`: replace all CAs and the ServiceAccount signing key in stages.

Decision 0005 has the guarantees of each stage. Each stage is installed on all hosts and then waits at a gate until
every component has picked it up, so no component presents a certificate that its peer does not trust yet. Services
reload the files themselves; only etcd restarts, one member at a time.
"""

import asyncio
import itertools
from functools import partial

from cluster.clock import utc_now
from cluster.pki.service_account_key import PUBLIC_FILE, key_ids
from cluster.wording import pluralize
from inventory.model import Role
from provisioner.actions.certs.federation_gate import (
    affects_federation,
    inform_agents,
    wait_for_agents,
    wait_for_federation,
)
from provisioner.actions.certs.rotation_gates import running_pods, wait_settled
from provisioner.actions.certs.rotation_stages import restarts_etcd, starts_new_rotation
from provisioner.actions.execute import execute
from provisioner.actions.kubeconfig_files import refresh_kubeconfig
from provisioner.actions.postconditions import are_current
from provisioner.actions.write_files import files_step
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, Difference
from provisioner.execution.builder import PlanBuilder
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
from provisioner.polling import still_pending
from provisioner.run import Run

RESTART_TIMEOUT = 30.0
"""Seconds to wait until every member runs with its new files."""


class AuthorityRotation:
    def __init__(
        self,
        run: Run,
        progress: CaRotation,
        stages: tuple[Stage, ...],
        *,
        back: bool,
        dead: bool,
        allow_lockout: bool = False,
    ) -> None:
        """
        Args:
            progress: The current state of the rotation.
            stages: The stages to run, from `stages_ahead` or `stage_before`.
            back: Whether this is a rollback.
            dead: Whether a CA has expired or is not yet valid. TLS then fails until new certificates are signed, so
                earlier stages have no gate and all etcd members restart together.
            allow_lockout: Continue although a federation and its members would lose contact.
        """
        self._run, self._pki = run, run.home.pki
        self._progress, self._stages = progress, stages
        self._back, self._dead = back, dead
        self._prevents_lockout = not (allow_lockout or dead)

    def plan(self) -> PlanBuilder:
        run, builder = self._run, PlanBuilder("rotate-ca", self._run.spec.name)
        for now, stage in itertools.pairwise((self._progress.stage, *self._stages)):
            blind = self._dead and stage is Stage.TRUST
            if stage is Stage.RETIRE:
                tokens = Action(f"{stage}/tokens", "check that no Pod still has a token signed with the old key")
                builder.add(tokens, run_once(self._check_tokens))
            is_own = bool(run.spec.federation)
            if self._prevents_lockout and affects_federation(now, stage, back=self._back, is_own=is_own):
                if is_own:
                    agents = Action(f"{stage}/agents", f"wait until the agents, if any, are prepared for {stage}")
                    builder.add(agents, run_once(partial(wait_for_agents, run, stage)))
                else:
                    wait = Action(f"{stage}/federation", f"wait until the federation, if any, is prepared for {stage}")
                    builder.add(wait, run_once(partial(wait_for_federation, run, stage)))
            changes = (Difference("CAs", now.effect, stage.effect),) if now is not stage else ()
            issue = Action(f"{stage}/authorities", f"issue the certificates for stage {stage}", changes=changes)
            builder.add(issue, step_for(self._issue, self._is_issued, stage))
            builder.add(Action(f"{stage}/files", "write certificates on every host"), files_step(run, run.spec.hosts))
            members = run.spec.with_role(Role.ETCD) if restarts_etcd(now, stage) else ()
            if members and blind:
                restart = Action(f"{stage}/etcd", "restart every etcd member")
                builder.add(restart, Step(self._restart_all, self._all_restarted))
            for host in () if blind else members:
                restart = Action(f"{stage}/etcd {host.name}", "restart the etcd member", host.name)
                step = Step(partial(restart_member, run, host), partial(are_current, run, host, (ETCD_UNIT,)))
                builder.add(restart, step)
            what = "record the progress" if blind else f"wait until all components reach stage {stage}"
            builder.add(Action(f"{stage}/gate", what), run_once(partial(self._gate, stage)))
        return builder

    async def execute(self) -> None:
        """
        Run the stages. The caller holds the cluster lock. The same command resumes an interrupted run.

        Raises:
            ProvisionError: A gate failed. The cluster stays at that stage and can continue or roll back.
        """
        run = self._run
        await connect_hosts(run, run.spec.hosts, booting=False)
        async with locked_hosts(run):
            await gather_facts(run, run.spec.hosts)
            if not self._dead:
                await require_no_alarm(run)
            new_rotation = not self._back and starts_new_rotation(self._progress, self._stages)
            await asyncio.to_thread(begin, run.spec, run.home, utc_now(), new_rotation=new_rotation)
            await execute(run, self.plan(), f"rotate to stage {self._stages[-1]}", phase="Rotate the CAs")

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

    async def _restart_all(self) -> None:
        """Restart all members together. There is no quorum to preserve when members reject each other."""
        members = self._run.spec.with_role(Role.ETCD)
        # A member reports ready only after joining the quorum, which may require the new certificates.
        argv = ["systemctl", "restart", "--no-block", f"{ETCD_UNIT}.service"]
        await for_each(members, lambda host: etcd.run_checked(self._run.transport(host), argv, "restart"))
        await still_pending(self._stale_members, RESTART_TIMEOUT, again=0.5)  # the postcondition reports a timeout

    async def _all_restarted(self) -> bool:
        return not await self._stale_members()

    async def _stale_members(self) -> str:
        members = self._run.spec.with_role(Role.ETCD)
        await gather_facts(self._run, members)
        return ", ".join(host.name for host in members if self._run.facts_of(host).unit(ETCD_UNIT).stale)

    async def _gate(self, stage: Stage) -> None:
        if not (self._dead and stage in (Stage.START, Stage.TRUST)):
            await wait_settled(self._run, stage)
            if self._run.spec.federation:
                await inform_agents(self._run)
        if stage in (Stage.START, Stage.RETIRE):
            end(self._run.home)
        else:
            record_operation(self._run.home, CaRotation(stage, whole=True, back=self._back))
