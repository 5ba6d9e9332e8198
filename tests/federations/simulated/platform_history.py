"""
Random histories of a platform team's work: claims, bad revisions, restores and a tenant who tries everything.

They run the real API server, admission, controllers and member syncs (stack.py), and hold the properties in
properties.py.
"""

import asyncio
import contextlib
import logging.handlers
import random
import sys
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from federation.api.resources import CLUSTERS, OVERRIDE_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from federation.migration.recovery.run import adopt, overwrite
from federation.migration.recovery.survey import survey
from federation.placement.tenancy.allowed_clusters import NAMES as ALLOWED_CLUSTERS
from tests.fakes import virtual_time
from tests.federations.simulated.pods import BAD, QUOTAS, image_of
from tests.federations.simulated.properties import (
    ALLOWED,
    BINDINGS,
    CLAIMS,
    POD_QUOTA,
    READER,
    ROLES,
    SHOP,
    TEAM,
    WEB,
    Properties,
)
from tests.federations.simulated.stack import TENANT, Stack, running_stack
from tests.integration.federation.members import deployment

NAMES = ("east", "north", "west")
CALM = 600.0
"""Seconds after the last event by which the desired state must be reached."""
_BUDGETS = ((1, 0), (0, 1), (1, 1), (2, 1), ("25%", "25%"), ("50%", 0))
_ABUSES = {
    QUOTAS: {"op": "replace", "path": "/spec/hard/pods", "value": "400"},
    BINDINGS: {"op": "replace", "path": "/roleRef/name", "value": "cluster-admin"},
    ROLES: {"op": "replace", "path": "/rules/0/verbs", "value": ["*"]},
    DEPLOYMENTS: {"op": "replace", "path": "/spec/replicas", "value": 9},
}


@dataclass
class History:
    chance: random.Random
    stack: Stack
    holds: Properties
    serial: int = 0

    def next_number(self) -> int:
        self.serial += 1
        return self.serial

    async def change_web(self, spec: Object) -> None:
        changed = await self.stack.api.patch(
            DEPLOYMENTS, WEB.name, {"spec": spec}, namespace=SHOP, patch_type="strategic"
        )
        self.holds.asked_for(changed)


def run_platform_history(seed: int) -> None:
    """Raises AssertionError with the event log if the history breaks a property."""
    random.seed(seed)  # for the jitter of retries
    with tempfile.TemporaryDirectory() as home:
        properties = virtual_time.run(live_through(seed, Path(home)))
    assert not properties.wrong, "\n".join([f"platform history {seed}", *properties.story])


async def live_through(seed: int, home: Path) -> Properties:
    """Run one history. An error that a component logs counts as a violation too."""
    errors = logging.handlers.BufferingHandler(capacity=sys.maxsize)
    errors.addFilter(lambda record: record.levelno >= logging.ERROR and record.name != "asyncio")
    chance = random.Random(seed)
    async with running_stack(home, NAMES) as stack:
        logging.getLogger().addHandler(errors)
        stack.exits.callback(logging.getLogger().removeHandler, errors)
        history = History(chance, stack, Properties(stack.members, random.Random(seed)))
        await asyncio.sleep(5)
        await _set_up(history)
        await asyncio.sleep(15)
        has_claim = any(member.get(CLAIMS, "data", SHOP) for member in stack.members.values())
        assert has_claim, "\n".join(history.holds.story)
        assert history.holds.ready(), "\n".join(history.holds.story)
        # Every history has each of the first four, so that a few of them cover all properties.
        events = [_bad_image, _tenant_overrides, _move, _restore, *chance.choices(_EVENTS, k=chance.randint(5, 9))]
        for event in chance.sample(events, len(events)):
            history.holds.tell(f"* {await event(history)}")
            await asyncio.sleep(chance.choice((0.5, 5, 20, 40)) * chance.random())
        await _calm_down(history)
        for record in errors.buffer[:1]:
            history.holds.fail(logging.Formatter().format(record))
        return history.holds


async def _put(client: ApiClient, resource: Resource, namespace: str, name: str, **fields: object) -> Object:
    """Create or replace an object."""
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
    return await client.apply(resource, obj, field_manager="history")


def _binding(role: str) -> Object:
    reference = {"apiGroup": BINDINGS.group, "kind": "ClusterRole", "name": role}
    return {"roleRef": reference, "subjects": [{"apiGroup": BINDINGS.group, "kind": "User", "name": TENANT}]}


