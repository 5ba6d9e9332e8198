"""Helpers for commands that execute plans."""

from collections.abc import Mapping

from cluster.client.rest import ApiClient
from provisioner.actions.execute import execute
from provisioner.execution.actions import ActionPlan
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step
from provisioner.run import Run


def admin_client(run: Run) -> ApiClient:
    return ApiClient.from_kubeconfig(str(run.home.path / "admin.conf"), user_agent="provision")


async def run_plan(run: Run, plan: ActionPlan, steps: Mapping[str, Step], *, phase: str, description: str) -> None:
    """Execute a plan whose steps are listed separately. Raises ProvisionError."""
    builder = PlanBuilder(plan.verb, plan.cluster, plan.inputs)
    for action in plan:
        builder.add(action, steps[action.id], after=action.after)
    await execute(run, builder, description, phase=phase)
