"""A fake scheduler and kubelets for a MemoryApi: Pods are bound, run, exit as scripted, and are removed on deletion."""

import asyncio
import datetime as dt
import itertools
from collections.abc import Callable

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from tests.fakes.memory_api import Change, MemoryApi

Script = Callable[[Object], int | None]
"""Returns the exit code of a Pod's containers, or None while they run."""


class HollowCluster:
    def __init__(self, api: MemoryApi, nodes: int = 3, script: Script = lambda pod: None, delay: float = 0.2) -> None:
        self._api, self._script, self._delay = api, script, delay
        self._names = [f"node-{number}" for number in range(1, nodes + 1)]
        self._next = itertools.cycle(self._names)
        self._addresses = itertools.count(1)
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        for name in self._names:
            labels = {"kubernetes.io/hostname": name}
            node = await self._api.create(resources.NODES, {"metadata": {"name": name, "labels": labels}})
            node["status"] = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"pods": "110"}}
            await self._api.update(resources.NODES, node, "status")
        self._api.store.listeners.append(self._on_change)

    def _on_change(self, change: Change) -> None:
        if change.place == "pods" and change.type != "DELETED":
            task = asyncio.get_running_loop().create_task(self._serve(change.entry.namespace, change.entry.name))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _serve(self, namespace: str, name: str) -> None:
        await asyncio.sleep(self._delay)
        pod = self._api.get(resources.PODS, namespace, name)
        if pod is None:
            return
        try:
            await self._step(pod, namespace, name)
        except ApiError:
            await self._serve(namespace, name)  # concurrent write: retry

    async def _step(self, pod: Object, namespace: str, name: str) -> None:
        phase, going = pod["status"]["phase"], bool(pod["metadata"].get("deletionTimestamp"))
        if not pod["spec"].get("nodeName"):
            if not going:
                node = wanted_node(pod) or next(self._next)

                async def bind(old: Object) -> Object:
                    old["spec"]["nodeName"] = node
                    return old

                await self._api.change(resources.PODS, namespace, name, bind, "binding")
            return
        if going:
            if phase not in ("Succeeded", "Failed"):
                await self._report_status(pod, 137)
            elif not pod["metadata"].get("finalizers"):
                await self._api.delete(resources.PODS, namespace, name, {"gracePeriodSeconds": 0})
        elif phase == "Pending":
            await self._report_status(pod, None)
        elif phase == "Running" and (code := self._script(pod)) is not None:
            await self._report_status(pod, code)

    async def _report_status(self, pod: Object, code: int | None) -> None:
        now = format_time(dt.datetime.now(dt.UTC))
        state = {"running": {}} if code is None else {"terminated": {"exitCode": code, "finishedAt": now}}
        pod["status"] |= {
            "phase": "Running" if code is None else "Failed" if code else "Succeeded",
            "conditions": [{"type": "Ready", "status": "True" if code is None else "False", "lastTransitionTime": now}],
            "containerStatuses": [
                {"name": c["name"], "image": c["image"], "imageID": "", "restartCount": 0, "ready": code is None}
                | {"state": state}
                for c in pod["spec"]["containers"]
            ],
        }
        pod["status"].setdefault("startTime", now)
        if not pod["status"].get("podIP"):
            number = next(self._addresses)
            pod["status"]["podIP"] = f"10.1.{number // 250}.{number % 250 + 1}"
            pod["status"]["podIPs"] = [{"ip": pod["status"]["podIP"]}]
        await self._api.update(resources.PODS, pod, "status")


def wanted_node(pod: Object) -> str:
    """Return the Node that a daemon Pod targets."""
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    for term in required.get("nodeSelectorTerms") or ():
        for field in term.get("matchFields") or ():
            return str(field["values"][0])
    return ""