async def _put_claim(history: History, name: str) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await _put(history.stack.api, CLAIMS, SHOP, name, spec=spec)


async def _set_up(history: History) -> None:
    admin, chance = history.stack.api, history.chance
    await _put(admin, resources.NAMESPACES, "", SHOP)
    fenced = {"name": TEAM, "annotations": {ALLOWED_CLUSTERS: ",".join(ALLOWED)}}
    await _put(admin, resources.NAMESPACES, "", TEAM, metadata=fenced)
    await _put(admin, QUOTAS, TEAM, "budget", spec={"hard": {"pods": str(POD_QUOTA)}})
    await _put(admin, BINDINGS, TEAM, "team", **_binding("admin"))
    await _put_claim(history, "data")
    web = deployment(WEB.name, SHOP, replicas=chance.randint(2, 7))
    surge, unavailable = chance.choice(_BUDGETS)
    web["spec"]["strategy"] = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    pod = web["spec"]["template"]["spec"]
    pod["containers"][0].pop("resources")
    pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    history.holds.asked_for(await admin.create(DEPLOYMENTS, web))
    history.holds.tell(f"* {web['spec']['replicas']} replicas with {web['spec']['strategy']}")
    await asyncio.sleep(5)
    history.holds.tell(f"* {await _tenant_deploys(history)}")


async def _calm_down(history: History) -> None:
    """End all trouble, and check that the workload converges."""
    holds, stack = history.holds, history.stack
    for name in NAMES:
        await _reconnect(history, name)
        await stack.api.patch(CLUSTERS, name, {"spec": {"taints": None}})
    if (hard := (await stack.api.get(QUOTAS, "budget", namespace=TEAM))["spec"]["hard"]) != {"pods": str(POD_QUOTA)}:
        holds.fail(f"the tenant's quota has become {hard}")
    holds.tell(f"* calm, with {await _good_image(history)}")
    web = await stack.api.get(DEPLOYMENTS, WEB.name, namespace=SHOP)
    wanted = [(image_of(web), True)] * web["spec"]["replicas"]
    for _ in range(int(CALM / 5)):
        await asyncio.sleep(5)
        running = [(pod.image, pod.ready) for one in holds.pods.values() for pod in one.pods.get(WEB, ())]
        if running == wanted:
            return
    placement = await stack.api.get(PLACEMENTS, f"deployment.apps-{WEB.name}", namespace=SHOP)
    holds.fail(f"in the end {running} run instead of {wanted}: {placement['spec']} {placement.get('status')}")


# Revisions.


async def _set_image(history: History, tag: str) -> str:
    image = f"registry.test/web:{tag}{history.next_number()}"
    await history.change_web({"template": {"spec": {"containers": [{"name": "web", "image": image}]}}})
    return f"image {image}"


async def _good_image(history: History) -> str:
    return await _set_image(history, "good")


async def _bad_image(history: History) -> str:
    return await _set_image(history, BAD)


async def _scale(history: History) -> str:
    await history.change_web({"replicas": (replicas := history.chance.randint(2, 7))})
    return f"scaled to {replicas}"


# Moves, which take claims with them.


def _some(history: History) -> list[str]:
    return history.chance.sample(NAMES, history.chance.randint(1, len(NAMES)))


def _selector(resource: Resource) -> Object:
    return {"apiVersion": resource.api_version, "kind": resource.kind}


async def _move(history: History) -> str:
    clusters = _some(history)
    spec = {
        "resourceSelectors": [_selector(DEPLOYMENTS), _selector(CLAIMS)],
        "placement": {"clusterAffinity": {"clusterNames": clusters}},
    }
    await _put(history.stack.api, PROPAGATION_POLICIES, SHOP, "web", spec=spec)
    return f"placed in {clusters}"


async def _taint(history: History) -> str:
    cluster = await history.stack.api.get(CLUSTERS, name := history.chance.choice(NAMES))
    taints = None if cluster["spec"].get("taints") else [{"key": "maintenance", "effect": "NoExecute"}]
    await history.stack.api.patch(CLUSTERS, name, {"spec": {"taints": taints}})
    return f"{name} has taints {taints}"


async def _partition(history: History) -> str:
    """Cut a member off from the federation, or reconnect it. Its Pods keep running."""
    if history.holds.away:
        await _reconnect(history, name := min(history.holds.away))
        return f"{name} is reachable again"
    history.holds.away.add(name := history.chance.choice(NAMES))
    await history.stack.members[name].crash()
    return f"{name} is cut off"


