"""
Random histories of a platform team's work: claims, bad revisions, staged rollouts, Jobs, restores, members that come
and go, and a tenant who tries everything.

They run the real API server, admission, controllers and member syncs (stack.py), and hold the properties in
properties.py, staged_application.py, stored_application.py and published_site.py. `north` is in pull mode.
"""

import asyncio
import contextlib
import logging.handlers
import random
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS, Resource
from cluster.cli_support.notification_test import request_test
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from cluster.notifications.receivers import NAME as RECEIVERS
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, OVERRIDE_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from federation.errors import FederateError
from federation.membership.join import join
from federation.membership.leave import leave
from federation.placement.tenancy.allowed_clusters import NAMES as ALLOWED_CLUSTERS
from federation.placement.workloads import is_finished
from federation.recovery.run import adopt, overwrite
from federation.recovery.survey import survey
from tests.fakes import virtual_time
from tests.fakes.fake_member import FakeMember
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.pods import BAD, JOBS, QUOTAS, image_of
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
from tests.federations.simulated.published_site import ZONE, PublishedSite
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import TENANT, Stack, background, running_stack
from tests.federations.simulated.staged_application import CANARY, StagedApplication, put
from tests.federations.simulated.stored_application import StoredApplication
from tests.integration.federation.members import deployment

NAMES = ("east", "north", "west")
START = 1_800_000_000  # Unix time
CALM = 600.0
"""Seconds after the last event by which the desired state must be reached."""
_BUDGETS = ((1, 0), (0, 1), (1, 1), (2, 1), ("25%", "25%"), ("50%", 0))
_ON_ANY_VOLUMES = {"volumes": "AllowAny"}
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
    staged: StagedApplication
    site: PublishedSite
    stored: StoredApplication
    serial: int = 0

    def follow(self, member: FakeMember) -> None:
        self.holds.follow(member)
        self.staged.follow(member)
        self.stored.follow(member)

    def next_number(self) -> int:
        self.serial += 1
        return self.serial

    async def change_web(self, spec: Object) -> None:
        changed = await self.stack.api.patch(
            DEPLOYMENTS, WEB.name, {"spec": spec}, namespace=SHOP, patch_type="strategic"
        )
        self.holds.asked_for(changed)


Event = Callable[[History], Awaitable[str]]


def run_platform_history(seed: int, script: Sequence[str] = ()) -> None:
    """Run random events, or those that `script` names. Raises AssertionError with the log if a property breaks."""
    with tempfile.TemporaryDirectory() as home, repeatable(seed):
        properties = virtual_time.run(live_through(seed, Path(home), script), START)
    assert not properties.wrong, "\n".join([f"platform history {seed}", *properties.story])


async def live_through(seed: int, home: Path, script: Sequence[str]) -> Properties:
    """Run one history. An error that a component logs counts as a violation too."""
    errors = logging.handlers.BufferingHandler(capacity=sys.maxsize)
    errors.addFilter(lambda record: record.levelno >= logging.ERROR and record.name != "asyncio")
    chance = random.Random(seed)
    async with running_stack(home, NAMES, pulling="north", zone=ZONE) as stack:
        logging.getLogger().addHandler(errors)
        stack.exits.callback(logging.getLogger().removeHandler, errors)
        holds = Properties(random.Random(seed))
        staged, site = StagedApplication(stack.api, holds, chance, seed), PublishedSite(stack, holds, seed)
        history = History(chance, stack, holds, staged, site, StoredApplication(stack.api, holds, seed))
        for member in stack.members.values():
            history.follow(member)
        await stack.exits.enter_async_context(background(history.staged.check_dependencies()))
        await asyncio.sleep(5)
        await _set_up(history)
        holds.tell(f"* {await site.create()}")
        await stack.exits.enter_async_context(background(site.run()))
        await asyncio.sleep(15)
        has_claim = any(member.get(CLAIMS, "data", SHOP) for member in stack.members.values())
        assert has_claim, "\n".join(history.holds.story)
        assert len(history.stored.homes) == 4, history.stored.homes
        assert history.holds.ready(), "\n".join(history.holds.story)
        for name in script:
            holds.tell(f"* {await EVENTS[name](history)}")
            await asyncio.sleep(45)
        if not script:
            await _random_events(history)
            await _test_notifications(history)
            await _calm_down(history)
        for record in errors.buffer[:1]:
            history.holds.fail(logging.Formatter().format(record))
        return history.holds


async def _random_events(history: History) -> None:
    chance = history.chance
    # Every history has the named events, so that a few histories cover all properties.
    names = ["bad image", "tenant overrides", "move", "restore", "staged bad image", "prune", "job"]
    names += chance.choices(list(EVENTS), [name not in _SCRIPTED for name in EVENTS], k=chance.randint(7, 11))
    for name in chance.sample(names, len(names)):
        history.holds.tell(f"* {await EVENTS[name](history)}")
        history.holds.tell(f"* {await history.stored.change(list(NAMES))}")
        await asyncio.sleep(chance.choice((0.5, 5, 20, 40)) * chance.random())
        if chance.random() < 0.4:
            history.holds.tell(f"* {await history.staged.approve()}")


