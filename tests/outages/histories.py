"""Draws and runs histories: ordinary work on several applications, an event of the cluster, and a fault for each."""

import asyncio
import contextlib
import random
import re
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

from cluster.api.resources import NODES, PODS
from cluster.machinery.objects import controller_of, is_being_deleted, is_ready, name_of
from cluster.notifications.tracking import is_due
from cluster.problems import Problem, Severity
from tests.fakes import virtual_time
from tests.outages.applications import Application, pod_spec
from tests.outages.cluster import WORKERS, Cluster, running_cluster
from tests.outages.events import FAULTS, HARMLESS

SENT_WITHIN = 90
_WARNED_WITHIN = 360
_RESTARTS_FORGOTTEN = 1900
_SHOWS_EVIDENCE = re.compile(r"kubectl (describe|get|events|logs) ")


class Plan(NamedTuple):
    """The history of one application."""

    kind: str
    replicas: int
    work: Sequence[str] = ()
    fault: str = ""


def draw(seed: int) -> tuple[list[Plan], str]:
    chance, plans = random.Random(seed), []
    for fault in chance.sample(sorted(FAULTS), 8):
        kind = chance.choice(sorted(FAULTS[fault].kinds))
        work = chance.sample([name for name, (kinds, _) in HARMLESS.items() if kind in kinds], chance.randrange(4))
        plans.append(Plan(kind, chance.randint(1, 3), work, fault))
    return plans, chance.choice(sorted(CLUSTER_EVENTS))


def run_history(plans: Sequence[Plan], event: str = "") -> list[str]:
    """Return the story. Raises AssertionError, or a group of them, with the story as a note."""

    async def run(folder: Path) -> list[str]:
        async with running_cluster(folder) as cluster:
            apps = [Application(cluster, f"app-{number}", *plan[:2]) for number, plan in enumerate(plans)]
            async with quiet(cluster):
                await asyncio.gather(*map(_work, apps, plans))
            if event:
                cluster.note(event)
                await CLUSTER_EVENTS[event](cluster, apps)
                await asyncio.gather(*map(_recover, apps))
            await asyncio.gather(
                *(_suffer(app, plan.fault) for app, plan in zip(apps, plans, strict=True) if plan.fault)
            )
            return cluster.story

    with tempfile.TemporaryDirectory() as folder:
        return virtual_time.run(run(Path(folder)))


def _of_workloads(cluster: Cluster) -> list[Problem]:
    """The others say, for example, that the cluster has no receiver and no backups."""
    return [each for each in cluster.problems if each.check in ("workloads", "jobs", "unbound claims", "routes")]


@contextlib.asynccontextmanager
async def quiet(cluster: Cluster) -> AsyncIterator[None]:
    """Fail if a problem of an application is even shown during the block."""

    async def watch() -> None:
        while True:
            assert not _of_workloads(cluster), f"ordinary work has caused {_of_workloads(cluster)}"
            await asyncio.sleep(1)

    async with asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(watch())
        yield
        watching.cancel()


async def _work(app: Application, plan: Plan) -> None:
    await app.create_namespace()
    await app.install(pod_spec())
    await app.wait_whole()
    for name in plan.work:
        app.cluster.note(f"{app.namespace}, {app.kind}: {name}")
        await HARMLESS[name][1](app)
        await app.wait_whole(1500)
    if plan.fault and plan.work:  # the faults have their times for an application that starts and stops quickly
        await app.update(pod_spec())
        await app.wait_whole()


def _own(app: Application) -> list[Problem]:
    return [each for each in _of_workloads(app.cluster) if each.about.namespace == app.namespace]


def _message_for(cluster: Cluster, problem: Problem) -> Problem | None:
    """Return the problem that has been sent for this one: itself, or its cause."""
    if not problem.is_explained:
        return problem if is_due(problem, time.time()) else None
    causes = (each for each in cluster.problems if each.about == problem.caused_by and each is not problem)
    return next(filter(None, (_message_for(cluster, each) for each in causes)), None)


async def expect_message(app: Application, cause: str, unnoticed: float = 0.0) -> Problem:
    """Wait for the message about a fault, which must come in time if the application is down."""
    began, serving_at = time.time(), time.time()
    while True:
        await asyncio.sleep(2)
        found = (each for each in _own(app) if each.cause == cause and each.about.name == app.name)
        if sent := next(filter(None, (_message_for(app.cluster, each) for each in found)), None):
            return sent
        wrong = [each for each in app.cluster.sent(app.namespace) if each in _own(app) and each.cause != cause]
        assert not wrong, f"{app.namespace} has the cause {cause}, but this was sent: {wrong}"
        if any(is_ready(pod) and not is_being_deleted(pod) for pod in await app.pods()):
            serving_at = time.time()
        assert time.time() - serving_at < SENT_WITHIN + unnoticed, f"{app.namespace} is down, and {cause} was not sent"
        assert time.time() - began < _WARNED_WITHIN + unnoticed, f"{app.namespace}: {cause} was not sent"