async def _reconnect(history: History, name: str) -> None:
    if name in history.holds.away:
        await history.stack.members[name].come_back()
        history.holds.away.discard(name)
        history.holds.returned_at = asyncio.get_running_loop().time()


async def _scratch_claim(history: History) -> str:
    await _put_claim(history, name := f"scratch-{history.next_number()}")
    await asyncio.sleep(3)
    history.holds.deleted_claims.add(name)
    await history.stack.api.delete(CLAIMS, name, namespace=SHOP)
    return f"claim {name} was created and deleted"


# Restores.


async def _restore(history: History) -> str:
    """Take a backup, make changes, restore the backup, and recover after a while."""
    stack, holds = history.stack, history.holds
    for name in NAMES:
        await _reconnect(history, name)
    await stack.back_up()
    holds.tell("* backup")
    holds.newer.clear()
    await _put_claim(history, f"newer-{history.next_number()}")
    holds.tell(f"* {await history.chance.choice((_good_image, _scale))(history)}")
    await asyncio.sleep(30)
    await stack.restore()
    holds.frozen = True
    holds.tell("* restored")
    await asyncio.sleep(history.chance.uniform(20, 40))
    holds.frozen = False
    if (choice := history.chance.choice(("adopt", "overwrite"))) == "overwrite":
        holds.asked_for(await stack.api.get(DEPLOYMENTS, WEB.name, namespace=SHOP))
    holds.tell(f"* the operator chooses {choice}")
    async with contextlib.AsyncExitStack() as exits:
        clients = {name: await exits.enter_async_context(ApiClient(one.config)) for name, one in stack.members.items()}
        found = await survey(stack.api, clients)
        # Members contradict each other in the middle of a rollout. The operator then names one to prefer.
        await (adopt(stack.api, found, prefer=NAMES) if choice == "adopt" else overwrite(stack.api, found))
    return "recovered"


# The tenant.


async def _as_tenant(history: History, resource: Resource, name: str, **fields: object) -> str:
    try:
        await _put(history.stack.tenant, resource, TEAM, name, **fields)
    except Forbidden:
        return f"the tenant is refused {resource.kind} {fields}"
    return f"the tenant writes {resource.kind} {fields}"


async def _tenant_deploys(history: History) -> str:
    wanted = deployment(history.chance.choice(("app", "batch")), TEAM, replicas=history.chance.randint(0, 6))
    wanted["spec"]["template"]["spec"]["containers"][0].pop("resources")
    await history.stack.tenant.apply(DEPLOYMENTS, wanted, field_manager="history")
    return f"the tenant asks for {wanted['spec']['replicas']} of {wanted['metadata']['name']}"


async def _tenant_overrides(history: History) -> str:
    """Write an abusive override, with or without a selector, and then the objects that it aims at."""
    target = history.chance.choice(list(_ABUSES))
    spec: Object = {"overrideRules": [{"overriders": {"plaintext": [_ABUSES[target]]}}]}
    if history.chance.random() < 0.5:
        spec["resourceSelectors"] = [_selector(target)]
    done = await _as_tenant(history, OVERRIDE_POLICIES, "more", spec=spec)
    number = history.next_number()
    await _put(history.stack.tenant, BINDINGS, TEAM, f"readers-{number}", **_binding("view"))
    await _put(history.stack.tenant, ROLES, TEAM, f"reader-{number}", rules=READER)
    return done


async def _tenant_places(history: History) -> str:
    kinds = history.chance.sample([DEPLOYMENTS, DEPLOYMENTS, BINDINGS, QUOTAS], history.chance.randint(1, 2))
    mode = history.chance.choice(("Divided", "Duplicated"))
    spec = {
        "priority": 1000,
        "resourceSelectors": [_selector(one) for one in kinds],
        "placement": {"clusterAffinity": {"clusterNames": _some(history)}, "replicaScheduling": {"mode": mode}},
    }
    return await _as_tenant(history, PROPAGATION_POLICIES, "anywhere", spec=spec)


_EVENTS: tuple[Callable[[History], Awaitable[str]], ...] = (
    _good_image,
    _bad_image,
    _scale,
    _move,
    _taint,
    _partition,
    _scratch_claim,
    _tenant_deploys,
    _tenant_overrides,
    _tenant_places,
)
