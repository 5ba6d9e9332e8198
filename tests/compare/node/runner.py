"""
Run Pod scenarios on a node.

A scenario's input is `{"objects": [...], "pod": {"metadata": ..., "spec": ...}, "steps": [...]}`. It runs in its own
namespace, where the objects and then the Pod, named `pod`, are created. In the input, $NAMESPACE, $NODE_IP and
$DIRECTORY (an empty directory on the node) are replaced with their values; in observations, the reverse is done.

A step is `{KIND: ARGUMENT}`, with a kind from `STEPS`. Its result, if it has one, is observed under the name that the
step gives in `"as"`, or else under its kind.
"""

import asyncio
import contextlib
import copy
import hashlib
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from tests.compare.node.kubelets import Node
from tests.compare.node.observations import event_lines, in_current_wording, matches, normalized, status_of, substituted
from tests.compare.suite import Scenario
from tests.integration.kubelet.node import pod_on_node
from tests.waiting import TIMEOUT, cancel_and_wait, until

log = logging.getLogger(__name__)

POD = "pod"
STEP_SECONDS = 3 * TIMEOUT
"""Upstream's kubelet notices some changes only in its periodic sync, after 60 to 90 seconds."""


@dataclass
class History:
    """All versions of the watched objects, so that a step cannot miss a state that lasts a moment."""

    versions: list[Object] = field(default_factory=list)
    deleted: bool = False
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    async def index_of(self, pattern: Any, start: int = 0) -> int:
        """Wait for the first version from `start` on that matches."""
        while True:
            for index in range(start, len(self.versions)):
                if matches(pattern, self.versions[index]):
                    return index
            start = max(start, len(self.versions))
            await self.next_change()

    async def next_change(self) -> None:
        self.changed.clear()
        await self.changed.wait()


@dataclass
class Run:
    """The state of one scenario."""

    node: Node
    namespace: str
    pods: History = field(default_factory=History)
    events: History = field(default_factory=History)
    position: int = 0
    """The version of the Pod at which the last `until` step stopped."""

    @property
    def pod(self) -> Object:
        return self.pods.versions[self.position]

    @property
    def directory(self) -> Path:
        """The value of $DIRECTORY."""
        return self.node.host.directory / "scenarios" / self.namespace

    def path(self, subresource: str, pod: str = POD) -> str:
        return resources.PODS.path(self.namespace, pod, subresource)


Step = Callable[[Run, Any], Awaitable[Any]]


async def wait_for_pod(run: Run, pattern: Object) -> None:
    """Advance to the first version of the Pod that matches the pattern; see `matches`."""
    run.position = await run.pods.index_of(pattern, run.position)


async def wait_for_removal(run: Run, _: Any) -> None:
    """Advance to the last version of the deleted Pod."""
    while not run.pods.deleted:
        await run.pods.next_change()
    run.position = len(run.pods.versions) - 1


async def observe_status(run: Run, pattern: Object) -> Object:
    """Advance to the first version whose status matches the pattern, and observe that status."""
    await wait_for_pod(run, {"status": pattern})
    return status_of(run.pod)


async def wait_for_event(run: Run, pattern: Object) -> None:
    await run.events.index_of(pattern)


async def observe_events(run: Run, patterns: Sequence[Object]) -> Object:
    """Observe the Pod's Events up to the point at which each pattern has been matched."""
    last = max([await run.events.index_of(pattern) for pattern in patterns])
    return event_lines(run.events.versions[: last + 1])


async def observe_logs(run: Run, options: Mapping[str, Any]) -> Object:
    """Read a log with these query parameters. With `until`, repeat the request until the text matches that glob."""
    query = {name: str(value) for name, value in options.items() if name != "until"}

    async def read() -> Object | None:
        async with run.node.session.get(run.path("log"), params=query) as response:
            text = (await response.read()).decode(errors="backslashreplace")
        if not response.ok and response.content_type == "application/json":
            text = json.loads(text)["message"]
        return {"code": response.status, "text": text} if matches(options.get("until", "*"), text) else None

    return await until(read, f"the log to match {options.get('until')}", STEP_SECONDS, interval=0.3)


async def observe_exec(run: Run, options: Mapping[str, Any]) -> Object:
    """Run `command`, a list or a shell script, in `container`. With `until`, repeat it until stdout matches."""
    command = ["sh", "-c", options["command"]] if isinstance(options["command"], str) else options["command"]
    query = [("stdout", "true"), ("stderr", "true"), *(("command", word) for word in command)]
    query += [("container", options["container"])] if "container" in options else []

    async def execute() -> Object | None:
        channels = dict.fromkeys((1, 2, 3), b"")
        url, protocols = run.path("exec", options.get("pod", POD)), ["v4.channel.k8s.io"]
        try:
            async with run.node.session.ws_connect(url, params=query, protocols=protocols) as socket:
                async for message in socket:
                    if message.type is aiohttp.WSMsgType.BINARY and message.data:
                        channels[message.data[0]] += message.data[1:]
        except aiohttp.WSServerHandshakeError as error:
            return None if "until" in options else {"code": error.status}
        stdout, stderr, status = (content.decode(errors="backslashreplace") for content in channels.values())
        result = {"stdout": stdout, "stderr": stderr, "error": json.loads(status or "{}").get("message", "")}
        return result if matches(options.get("until", "*"), stdout) else None

    return await until(execute, f"the output to match {options.get('until')}", STEP_SECONDS, interval=0.5)


