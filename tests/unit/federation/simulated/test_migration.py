"""Running workloads are promoted to the federation and moved to another cluster without downtime."""

import asyncio
import contextlib
import json
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.data.copies.restic.volumes import Volumes
from cluster.machinery.objects import Object
from federation.api.records.move_request import Request, Settings
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.operations.moves.command import Command
from federation.applications.operations.moves.policies import Mover
from federation.errors import FederateError
from federation.migration.promote import Promoter, Refused
from federation.placement.rendering.render import MANAGED
from tests.federations.simulated.data_history import MOVED, running_application
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.rollout_fleet import stage, staged, workload
from tests.federations.simulated.settling import settle
from tests.federations.templates import DEFINITIONS, WIDGET, stateful_set, widget_definition
from tests.integration.federation.members import config_map, deployment, get
from tests.long_runs import long_run
from tests.waiting import until, until_passes

WEB: list[tuple[Resource, str]] = [(resources.DEPLOYMENTS, "web")]
WHOLE = [*WEB, (resources.SERVICES, "web"), (resources.CONFIG_MAPS, "settings")]


@dataclass
class World:
    federation: ApiClient
    east: ApiClient
    west: ApiClient
    said: list[str] = field(default_factory=list)

    def promoter(self) -> Promoter:
        return Promoter(self.federation, "east", self.east, self.said.append)

    def mover(self, namespace: str, seconds: int = 40, name: str = "web") -> Command:
        request = Request("east", "west", namespace, (f"deployments.apps/{name}",))
        members = {"east": self.east, "west": self.west}
        return Command(self.federation, members.get, request, Settings(timeout_seconds=seconds), None, self.said.append)


@pytest.fixture
async def world(stack) -> World:
    return World(stack.api, **await stack.add_real_members("east", "west", hollow_nodes=2))


async def shop(world: World, namespace: str) -> Object:
    """Create a Deployment, Service and ConfigMap in east, and return the ready Deployment."""
    name = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": {"team": "shop"}}}
    await world.east.create(resources.NAMESPACES, name)

    async def account() -> Any:
        return await get(world.east, resources.SERVICE_ACCOUNTS, "default", namespace)

    await until_passes(account, "the namespace has its account")
    await world.east.create(resources.CONFIG_MAPS, config_map("settings", namespace))
    web = deployment("web", namespace)
    pod = web["spec"]["template"]["spec"]
    pod["containers"][0]["envFrom"] = [{"configMapRef": {"name": "settings"}}]
    await world.east.create(resources.DEPLOYMENTS, web)
    service = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
    head = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": namespace}}
    await world.east.create(resources.SERVICES, {**head, "spec": service})
    return await ready(world.east, namespace)


async def ready(member: ApiClient, namespace: str) -> Object:
    async def check() -> Object | None:
        found = await get(member, resources.DEPLOYMENTS, "web", namespace)
        status = (found or {}).get("status") or {}
        return found if found is not None and status.get("readyReplicas") == found["spec"]["replicas"] else None

    found: Object = await until_passes(check, "the Deployment is ready")
    return found


async def pods(member: ApiClient, namespace: str) -> dict[str, str]:
    """Return the UIDs of non-terminating Pods by name."""
    listed = (await member.list(resources.PODS, namespace=namespace)).get("items") or ()
    return {
        one["metadata"]["name"]: one["metadata"]["uid"]
        for one in listed
        if not one["metadata"].get("deletionTimestamp")
    }


async def ready_pods(member: ApiClient, namespace: str) -> int:
    listed = (await member.list(resources.PODS, namespace=namespace)).get("items") or ()
    return sum(
        any(c["type"] == "Ready" and c["status"] == "True" for c in (one.get("status") or {}).get("conditions") or ())
        for one in listed
        if not one["metadata"].get("deletionTimestamp")
    )


