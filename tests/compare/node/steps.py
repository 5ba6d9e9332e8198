"""The steps that the life cycle scenarios use in addition to the runner's."""

import asyncio
import subprocess
import time
from collections.abc import Mapping
from functools import partial
from typing import Any

from cluster.kubelet.pods.reported_runs import nanoseconds
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.machinery.objects import Object
from tests.compare.node.observations import matches, status_of
from tests.compare.node.probe_targets import HttpTarget, request_lines
from tests.compare.node.runner import STEP_SECONDS, STEPS, Run, Step, observe_status, wait_for_pod
from tests.waiting import until

READY = {"conditions": [{"type": "Ready", "status": "True"}]}
_FIRST_RESTART_COUNTS = {"CrashLoopBackOff": 1, "RunContainerError": 0, "PostStartHookError": 0}


async def observe_ordered_status(run: Run, pattern: Object) -> Object:
    """Observe the status and the order of its containers, on which `containerStatuses[0]` depends."""
    status = await observe_status(run, pattern)
    lists = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
    for entry in (entry for name in lists for entry in status.get(name, {}).values()):
        reason = entry["state"].get("waiting", {}).get("reason")
        if reason in _FIRST_RESTART_COUNTS:  # a slow machine may show the state only in a later round
            entry["restartCount"] = min(entry["restartCount"], _FIRST_RESTART_COUNTS[reason])
    return {**status, "order": [container for name in lists for container in status.get(name, ())]}


async def observe_container(run: Run, name: str) -> Object:
    """Observe one container's status, where the rest of the Pod's status depends on timing."""
    return status_of(run.pod)["containerStatuses"][name]


async def observe_state(run: Run, name: str) -> Object:
    """Observe one container's state, where its restart count depends on timing."""
    return (await observe_container(run, name))["state"]


async def wait_for_age(run: Run, seconds: int) -> None:
    """Wait until the Pod's start time is that long ago."""
    await wait_for_pod(run, {"status": {"startTime": "*"}})
    await asyncio.sleep(nanoseconds(run.pod["status"]["startTime"]) / 1e9 + seconds - time.time())


async def observe_probe_result(run: Run, _: Any) -> str:
    """Observe the first result of the readiness probe."""

    def result() -> str | None:
        failures = [event["message"] for event in run.events.versions if event["reason"] == "Unhealthy"]
        is_ready = any(matches({"status": READY}, pod) for pod in run.pods.versions)
        return failures[0] if failures else "ready" if is_ready else None

    return await until(result, "a probe result", STEP_SECONDS)


async def observe_requests(http: HttpTarget, run: Run, count: int) -> list[list[str]]:
    """Observe the lines of the first requests that the scenario's probes and hooks sent."""
    requests = http.requests[run.namespace]
    await until(lambda: len(requests) >= count, f"{count} requests", STEP_SECONDS)
    return [request_lines(request) for request in requests[:count]]


async def observe_journal(run: Run, pattern: str) -> list[str]:
    """Observe the lines that containers appended to $DIRECTORY/journal, once the text matches the glob."""
    file = run.directory / "journal"
    await until(lambda: file.exists() and matches(pattern, file.read_text()), f"journal {pattern}", STEP_SECONDS)
    return file.read_text().splitlines()


async def touch(run: Run, name: str) -> None:
    """Create a file in $DIRECTORY, for which a container or probe waits."""
    await asyncio.to_thread((run.directory / name).touch)


async def kill_sandbox(run: Run, _: Any) -> None:
    """Kill the process that holds the Pod's sandbox. The containers keep running."""
    async with CriRuntime(run.node.host.endpoint) as runtime:
        (sandbox,) = await runtime.list_sandboxes(run.pod["metadata"]["uid"])
    ctr = ["ctr", f"--address={run.node.host.directory}/c.sock", "--namespace=k8s.io"]
    await asyncio.to_thread(subprocess.run, [*ctr, "tasks", "kill", "--signal=KILL", sandbox.id], check=True)


def life_cycle_steps(http: HttpTarget) -> Mapping[str, Step]:
    return {
        **STEPS,
        "status": observe_ordered_status,
        "container": observe_container,
        "state": observe_state,
        "untilAge": wait_for_age,
        "probeResult": observe_probe_result,
        "requests": partial(observe_requests, http),
        "journal": observe_journal,
        "touch": touch,
        "killSandbox": kill_sandbox,
    }
