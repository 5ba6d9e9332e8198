"""The steps of storage scenarios, in addition to those of tests/compare/node/runner.py."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any

import aiohttp
import grpc

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.kubelet.csi.driver import NodeCapability
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import Invalid
from tests.compare.node.kubelets import Node
from tests.compare.node.observations import matches
from tests.compare.node.runner import STEP_SECONDS, STEPS, Run, Step
from tests.compare.storage import observations
from tests.compare.storage.driver import ScriptedDriver
from tests.waiting import cancel_and_wait, until

ATTACHMENTS = "volumeattachments.storage.k8s.io"
CSI_NODES = "csinodes.storage.k8s.io"
_WATCHED = ("pods", "persistentvolumeclaims", "persistentvolumes", "nodes", "events", ATTACHMENTS, CSI_NODES)
_ALWAYS_OBSERVED = ("FailedMount", "FailedMapVolume", "VolumeResizeFailed", "FileSystemResizeFailed")
"""Reasons of Events that are compared even if the scenario does not wait for them."""


class Storage:
    """The drivers of all scenarios on a node, and a cache of the objects that they wait for."""

    def __init__(self, node: Node, restarting_scenarios: int) -> None:
        self._node, self._client = node, node.api.client
        self._caches = {name: Informer(self._client, resources.named(name)) for name in _WATCHED}
        self._drivers: dict[str, ScriptedDriver] = {}
        # Upstream's kubelet loses updates of the Node's annotation when drivers register at the same time.
        self._registration_turn = asyncio.Lock() if node.side == "upstream" else contextlib.nullcontext()
        self._restart = asyncio.Barrier(max(restarting_scenarios, 1))

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Mapping[str, Step]]:
        """Run the caches and the attacher, and provide the steps."""
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            stack.push_async_callback(self._stop_drivers)
            tasks = [group.create_task(loop()) for loop in (self._attach, *(c.run for c in self._caches.values()))]
            for cache in self._caches.values():
                await cache.wait_synced()
            yield {
                **STEPS,
                "startDriver": self.start_driver,
                "stopDriver": self.stop_driver,
                "script": self.script,
                "untilCall": self.wait_for_call,
                "untilRegistered": self.wait_for_registration,
                "untilObject": self.wait_for_object,
                "untilVolumes": self.wait_for_volumes,
                "untilReleased": self.wait_for_release,
                "killKubelet": self.kill_kubelet,
                "startKubelet": self.start_kubelet,
                "registration": self.observe_registration,
                "snapshot": self.observe_objects,
                "events": self.observe_events,
                "usage": self.observe_usage,
                "refusals": self.observe_refusals,
                "csiNode": self.observe_csi_node,
            }
            for task in tasks:
                await cancel_and_wait(task)

    async def _stop_drivers(self) -> None:
        for driver in self._drivers.values():
            await driver.serving.aclose()
            await asyncio.to_thread(driver.detach_devices)

    async def _attach(self) -> None:
        while True:
            for attachment in self._caches[ATTACHMENTS].list():
                if driver := self._drivers.get(attachment["spec"]["attacher"]):
                    with contextlib.suppress(Invalid):  # the cache still had an earlier attachment
                        await driver.reconcile_attachment(self._client, attachment)
            await asyncio.sleep(0.1)

    def _driver(self, run: Run) -> ScriptedDriver:
        return self._drivers.setdefault(run.namespace, ScriptedDriver(self._node.root_directory, name=run.namespace))

    # --- drivers ---

    async def start_driver(self, run: Run, options: Mapping[str, Any]) -> None:
        """Serve the driver's sockets. The options are fields of DirectoryDriver."""
        driver = self._driver(run)
        driver.told.clear()
        for name, value in options.items():
            setattr(driver, name, tuple(NodeCapability[word] for word in value) if name == "abilities" else value)
        async with self._registration_turn:
            await driver.serving.enter_async_context(driver.running())
            await _until(lambda: driver.told or "NodeGetInfo" in driver.held, "a registration status")

    async def stop_driver(self, run: Run, _: Any) -> None:
        """Abort the calls in progress and remove the sockets. Mounts remain."""
        async with self._registration_turn:
            await self._driver(run).serving.aclose()
            await self.wait_for_registration(run, expected=False)

    async def script(self, run: Run, actions: Mapping[str, str]) -> None:
        """Set how methods behave: `hold`, `succeed`, a status code, or `once CODE`."""
        driver = self._driver(run)
        driver.reached.clear()
        for method, action in actions.items():
            driver.failures.pop(method, None)
            if method in driver.held:
                driver.held.pop(method).set()
            if action == "hold":
                driver.held[method] = asyncio.Event()
            elif action.startswith("once "):
                driver.next_failures[method] = grpc.StatusCode[action.removeprefix("once ")]
            elif action != "succeed":
                driver.failures[method] = grpc.StatusCode[action]

    # --- the kubelet, which all scenarios with these steps restart together ---

    async def kill_kubelet(self, *_: Any) -> None:
        await self._together(self._node.kubelet.kill)

    async def start_kubelet(self, *_: Any) -> None:
        await self._together(self._node.kubelet.start)

    async def _together(self, action: Callable[[], None]) -> None:
        if await self._restart.wait() == 0:
            await asyncio.to_thread(action)
        await self._restart.wait()

    # --- waiting ---

    async def wait_for_call(self, run: Run, method: str) -> None:
        """Wait for a call since the last `script` step."""
        await _until(lambda: method in self._driver(run).reached, f"a call of {method}")

    async def wait_for_registration(self, run: Run, expected: bool) -> None:
        def is_listed() -> tuple[bool, bool]:
            csi_node = self._caches[CSI_NODES].get(Key("", self._node.name)) or {}
            return _entry_of(csi_node, run) is not None, "nodeID" in self._node_state(run, self._node.name)

        driver = self._driver(run)
        await _until(
            lambda: is_listed() == (expected, expected) and (not expected or "" in driver.told),
            f"registered={expected}",
        )

    async def wait_for_object(self, run: Run, options: Mapping[str, Any]) -> None:
        """Wait until `resource` and `name` match `pattern`, or are gone if it is None."""
        resource, pattern = options["resource"], options["pattern"]

        def has_state() -> bool:
            candidates = _owned(run, resource, self._caches[resource].list())
            named = [obj for obj in candidates if matches(options["name"], obj["metadata"]["name"])]
            return not named if pattern is None else any(matches(pattern, obj) for obj in named)

        await _until(has_state, f"{options}")

    async def wait_for_volumes(self, run: Run, options: Mapping[str, Any]) -> None:
        """Wait until `node` lists these numbers of `volumesInUse` and `volumesAttached`."""
        counts, name = {k: v for k, v in options.items() if k != "node"}, options.get("node", self._node.name)
        await _until(
            lambda: all(len(self._node_state(run, name).get(k, ())) == v for k, v in counts.items()), f"{counts}"
        )

    async def wait_for_release(self, run: Run, _: Any) -> None:
        """Wait until no volume is mounted, in use or attached."""
        driver = self._driver(run)
        await _until(lambda: not driver.published and not driver.staged, "the driver's volumes to be unmounted")
        await self.wait_for_object(run, {"resource": ATTACHMENTS, "name": "*", "pattern": None})
        await self.wait_for_volumes(run, {"volumesInUse": 0, "volumesAttached": 0})

    def _node_state(self, run: Run, name: str) -> Object:
        return observations.node_state(self._caches["nodes"].get(Key("", name)) or {"metadata": {}}, run.namespace)

    # --- observing ---

    async def observe_registration(self, run: Run, _: Any) -> list[str]:
        """Observe the first registration status that the kubelet sends."""
        driver = self._driver(run)
        return (await _until(lambda: driver.told, "a registration status"))[:1]

    async def observe_refusals(self, run: Run, _: Any) -> list[str]:
        """Observe only the calls that came in the wrong order."""
        return sorted(set(self._driver(run).refusals))

    async def observe_csi_node(self, *_: Any) -> Object:
        csi_node = await self._client.get(resources.named(CSI_NODES), self._node.name)
        return {**observations.object_state(csi_node), "spec": None}

    async def observe_objects(self, run: Run, option: str | None) -> Object:
        """Observe the scenario's objects, and the driver's calls since the last snapshot unless `without calls`."""

        async def listed(name: str) -> list[Object]:
            resource = resources.named(name)
            page = await self._client.list(resource, namespace=run.namespace if resource.namespaced else "")
            return _owned(run, name, page["items"])

        def by_name(objects: Sequence[Object], state: Callable[[Object], Object]) -> Object:
            return {obj["metadata"]["name"]: state(obj) for obj in objects}

        driver = self._driver(run)
        return {
            "calls": None if option == "without calls" else observations.take_calls(driver),
            "refusedCalls": sorted(set(driver.refusals)),
            "pods": by_name(await listed("pods"), observations.pod_state),
            "claims": by_name(await listed("persistentvolumeclaims"), observations.object_state),
            "volumes": by_name(await listed("persistentvolumes"), observations.object_state),
            "nodes": by_name(await listed("nodes"), lambda node: observations.node_state(node, run.namespace)),
            "csiNode": _entry_of(await self._client.get(resources.named(CSI_NODES), self._node.name), run),
            "attachments": {
                f"{attachment['spec']['source']['persistentVolumeName']} on {attachment['spec']['nodeName']}": (
                    observations.object_state(attachment)
                )
                for attachment in await listed(ATTACHMENTS)
            },
        }

    async def observe_events(self, run: Run, patterns: Sequence[Object]) -> Object:
        """Wait for an Event for each pattern. Observe those, and the kubelet's failures. `Started` only waits."""

        def events() -> list[Object]:
            return _owned(run, "events", self._caches["events"].list())

        await _until(lambda: matches(list(patterns), events()), f"Events like {patterns}")
        return observations.event_state(
            event
            for event in events()
            if event["reason"] in _ALWAYS_OBSERVED
            or (event["reason"] != "Started" and any(matches(pattern, event) for pattern in patterns))
        )

    async def observe_usage(self, run: Run, names: Sequence[str]) -> Object:
        """Observe the usage of the volumes other than `scratch`, once the named ones are reported."""

        async def usage() -> Object | None:
            async with session.get(f"{self._node.url}/stats/summary", ssl=False) as response:
                volumes = observations.volume_usage(await response.json() if response.ok else {}, run.namespace)
            is_complete = volumes.keys() >= set(names)
            return {"volumes": {name: volumes[name] for name in volumes.keys() - {"scratch"}}} if is_complete else None

        async with aiohttp.ClientSession() as session:
            return await until(usage, f"the usage of {names}", STEP_SECONDS, interval=1.0)


def _owned(run: Run, resource: str, objects: Sequence[Object]) -> list[Object]:
    """Return the objects that belong to a scenario. Nodes belong to all."""
    if resource == ATTACHMENTS:
        return [obj for obj in objects if obj["spec"]["attacher"] == run.namespace]
    if resource == "nodes":
        return list(objects)
    subjects = ((obj, obj.get("involvedObject") or obj["metadata"]) for obj in objects)
    return [obj for obj, about in subjects if (about.get("namespace") or about["name"]).startswith(run.namespace)]


def _entry_of(csi_node: Object, run: Run) -> Object | None:
    entries = (csi_node.get("spec") or {}).get("drivers") or ()
    return next((entry for entry in entries if entry["name"] == run.namespace), None)


async def _until(condition: Callable[[], Any], what: str) -> Any:
    return await until(condition, what, STEP_SECONDS, interval=0.1)