async def policies(world: World, namespace: str) -> dict[str, Object]:
    listed = (await world.federation.list(PROPAGATION_POLICIES, namespace=namespace))["items"]
    return {policy["metadata"]["name"]: policy["spec"] for policy in listed}


async def cordon(member: ApiClient, *, unschedulable: bool) -> None:
    for node in (await member.list(resources.NODES))["items"]:
        await member.patch(resources.NODES, node["metadata"]["name"], {"spec": {"unschedulable": unschedulable}})


async def test_workload_is_promoted_without_restart_and_moved_without_downtime(world: World) -> None:
    before = await shop(world, "whole")
    running = await pods(world.east, "whole")
    assert len(running) == 2

    promotion = await world.promoter().plan(WEB, "whole")
    assert promotion.namespace_template is not None
    assert [one.ref.kind for one in promotion.objects] == ["ConfigMap", "Service", "Deployment"]
    assert await get(world.federation, resources.NAMESPACES, "whole") is None  # nothing has been written yet
    await world.promoter().execute(promotion, 40)

    after = await ready(world.east, "whole")
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert after["spec"] == before["spec"]
    assert after["metadata"]["labels"][MANAGED] == "true"
    assert await pods(world.east, "whole") == running
    assert "Deployment.apps whole/web is adopted in east, unchanged." in world.said
    template = await get(world.federation, resources.SERVICES, "web", "whole")
    assert template is not None
    assert template["spec"]["clusterIP"] == "0.0.0.0"
    for resource, name in WHOLE:
        assert await get(world.west, resource, name, "whole") is None
    with pytest.raises(Refused, match="is already federated"):
        await world.promoter().plan(WEB, "whole")

    least = 2

    async def count() -> None:
        nonlocal least
        while True:
            least = min(least, await ready_pods(world.east, "whole") + await ready_pods(world.west, "whole"))
            await asyncio.sleep(0.02)

    counting = asyncio.create_task(count())
    summary = await world.mover("whole").move()
    counting.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await counting
    assert (least, len(summary["objects"])) == (2, 3)
    assert "Deployment.apps whole/web is ready in west." in world.said
    assert (await ready(world.west, "whole"))["spec"]["replicas"] == 2
    for resource, name in WHOLE:
        assert await get(world.east, resource, name, "whole") is None
        assert await get(world.west, resource, name, "whole") is not None


async def test_cluster_scoped_object_is_promoted_and_stays_in_place(world: World) -> None:
    roles = resources.named("clusterroles.rbac.authorization.k8s.io")
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
    head = {"apiVersion": roles.api_version, "kind": roles.kind, "metadata": {"name": "looks"}}
    before = await world.east.create(roles, {**head, "rules": [rule]})
    with pytest.raises(Refused, match="objects separately"):
        await world.promoter().plan([(roles, "looks"), *WEB], "whole")
    plan = await world.promoter().plan([(roles, "looks")], "default")
    assert plan.lines()[-1] == "ClusterPropagationPolicy clusterrole-looks-parts: keeps them in east"
    await world.promoter().execute(plan, 40)
    after = await world.east.get(roles, "looks")
    assert (after["metadata"]["uid"], after["metadata"]["labels"]) == (before["metadata"]["uid"], {MANAGED: "true"})
    assert await world.federation.get(roles, "looks")
    assert await get(world.west, roles, "looks") is None
    with pytest.raises(Refused, match="change the cluster in its ClusterPropagationPolicy"):
        await Mover(world.federation).plan([(roles, "looks")], "default", "east", "west", leave_data=False)


