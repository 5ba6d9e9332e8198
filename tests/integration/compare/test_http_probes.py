"""The HTTP scenarios of the node suite, run on the kubelet's probe handler alone, because they need no container."""

import os

import pytest

from cluster.kubelet.containers.handlers import HandlerErrored, HandlerFailed, Handlers
from cluster.kubelet.runtime.cri import CriRuntime
from tests.compare.node.observations import normalized, substituted
from tests.compare.node.probe_targets import HttpTarget, request_lines, serving_targets
from tests.compare.node.runner import namespace_of
from tests.compare.node.scenarios import http
from tests.compare.node.suite import SUITE
from tests.compare.recordings import recorded

pytestmark = pytest.mark.needs_root
ADDRESS = f"127.78.{os.getpid() % 256}.1"
"""The recording has fixed ports, so each process uses its own address."""
WARNINGS = "Warning ProbeWarning spec.containers{main}"


async def run_probe(handlers, probe):
    """Return the probe's result and warnings, worded as in Events."""
    try:
        warning = await handlers.probe(probe, {}, "", ADDRESS, probe["timeoutSeconds"])
    except HandlerErrored as error:
        return f"Readiness probe errored and resulted in {error.state} state: {error}", []
    except HandlerFailed as failure:
        return f"Readiness probe failed: {failure}", []
    return "ready", [f"Readiness probe warning: {warning}"] if warning else []


async def test_requests_and_results_match_upstream(tmp_path):
    scenarios = list(http.scenarios())
    target = HttpTarget({namespace_of(scenario): scenario.input["responses"] for scenario in scenarios})
    async with serving_targets(target, ADDRESS, tmp_path), CriRuntime(f"unix://{tmp_path}/unused.sock") as runtime:
        for scenario, upstream in zip(scenarios, recorded(SUITE, scenarios).values(), strict=True):
            namespace = namespace_of(scenario)
            pod = substituted(scenario.input["pod"], {"$NAMESPACE": namespace, "$NODE_IP": ADDRESS})
            outcome = await run_probe(Handlers(runtime), pod["spec"]["containers"][0]["readinessProbe"])
            requests = [request_lines(request) for request in target.requests[namespace]]
            result, warnings, requests = normalized([*outcome, requests], {"$NAMESPACE": namespace}, ADDRESS)
            assert result == upstream["probeResult"], scenario.name
            if "events" in upstream:
                assert warnings == upstream["events"][WARNINGS], scenario.name
            if "requests" in upstream:
                assert requests == upstream["requests"], scenario.name
