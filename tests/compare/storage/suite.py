"""CSI drivers, claims and attachments, on the kubelet, the controller manager and the scheduler of one side."""

from collections.abc import Sequence

from cluster.api import resources
from tests.compare.controllers.programs import running_controllers, running_scheduler
from tests.compare.node.kubelets import Node, running_node
from tests.compare.node.runner import run_scenarios
from tests.compare.storage import binding_scenarios, driver_scenarios, volume_scenarios
from tests.compare.storage.building_blocks import OTHER_NODES
from tests.compare.storage.steps import Storage
from tests.compare.suite import Observations, Scenario, Side, Suite

CONTROLLERS = (
    "persistentvolume-binder-controller", "persistentvolume-attach-detach-controller",
    "persistentvolume-expander-controller", "persistentvolume-protection-controller",
    "persistentvolumeclaim-protection-controller", "ephemeral-volume-controller", "garbage-collector-controller",
)  # fmt: skip
_UPSTREAM_KUBELET = {"nodeStatusUpdateFrequency": "2s", "volumeStatsAggPeriod": "2s"}
"""Shorter periods, which change only how soon upstream's kubelet reports."""


def scenarios() -> list[Scenario]:
    modules = (volume_scenarios, driver_scenarios, binding_scenarios)
    return [Scenario(name, {"steps": steps}) for module in modules for name, steps in module.scenarios()]


async def observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    """Run the scenarios that restart the kubelet last, and all at the same time."""
    restarting = [scenario for scenario in selected if any("killKubelet" in step for step in scenario.input["steps"])]
    others = [scenario for scenario in selected if scenario not in restarting]
    async with running_node(side, _UPSTREAM_KUBELET if side == "upstream" else {}) as node:
        await _prepare_nodes(node)
        with running_controllers(side, node.api.kubeconfig, CONTROLLERS), running_scheduler(side, node.api.kubeconfig):
            async with Storage(node, len(restarting)).running() as steps:
                observed = await run_scenarios(node, others, parallel=24, steps=steps)
                return observed | await run_scenarios(node, restarting, parallel=len(restarting), steps=steps)


async def _prepare_nodes(node: Node) -> None:
    """Remove the taint of a new Node, which no controller does here, and add Nodes that have no kubelet."""
    client = node.api.client
    await client.patch(resources.NODES, node.name, {"spec": {"taints": None}})
    annotations = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
    for name in OTHER_NODES:
        metadata = {"name": name, "annotations": annotations}
        status = {"conditions": [{"type": "Ready", "status": "Unknown" if name == "lost" else "True"}]}
        await client.create(resources.NODES, {"metadata": metadata, "spec": {"unschedulable": True}, "status": status})


SUITE = Suite("storage", scenarios, observe)