async def create(run: Run, body: Object) -> None:
    """Create an object. A Pod gets the defaults of `pod_on_node`."""
    if body["kind"] == "Pod":
        body = pod_on_node(run.node.name, copy.deepcopy(body["spec"]), **body["metadata"])
    resource = resources.by_kind(body["apiVersion"], body["kind"])
    await run.node.api.client.create(resource, body, namespace=run.namespace if resource.namespaced else "")


async def patch(run: Run, options: Mapping[str, Any]) -> None:
    """Apply `body` as a strategic merge patch to the Pod, or to `resource` and `name`, or to a `subresource`."""
    resource, name, namespace = _target(run, options)
    await run.node.api.client.patch(
        resource,
        name,
        options["body"],
        namespace=namespace,
        patch_type=options.get("type", "strategic"),
        subresource=options.get("subresource", ""),
    )


async def delete(run: Run, options: Mapping[str, Any]) -> None:
    """Delete the Pod, or `resource` and `name`, with the DeleteOptions in `options`."""
    resource, name, namespace = _target(run, options)
    await run.node.api.client.delete(resource, name, namespace=namespace, options=options.get("options"))


def _target(run: Run, options: Mapping[str, Any]) -> tuple[resources.Resource, str, str]:
    resource = resources.named(options.get("resource", "pods"))
    return resource, options.get("name", POD), run.namespace if resource.namespaced else ""


STEPS: Mapping[str, Step] = {
    "until": wait_for_pod,
    "untilGone": wait_for_removal,
    "untilEvent": wait_for_event,
    "status": observe_status,
    "events": observe_events,
    "logs": observe_logs,
    "exec": observe_exec,
    "create": create,
    "patch": patch,
    "delete": delete,
}


async def run_scenarios(
    node: Node,
    scenarios: Sequence[Scenario],
    *,
    parallel: int = 12,
    steps: Mapping[str, Step] = STEPS,
    variables: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Run at most `parallel` scenarios at a time, with additional variables. Return their observations by name."""
    slots = asyncio.Semaphore(parallel)

    async def run_in_slot(scenario: Scenario) -> Any:
        async with slots:
            return await _run_scenario(node, scenario, steps, variables or {})

    async with asyncio.TaskGroup() as group:
        tasks = {scenario.name: group.create_task(run_in_slot(scenario)) for scenario in scenarios}
    return {name: task.result() for name, task in tasks.items()}


def namespace_of(scenario: Scenario) -> str:
    return f"scenario-{hashlib.sha256(scenario.name.encode()).hexdigest()[:8]}"


async def _run_scenario(node: Node, scenario: Scenario, steps: Mapping[str, Step], more: Mapping[str, str]) -> Any:
    run = Run(node, namespace_of(scenario))
    run.directory.mkdir(parents=True)
    variables = {
        "$DIRECTORY": str(run.directory),
        "$HOST_DIRECTORY": str(node.host.directory),
        "$CGROUP_ROOT": node.host.cgroup_root,
        "$NAMESPACE": run.namespace,
        **more,
    }
    scenario_input = substituted(scenario.input, {**variables, "$NODE_IP": node.host.gateway})
    metadata = {"name": POD, **scenario_input.get("pod", {}).get("metadata", {})}
    pods = (
        [{**scenario_input["pod"], "kind": "Pod", "apiVersion": "v1", "metadata": metadata}]
        if "pod" in scenario_input
        else []
    )
    preparation = [
        {"create": body} for body in (*_namespace_objects(run.namespace), *scenario_input.get("objects", ()), *pods)
    ]
    observed: dict[str, Any] = {}
    async with _watching(run, metadata["name"]):
        for step in [*preparation, *scenario_input["steps"]]:
            (kind,) = step.keys() - {"as"}
            try:
                async with asyncio.timeout(STEP_SECONDS):
                    result = await steps[kind](run, step[kind])
            except (TimeoutError, AssertionError, ApiError) as error:
                observed["failed step"] = _failure(run, step, error)
                log.warning("%s did not finish with %s: %s", scenario.name, node.side, observed["failed step"])
                break
            if result is not None:
                name = step.get("as", kind)
                assert name not in observed, f"{scenario.name} observes {name} twice; name the step with `as`"
                observed[name] = result
    await node.api.client.delete_collection(resources.PODS, namespace=run.namespace)
    return normalized(observed, variables, node.host.gateway)


def _namespace_objects(namespace: str) -> list[Object]:
    """Return a namespace and the objects that controllers would create in it."""
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "CA"}},
    ]


def _failure(run: Run, step: Object, error: Exception) -> str:
    status = run.pods.versions[-1].get("status") if run.pods.versions else None
    return f"{json.dumps(step)[:300]}: {error!r}; status {status}; Events {event_lines(run.events.versions)}"


@contextlib.asynccontextmanager
async def _watching(run: Run, pod: str) -> AsyncIterator[None]:
    async def follow(history: History, resource: str, selector: str, opened: asyncio.Event) -> None:
        async for event in run.node.api.client.watch(
            resources.named(resource), namespace=run.namespace, field_selector=selector, on_open=opened.set
        ):
            if event.type != "BOOKMARK":
                if resource == "events" and run.node.side == "upstream":
                    event.object["message"] = in_current_wording(event.object.get("message", ""))
                history.versions.append(event.object)
                history.deleted = event.type == "DELETED"
                history.changed.set()

    async with contextlib.AsyncExitStack() as stack:
        for history, resource, selector in (
            (run.pods, "pods", f"metadata.name={pod}"),
            (run.events, "events", f"involvedObject.name={pod}"),
        ):
            opened = asyncio.Event()
            watch = asyncio.create_task(follow(history, resource, selector, opened))
            stack.push_async_callback(cancel_and_wait, watch)
            await asyncio.wait_for(opened.wait(), TIMEOUT)
        yield