@pytest.mark.parametrize("is_interrupted", [pytest.param(False, marks=long_run), True])
async def test_move_is_rolled_back_if_the_target_is_not_ready(world: World, stack, is_interrupted: bool) -> None:
    await shop(world, "stuck")
    await world.promoter().execute(await world.promoter().plan(WEB, "stuck"), 40)
    running, before = await pods(world.east, "stuck"), await policies(world, "stuck")
    await cordon(world.west, unschedulable=True)
    if is_interrupted:
        with pytest.raises(TimeoutError):
            await killed_after(2, world.mover("stuck", 3).move())
        await stack.stop_manager()
        await stack.start_manager()
    with pytest.raises(FederateError, match=r"(?s)was rolled back.*not ready in west"):
        await world.mover("stuck", 3).move()
    assert await policies(world, "stuck") == before

    async def back() -> bool:
        gone = await get(world.west, resources.DEPLOYMENTS, "web", "stuck") is None
        return gone and await get(world.west, resources.CONFIG_MAPS, "settings", "stuck") is None

    await until_passes(back, "west has nothing of it")
    await cordon(world.west, unschedulable=False)
    assert await pods(world.east, "stuck") == running


async def test_a_workload_whose_name_ends_like_the_policy_of_parts_is_a_workload(world: World) -> None:
    await shop(world, "cars")
    await world.east.create(resources.DEPLOYMENTS, deployment("auto-parts", "cars"))
    await world.east.create(resources.DEPLOYMENTS, deployment("web-parts", "cars"))
    await asyncio.sleep(2)
    for name in ("auto-parts", "web"):
        await world.promoter().execute(await world.promoter().plan([(resources.DEPLOYMENTS, name)], "cars"), 40)

    await world.mover("cars", name="auto-parts").move(dry_run=True)

    assert "Deployment.apps cars/auto-parts: ready in west, then removed from east" in world.said
    with pytest.raises(Refused, match="belongs to deployment-web"):
        await world.promoter().plan([(resources.DEPLOYMENTS, "web-parts")], "cars")


async def test_rejected_promotion_reports_why_and_changes_nothing(world: World) -> None:
    await shop(world, "refused")
    [replica_set] = (await world.east.list(resources.named("replicasets.apps"), namespace="refused"))["items"]
    cases = [
        ((resources.DEPLOYMENTS, "other"), 'east has no deployments.apps "other"'),
        ((resources.named("replicasets.apps"), replica_set["metadata"]["name"]), "Deployment web controls it"),
        ((resources.PODS, next(iter(await pods(world.east, "refused")))), "controls it: promote the owner instead"),
        ((resources.SERVICE_ACCOUNTS, "default"), "does not propagate it"),
    ]
    for wanted, why in cases:
        with pytest.raises(Refused, match=why):
            await world.promoter().plan([wanted], "refused")
    assert await get(world.federation, resources.NAMESPACES, "refused") is None