async def _suffer(app: Application, name: str) -> None:
    fault, cluster = FAULTS[name], app.cluster
    cluster.note(f"{app.namespace}, {app.kind}: {name}")
    await fault.inject(app)
    problem = await expect_message(app, fault.cause, fault.unnoticed)
    for _ in range(30):  # it stays, and stays the only message
        await asyncio.sleep(2)
        messages = {_message_for(cluster, each) for each in _own(app)} - {None}
        assert len(messages) == 1 or name == "memory leak", f"{app.namespace} has the messages {messages}"
    problem = next(iter(messages), problem)
    if not problem.command.startswith("kubectl logs "):  # these nodes serve no logs
        await cluster.run_command(problem.command)
    if _SHOWS_EVIDENCE.match(problem.command):
        await fault.repair(app)
        await _follow_advice(app)
    await _recover(app)


async def _follow_advice(app: Application) -> None:
    """A StatefulSet keeps a broken Pod when its template is corrected, and the problem must then say so."""
    await asyncio.sleep(10)
    for problem in _own(app):
        if problem.command.startswith("kubectl delete pod/"):
            await app.cluster.run_command(problem.command)


async def _recover(app: Application) -> None:
    await app.wait_whole()
    lasting = "ApplicationRestarting"
    await app.cluster.until(40, lambda: all(each.reason == lasting for each in _own(app)), f"{app.namespace} is well")
    await app.cluster.until(_RESTARTS_FORGOTTEN, lambda: not _own(app), f"{app.namespace} has no problem")


async def _on(node: str, apps: Sequence[Application]) -> list[Application]:
    return [app for app in apps if any(pod["spec"].get("nodeName") == node for pod in await app.pods())]


async def _drain(cluster: Cluster, node: str) -> None:
    await cluster.run_command(f"kubectl cordon {node}")
    for pod in (await cluster.client.list(PODS, field_selector=f"spec.nodeName={node}"))["items"]:
        if (controller_of(pod) or {}).get("kind") not in (None, "DaemonSet"):
            await cluster.client.delete(PODS, name_of(pod), namespace=pod["metadata"]["namespace"])


async def _reboot_after_drain(cluster: Cluster, apps: Sequence[Application]) -> None:
    for app in await _on(WORKERS[0], [app for app in apps if app.kind == "Pod"]):  # no drain moves a bare Pod
        await app.update(pod_spec(nodeSelector={"kubernetes.io/hostname": WORKERS[1]}))
        await app.wait_whole()
    async with quiet(cluster):
        await _drain(cluster, WORKERS[0])
        await asyncio.sleep(120)
        cluster.stop(WORKERS[0])
        await asyncio.sleep(120)
        cluster.boot(WORKERS[0])
        await asyncio.sleep(30)
        await cluster.client.patch(NODES, WORKERS[0], {"spec": {"unschedulable": False}})
        await asyncio.gather(*(app.wait_whole() for app in apps))


async def _forget_a_cordon(cluster: Cluster, apps: Sequence[Application]) -> None:
    database = Application(cluster, "database", "StatefulSet", 1)
    await _work(database, Plan(database.kind, 1))
    [pod] = await database.pods()
    async with quiet(cluster):
        await _drain(cluster, pod["spec"]["nodeName"])
        await asyncio.sleep(800)
    problem = await expect_message(database, "NodeCordoned", unnoticed=100)
    await cluster.run_command(problem.command)
    await _recover(database)


async def _kill_a_node(cluster: Cluster, apps: Sequence[Application]) -> None:
    node = (await apps[0].pods())[0]["spec"]["nodeName"]
    affected = [app for app in await _on(node, apps) if app.kind != "DaemonSet"]
    is_any_down = any([{pod["spec"]["nodeName"] for pod in await app.pods()} == {node} for app in affected])
    cluster.stop(node)
    await asyncio.sleep(SENT_WITHIN - 5)
    messages = {await expect_message(app, "NodeDown", unnoticed=-SENT_WITHIN + 5) for app in affected}
    assert {(each.reason, each.about.name) for each in messages} <= {("KubeNodeNotReady", node)}
    assert all((each.severity is Severity.CRITICAL) == is_any_down for each in messages)
    await asyncio.sleep(120)
    assert not [each for app in apps for each in cluster.sent(app.namespace) if each in _own(app)]
    cluster.boot(node)


async def _add_a_node(cluster: Cluster, apps: Sequence[Application]) -> None:
    async with quiet(cluster):
        cluster.boot("new")
        await asyncio.sleep(120)
        cluster.stop("new")
        await cluster.client.delete(NODES, "new")
        await asyncio.sleep(120)


async def _stop_the_scheduler(cluster: Cluster, apps: Sequence[Application]) -> None:
    cluster.stop("scheduler")
    app = Application(cluster, "unscheduled", "Deployment", 1)
    await app.create_namespace()
    await app.install(pod_spec())
    await expect_message(app, "NoScheduler")
    cluster.start_scheduler()
    await _recover(app)


CLUSTER_EVENTS = {
    "reboot after a drain": _reboot_after_drain,
    "forgotten cordon": _forget_a_cordon,
    "dead node": _kill_a_node,
    "new node": _add_a_node,
    "no scheduler": _stop_the_scheduler,
}
