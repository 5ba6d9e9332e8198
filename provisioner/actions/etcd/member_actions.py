"""The actions that every plan uses to change etcd's members."""

from collections.abc import Sequence

from inventory.model import HostSpec
from provisioner.execution.actions import Action, Difference
from provisioner.execution.execute import Step, run_and_check
from provisioner.facts.host_facts import ETCD_UNIT
from provisioner.operations.member_hosts import Mismatch, wrong_addresses
from provisioner.operations.membership import MembershipStep, StepKind
from provisioner.operations.units import start_units
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.member_addresses import compare_with_hosts, correct_addresses
from provisioner.run import Run


def membership_action(step: MembershipStep) -> Action:
    name, learner = step.member, f"{step.member} (learner)"
    what, before, after = {
        StepKind.ADD: (f"add {name} as a learner", "", learner),
        StepKind.PROMOTE: (f"promote {name} to a voting member once it has caught up", learner, name),
        StepKind.REMOVE: (f"remove {name}", name, ""),
    }[step.kind]
    return Action(f"etcd/{step.kind} {name}", what, changes=(Difference("etcd member", before, after),))


def address_action(wrong: Sequence[Mismatch]) -> Action:
    changes = tuple(Difference(f"peer URL of {each.name}", each.listed, each.wanted) for each in wrong)
    return Action("etcd/addresses", "give the etcd members the addresses of their hosts", changes=changes)


def address_step(run: Run) -> Step:
    async def are_correct() -> bool:
        return not wrong_addresses((await compare_with_hosts(run)).mismatches)

    return run_and_check(lambda: correct_addresses(run), are_correct)


def member_start(run: Run, host: HostSpec) -> tuple[Action, Step]:
    async def is_running() -> bool:
        await gather_facts(run, [host])
        return run.facts_of(host).unit(ETCD_UNIT).active

    step = Step(lambda: start_units(run.transport(host), (ETCD_UNIT,)), is_running)
    return Action(f"{host.name}/etcd", "start the etcd member", host.name), step