async def test_promotion_is_rolled_back_after_a_conflict(world: World) -> None:
    await shop(world, "conflict")
    promoter = world.promoter()
    plan = await promoter.plan(WEB, "conflict")
    # The object changes between the dry run and the adoption.
    change = {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": "registry.test/web:2"}]}}}}
    await world.east.patch(resources.DEPLOYMENTS, "web", change, namespace="conflict", patch_type="strategic")
    await ready(world.east, "conflict")
    with pytest.raises(Refused, match=r"Conflict.*all changes were rolled back"):
        await promoter.execute(plan, 40)
    for resource, name in WHOLE:
        assert await get(world.federation, resource, name, "conflict") is None
        existing = await get(world.east, resource, name, "conflict")
        assert existing is not None
        assert MANAGED not in (existing["metadata"].get("labels") or {})
    assert not (await world.federation.list(PROPAGATION_POLICIES, namespace="conflict"))["items"]
    # Promoting its current state succeeds.
    await world.promoter().execute(await world.promoter().plan(WEB, "conflict"), 40)
    assert "registry.test/web:2" in json.dumps(await get(world.federation, resources.DEPLOYMENTS, "web", "conflict"))


async def test_interrupted_migration_resumes_when_rerun(world: World) -> None:
    await shop(world, "killed")
    running = await pods(world.east, "killed")
    for seconds in (0.03, 0.1, 0.2, 0.4):
        with contextlib.suppress(TimeoutError, Refused):
            plan = await world.promoter().plan(WEB, "killed")
            await killed_after(seconds, world.promoter().execute(plan, 40))
    with contextlib.suppress(Refused):  # expected if nothing is left to do
        await world.promoter().execute(await world.promoter().plan(WEB, "killed"), 40)

    async def is_adopted() -> bool:
        found = [await world.east.get(resource, name, namespace="killed") for resource, name in WHOLE]
        return all(one["metadata"]["labels"][MANAGED] == "true" for one in found)

    await until_passes(is_adopted, "east's objects are adopted")
    for resource, name in WHOLE:
        assert await get(world.west, resource, name, "killed") is None
    assert await pods(world.east, "killed") == running

    with pytest.raises(TimeoutError):
        await killed_after(0.1, world.mover("killed").move())
    await ready(world.west, "killed")

    async def left() -> bool:
        return not any([await get(world.east, resource, name, "killed") for resource, name in WHOLE])

    await until_passes(left, "east has nothing of it")


async def killed_after(seconds: float, work: Coroutine[Any, Any, None]) -> None:
    """Cancel the work after a delay, which stops it without cleanup. Raises TimeoutError."""
    task = asyncio.ensure_future(work)
    done, _ = await asyncio.wait({task}, timeout=seconds)
    if not done:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        raise TimeoutError
    await task


@pytest.mark.parametrize("kind", ["statefulsets.apps", "widgets.db.test"])
async def test_a_workload_with_claims_moves_without_them_only_on_request(world: World, kind: str) -> None:
    await world.federation.create(DEFINITIONS, widget_definition("db.test"))
    await asyncio.sleep(5)
    widget = {**WIDGET, "apiVersion": "db.test/v1", "spec": {"storage": {"size": "1Gi"}}}
    widgets = Resource("db.test", "v1", "widgets", "Widget", True)
    resource, obj = (widgets, widget) if kind == widgets.qualified else (resources.named(kind), stateful_set("one", 1))
    await world.federation.create(resource, obj, namespace="default")
    await asyncio.sleep(20)
    members = {"east": world.east, "west": world.west}

    async def holders() -> list[str]:
        return [name for name, member in members.items() if await get(member, resource, "one", "default")]

    async def move(*, leave_data: bool) -> None:
        request = Request(source, target, "default", (f"{kind}/one",), leave_data=leave_data)
        await Command(world.federation, members.get, request, Settings(), None, world.said.append).move()

    [source] = await holders()
    [target] = members.keys() - {source}
    with pytest.raises((FederateError, Refused), match="--leave-data"):
        await move(leave_data=False)
    await move(leave_data=True)
    await asyncio.sleep(20)
    assert await holders() == [target]


async def test_a_move_that_would_empty_a_stage_is_refused(stack) -> None:
    for name in ("east", "west"):
        await stack.add(name)
    await stack.start_manager()
    await stack.wait_phase("east", "west")
    api, mover = Objects(stack.api), Mover(stack.api)
    await api.put(staged("web", stage("production", "east", approval="Manual")))
    await api.put(workload("Deployment", "web", replicas=2))
    await settle()

    with pytest.raises(Refused, match="east has the only copy in stage production"):
        await mover.plan(WEB, "default", "east", "west", leave_data=False)
    assert (await mover.plan(WEB, "default", "west", "east", leave_data=False)).policies


@long_run
async def test_a_source_that_is_lost_during_a_copy_ends_the_move_and_fails_over(tmp_path, monkeypatch) -> None:
    async with running_application(tmp_path) as history:

        async def go_silent(*_) -> None:
            monkeypatch.undo()
            await history.lose_power()
            await asyncio.Event().wait()

        monkeypatch.setattr(Volumes, "restore", go_silent)
        with pytest.raises(FederateError, match=r"(?s)was rolled back.*east has not responded since"):
            await history.commands.command("east", "west", objects=MOVED, seconds=60).move()
        await until(lambda: history.sites["west"].has_database, "the failover", timeout=300)
        history.check()
