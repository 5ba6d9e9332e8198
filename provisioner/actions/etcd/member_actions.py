"""The actions that every plan uses to change etcd's members."""

from inventory.model import HostSpec
from provisioner.actions.postconditions import are_stopped
from provisioner.execution.actions import Action, Difference
from provisioner.execution.execute import Step
from provisioner.facts.host_facts import ETCD_UNIT
from provisioner.operations.membership import MembershipStep, StepKind
from provisioner.operations.units import start_units
from provisioner.run import Run


def membership_action(step: MembershipStep) -> Action:
    name, learner = step.member, f"{step.member} (learner)"
    what, before, after = {
        StepKind.ADD: (f"add {name} as a learner", "", learner),
        StepKind.PROMOTE: (f"promote {name} to a voting member once it has caught up", learner, name),
        StepKind.REMOVE: (f"remove {name}", name, ""),
    }[step.kind]
    return Action(f"etcd/{step.kind} {name}", what, changes=(Difference("etcd member", before, after),))


def member_start(run: Run, host: HostSpec) -> tuple[Action, Step]:
    async def is_running() -> bool:
        return not await are_stopped(run, [host], (ETCD_UNIT,))

    step = Step(lambda: start_units(run.transport(host), (ETCD_UNIT,)), is_running)
    return Action(f"{host.name}/etcd", "start the etcd member", host.name), step