async def _test_notifications(history: History) -> None:
    """`federate notify test` works whatever the events have left broken."""
    api, metadata = history.stack.api, {"name": RECEIVERS, "namespace": SYSTEM_NAMESPACE}
    async with serving() as listener:
        urls = {"webhook": f"{listener.url}/hook"}
        await api.create(
            resources.SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": urls}
        )
        errors = await request_test(api, SYSTEM_NAMESPACE, FederateError)
        await api.delete(resources.SECRETS, RECEIVERS, namespace=SYSTEM_NAMESPACE)
    if errors != {"webhook": ""} or listener.told().count(("firing", "Test", "")) != 1:
        history.holds.fail(f"the test message had the results {errors}, and the webhook got {listener.told()}")


def _binding(role: str) -> Object:
    reference = {"apiGroup": BINDINGS.group, "kind": "ClusterRole", "name": role}
    return {"roleRef": reference, "subjects": [{"apiGroup": BINDINGS.group, "kind": "User", "name": TENANT}]}


async def _put_claim(history: History, name: str) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await put(history.stack.api, CLAIMS, SHOP, name, spec=spec)


async def _set_up(history: History) -> None:
    admin, chance = history.stack.api, history.chance
    await put(admin, resources.NAMESPACES, "", SHOP)
    fenced = {"name": TEAM, "annotations": {ALLOWED_CLUSTERS: ",".join(ALLOWED)}}
    await put(admin, resources.NAMESPACES, "", TEAM, metadata=fenced)
    await put(admin, QUOTAS, TEAM, "budget", spec={"hard": {"pods": str(POD_QUOTA)}})
    await put(admin, BINDINGS, TEAM, "team", **_binding("admin"))
    history.holds.tell(f"* {await history.staged.create()}")
    await history.stored.create()
    anywhere = {"resourceSelectors": [_selector(DEPLOYMENTS) | {"name": WEB.name}], "placement": _ON_ANY_VOLUMES}
    await put(admin, PROPAGATION_POLICIES, SHOP, "web", spec=anywhere)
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
    await stack.wait_phase(*NAMES)
    holds.tell(f"* {await history.staged.repair()}")
    for _ in range(int(CALM / 5)):
        await asyncio.sleep(5)
        if holds.wrong or not (unfinished := await _unfinished(history)):
            return
        await history.staged.approve()
        if await history.staged.has_failed():  # its deadline is shorter than the distrust of a member that returns
            holds.tell(f"* {await history.staged.good_image()}")
    holds.fail(f"in the end, {unfinished}")


async def _unfinished(history: History) -> str:
    holds, api = history.holds, history.stack.api
    web = await api.get(DEPLOYMENTS, WEB.name, namespace=SHOP)
    wanted = [(image_of(web), True)] * web["spec"]["replicas"]
    members = [member for name, member in holds.pods.items() if name not in holds.left]
    if (running := [(pod.image, pod.ready) for member in members for pod in member.pods.get(WEB, ())]) != wanted:
        placement = await api.get(PLACEMENTS, f"deployment.apps-{WEB.name}", namespace=SHOP)
        return f"{running} run instead of {wanted}: {placement['spec']} {placement.get('status')}"
    for job in (await api.list(JOBS, namespace=SHOP))["items"]:
        if not is_finished(job):
            placement = await api.get(PLACEMENTS, f"job.batch-{job['metadata']['name']}", namespace=SHOP)
            return f"a Job has not finished: {job['status']} {placement['spec']} {placement.get('status')}"
    return await history.staged.unfinished()


async def _job(history: History) -> str:
    pod = {"restartPolicy": "Never", "containers": [{"name": "job", "image": "job"}]}
    spec = {"completions": 6, "parallelism": history.chance.randint(1, 3), "template": {"spec": pod}}
    await put(history.stack.api, JOBS, SHOP, name := f"job-{history.next_number()}", spec=spec)
    return f"{name} starts"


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
        "placement": {"clusterAffinity": {"clusterNames": clusters}, **_ON_ANY_VOLUMES},
    }
    await put(history.stack.api, PROPAGATION_POLICIES, SHOP, "web", spec=spec)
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


async def _lose_canary(history: History) -> str:
    history.holds.away.add(CANARY)
    await history.stack.members[CANARY].crash()
    await asyncio.sleep(10)
    return f"{CANARY} is cut off"


