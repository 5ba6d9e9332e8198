"""The life cycle of Pods: their status, Events and logs with Hanse's kubelet and with upstream's."""

import json
import re
from collections.abc import Sequence

from tests.compare.node.images import preloaded_images, push_images
from tests.compare.node.kubelets import running_node
from tests.compare.node.probe_targets import HttpTarget, serving_targets
from tests.compare.node.runner import namespace_of, run_scenarios
from tests.compare.node.scenarios import admission, failures, hooks, http, logs, probes, restarts, termination, updates
from tests.compare.node.steps import life_cycle_steps
from tests.compare.suite import Observations, Scenario, Side, Suite
from tests.fakes.private_registry import private_registry

CONFIGURATION = {"featureGates": {"ContainerRestartRules": True}}
"""The gate is on by default since 1.35."""
_VARYING = (
    (r"used: \d+, capacity: \d+", "used: $USED, capacity: $CAPACITY"),
    (r"back-off \w+ restarting", "back-off $DELAY restarting"),
    (r"in [\d.m]+s \([\d.m]+s including waiting\)\. Image size: \d+", "in $TIME. Image size: $SIZE"),
    (r'exec \\"\$ID\\": ', "exec: "),
)


def scenarios() -> list[Scenario]:
    modules = (restarts, termination, probes, hooks, updates, failures, admission, logs, http)
    return [scenario for module in modules for scenario in module.scenarios()]


async def observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    target = HttpTarget({namespace_of(scenario): scenario.input.get("responses", ()) for scenario in selected})
    async with private_registry() as registry, running_node(side, CONFIGURATION, preloaded_images()) as node:
        push_images(registry)
        variables = {"$REGISTRY": registry.host, "$LOGIN": registry.secret()["data"][".dockerconfigjson"]}
        async with serving_targets(target, node.host.gateway, node.host.directory):
            steps = life_cycle_steps(target)
            text = json.dumps(await run_scenarios(node, selected, parallel=12, steps=steps, variables=variables))
    for expression, placeholder in _VARYING:
        text = re.sub(expression, placeholder, text)
    return json.loads(text)


SUITE = Suite("node", scenarios, observe)
