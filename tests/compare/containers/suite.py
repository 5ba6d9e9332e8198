"""What a container sees, and what the kubelet serves and reports about its node."""

from collections.abc import Sequence

from tests.compare.containers import endpoints, machine, process_pods, volume_pods
from tests.compare.containers.steps import STEPS
from tests.compare.node.kubelets import running_node
from tests.compare.node.runner import run_scenarios
from tests.compare.suite import Observations, Scenario, Side, Suite

_CONFIGURATION = {
    "syncFrequency": "3s",
    "nodeStatusUpdateFrequency": "2s",
    "allowedUnsafeSysctls": ["net.core.*", "kernel.msg*"],
}
_ON_SINCE_1_34 = {"featureGates": dict.fromkeys(("EnvFiles", "HostnameOverride", "ImageVolume"), True)}


def scenarios() -> list[Scenario]:
    return [*endpoints.scenarios(), *volume_pods.scenarios(), *process_pods.scenarios()]


async def observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    configuration = {**_CONFIGURATION, **(_ON_SINCE_1_34 if side == "upstream" else {})}
    with machine.release_runtime():
        async with running_node(side, configuration, machine.images()) as node:
            machine.create_host_files(node)
            # These run first, because other Pods would add metric families.
            first = [scenario for scenario in selected if scenario.name.startswith(endpoints.PREFIX)]
            observed = await run_scenarios(node, first, steps={**STEPS, **endpoints.STEPS})
            return observed | await run_scenarios(
                node, [scenario for scenario in selected if scenario not in first], steps=STEPS
            )


SUITE = Suite("containers", scenarios, observe)