async def _join_or_leave(history: History) -> str:
    stack = history.stack
    if guests := stack.members.keys() - {*NAMES, *history.holds.left}:
        history.holds.left.add(name := min(guests))
        await leave(stack.api, name)
        return f"{name} has left"
    history.follow(member := await stack.add_idle_member(f"south-{history.next_number()}"))
    await join(stack.api, member.name, member.config)
    await stack.wait_phase(member.name)
    return f"{member.name} has joined, and {await history.staged.rebalance()}"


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
    holds.tell(f"* {await EVENTS[history.chance.choice(_STAGED_CHANGES)](history)}")
    await asyncio.sleep(20)
    if history.chance.random() < 0.5:
        holds.tell(f"* {await history.staged.approve()}")
    await asyncio.sleep(10)
    await stack.restore()
    holds.frozen = True
    holds.tell("* restored")
    await asyncio.sleep(history.chance.uniform(10, 30))
    holds.frozen = False
    if (choice := history.chance.choice(("adopt", "adopt", "overwrite", "prune"))) != "adopt":
        holds.asked_for(await stack.api.get(DEPLOYMENTS, WEB.name, namespace=SHOP))
    holds.tell(f"* the operator chooses {choice}")
    async with contextlib.AsyncExitStack() as exits:
        members = [member for name, member in stack.members.items() if name not in holds.left]
        clients = {member.name: await exits.enter_async_context(ApiClient(member.config)) for member in members}
        surveyed = await survey(stack.api, clients)
        if choice == "adopt":
            # Members contradict each other in the middle of a rollout. The operator then names one to prefer.
            await adopt(stack.api, surveyed, prefer=history.chance.sample(list(clients), len(clients)))
        else:
            await overwrite(stack.api, surveyed, prune=choice == "prune")
    return "recovered"


# The tenant.


async def _as_tenant(history: History, resource: Resource, name: str, **fields: object) -> str:
    try:
        await put(history.stack.tenant, resource, TEAM, name, **fields)
    except Forbidden:
        return f"the tenant is refused {resource.kind} {fields}"
    return f"the tenant writes {resource.kind} {fields}"


async def _tenant_deploys(history: History, least: int = 0) -> str:
    wanted = deployment(history.chance.choice(("app", "batch")), TEAM, replicas=history.chance.randint(least, 6))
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
    await put(history.stack.tenant, BINDINGS, TEAM, f"readers-{number}", **_binding("view"))
    await put(history.stack.tenant, ROLES, TEAM, f"reader-{number}", rules=READER)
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


async def _tenant_loses_rights(history: History) -> str:
    """For a while, the tenant may still write policies, but no longer the objects that they act on."""
    admin = history.stack.api
    await _tenant_places(history)
    local = {"name": "policies", "namespace": TEAM, "labels": {LOCAL: "true"}}
    rules = [{"apiGroups": [PROPAGATION_POLICIES.group], "resources": ["*"], "verbs": ["*"]}]
    binding = _binding("policies")
    binding["roleRef"]["kind"] = "Role"
    await put(admin, ROLES, TEAM, "policies", metadata=local, rules=rules)
    await put(admin, BINDINGS, TEAM, "policies", metadata=local, **binding)
    await admin.delete(BINDINGS, "team", namespace=TEAM)
    await asyncio.sleep(5)
    with contextlib.suppress(Forbidden):
        spec = {"priority": history.next_number(), "resourceSelectors": [_selector(DEPLOYMENTS)]}
        await put(history.stack.tenant, PROPAGATION_POLICIES, TEAM, "anywhere", spec=spec)
        history.holds.fail("the tenant changed a policy after losing the rights to its objects")
    await put(admin, BINDINGS, TEAM, "team", **_binding("admin"))
    await asyncio.sleep(1)
    return "the tenant had lost its rights"


EVENTS: dict[str, Event] = {
    "good image": _good_image,
    "bad image": _bad_image,
    "scale": _scale,
    "move": _move,
    "job": _job,
    "taint": _taint,
    "partition": _partition,
    "lose canary": _lose_canary,
    "join or leave": _join_or_leave,
    "scratch claim": _scratch_claim,
    "restore": _restore,
    "tenant deploys": _tenant_deploys,
    "tenant exceeds quota": lambda history: _tenant_deploys(history, POD_QUOTA + 1),
    "tenant overrides": _tenant_overrides,
    "tenant places": _tenant_places,
    "tenant loses rights": _tenant_loses_rights,
    "staged image": lambda history: history.staged.good_image(),
    "staged bad image": lambda history: history.staged.bad_image(),
    "staged password": lambda history: history.staged.new_password(),
    "staged override": lambda history: history.staged.override(),
    "overridden password": lambda history: history.staged.override_password(),
    "staged scale": lambda history: history.staged.scale(),
    "staged move": lambda history: history.staged.move(),
    "prune": lambda history: history.staged.prune(),
    "approve": lambda history: history.staged.approve(),
    "rebalance": lambda history: history.staged.rebalance(),
    "lose policy": lambda history: history.staged.lose_policy(),
}
_SCRIPTED = ("restore", "approve", "job", "lose canary", "tenant exceeds quota", "overridden password")
"""The events that are not drawn at random."""
_STAGED_CHANGES = ("staged image", "staged bad image", "staged password", "prune")
