"""The events in which the owner changes the application. Without a fault, it is Protected again after each."""

import asyncio
import contextlib
import datetime as dt
from collections.abc import Sequence
from functools import partial

from cluster.api.resources import NAMESPACES, PODS, SECRETS
from cluster.clock import utc_now
from cluster.data.applications.workloads import mounted_claims
from cluster.data.kinds import CLAIMS, RETENTION_SCOPE, SCHEDULES, WHOLE_HISTORY
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY
from cluster.machinery.objects import Key, annotations_of, name_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time
from federation.api.resources import PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.command.keys.holders import encoded, read_holders
from federation.applications.command.keys.replacement import KeyReplacer
from federation.applications.operations.deletions.record import Deletion
from federation.errors import FederateError
from federation.host.data import operate
from federation.host.deletions import find_deletion, list_deletions, restore
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_applications import in_namespace
from tests.federations.simulated.data_protection import change_spec
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE, QUORUM, Site, workload_of
from tests.federations.simulated.generator.shapes import MAX_REPLICAS
from tests.federations.simulated.generator.world import World

RESTORE_SECONDS = 300
RETURN_SECONDS = 150
"""How long the owner waits for the end of a turn."""
KEEP_SECONDS = 40
"""How long the deletion of a reinstall is kept."""
EDITS = {
    "limit": {"failover": {"data": {"maxAgeSeconds": 1}}},
    "clusters": {"placement": {"clusterAffinities": [{"affinityName": "only", "clusterNames": ["west"]}]}},
    "no_failover": {"failover": None},
    "bucket": {"repository": {"url": "s3:https://elsewhere.test/backups"}},
    "no_policy": None,
    "no_schedule": None,
}


async def _apply(world: World, title: str) -> None:
    world.predictions.changes()
    world.history.manifests = world.shape.manifests()
    must_succeed = world.is_quiet and not world.story.has_faults
    is_applied = await world.run(f"helm upgrade: {title}", world.history.apply_manifests())
    world.expect(is_applied or not must_succeed, "without a fault, an upgrade is refused")
    world.needs_notice(10)


async def patch_schedule(world: World, title: str, **patch: object) -> None:
    patching = world.stack.tenant.patch(SCHEDULES, world.history.schedule, patch, namespace=NAMESPACE)
    await world.run(f"kubectl patch backupschedule: {title}", patching)


async def edit_derived(world: World, what: str) -> None:
    """Edit or delete the policy or the schedule of a spec. The federation reverts that, and the application stays."""
    api, kind = world.stack.api, SCHEDULES if what in ("bucket", "no_schedule") else PROPAGATION_POLICIES
    if world.story.has_faults or not await world.until(lambda: world.is_quiet, 100):
        return
    before, owner = (await api.get(kind, NAMESPACE, namespace=NAMESPACE))["spec"], world.owner
    world.tell(f"$ kubectl: {what} in the {kind.kind}")
    if spec := EDITS[what]:
        await api.patch(kind, NAMESPACE, {"spec": spec}, namespace=NAMESPACE)
    else:
        await api.delete(kind, NAMESPACE, namespace=NAMESPACE)
    world.predictions.changes()
    await asyncio.sleep(15)
    after = (await api.get(kind, NAMESPACE, namespace=NAMESPACE))["spec"]
    world.expect(after == before and world.owner is owner, f"{before} has become {after}")
    for deletion in () if spec else await list_deletions(api):
        await restore(api, deletion, world.tell)


async def scale(world: World, by_hand: str) -> None:
    """The owner may `delete` the claims that a scale-down has left."""
    shape, predictions = world.shape, world.predictions
    shape.replicas = shape.replicas % MAX_REPLICAS + 1
    await _apply(world, f"{shape.replicas} replicas")
    claims = [f"{volume}-{NAME}-1" for volume in ("data", "log")]
    if shape.replicas > 1:
        predictions.given_up.difference_update(claims)
    elif shape.when_scaled == "Delete":
        predictions.gives_up(claims)
    elif by_hand == "delete":
        await asyncio.sleep(5)
        if world.owner.name in world.reachable() and not world.owner.member.get(PODS, f"{NAME}-1", NAMESPACE):
            world.tell(f"$ kubectl delete pvc {' '.join(claims)}")
            predictions.gives_up(claims)
            for claim in filter(None, map(world.owner.claim, claims)):
                world.owner.nodes.delete(CLAIMS, claim)
            await asyncio.sleep(5)
            known = set(backups(world))
            if not await world.until(lambda: backups(world).keys() - known, 70):
                # If the claim returns before the next backup, it counts as lost, and the operator may restore it.
                world.story.has_faults = True
                world.ledger.destroys(world.owner, claims[0])


async def add_workload(world: World) -> None:
    world.shape.added.append(name := f"queue{len(world.commands)}")
    await _apply(world, f"add {name}")


async def remove_workload(world: World) -> None:
    if not world.shape.added:
        await add_workload(world)
        await asyncio.sleep(world.chance.choice((5, 30, 70)))
    world.predictions.changes()
    deletion = world.stack.tenant.delete(STATEFUL_SETS, name := world.shape.added.pop(), namespace=NAMESPACE)
    world.history.manifests = world.shape.manifests()
    await world.run(f"kubectl delete statefulset {name}", deletion)
    world.predictions.gives_up([f"data-{name}-0"])


async def expand(world: World) -> None:
    """A StatefulSet is orphaned and applied again. It is unprotected in between, so not during a fault."""
    shape = world.shape
    if shape.files:
        shape.files = f"{int(shape.files[:-2]) + 1}Gi"
        await _apply(world, f"expand files to {shape.files}")
    elif not world.story.has_faults and all(command.done() for command in world.commands) and not shape.has_operator:
        world.predictions.changes()
        shape.size, options = f"{int(shape.size[:-2]) + 1}Gi", {"propagationPolicy": "Orphan"}
        deletion = world.stack.tenant.delete(STATEFUL_SETS, NAME, namespace=NAMESPACE, options=options)
        await world.run(f"kubectl delete statefulset {NAME} --cascade=orphan", deletion)
        await asyncio.sleep(1)
        await _apply(world, f"expand the volumes of {NAME} to {shape.size}")
        world.replaced.add(f"StatefulSet {NAME}")
        await asyncio.sleep(10)
    elif claim := world.owner.claim():
        world.tell(f"$ kubectl patch pvc: expand {CLAIM}")
        world.owner.nodes.change(CLAIMS, claim, "spec", resources={"requests": {"storage": "5Gi"}})


async def remove_annotations(world: World) -> None:
    """An operator removes the annotations that it does not know from the claims that the database uses."""
    site, name = world.owner, world.owner.name
    pods = [each.pod for each in site.processes() if workload_of(each.pod) == NAME and name in world.reachable()]
    for claim in filter(None, (site.claim(claim) for pod in pods for claim in mounted_claims(pod).values())):
        if unknown := [key for key in annotations_of(claim) if "kubernetes.io/" not in key]:
            patch = {"metadata": {"annotations": dict.fromkeys(unknown)}}
            patching = world.clients[name].patch(CLAIMS, name_of(claim), patch, namespace=NAMESPACE)
            await world.run(f"kubectl annotate pvc {name_of(claim)}: remove {', '.join(unknown)}", patching)
    world.needs_notice(20)


async def publish(world: World, way: str) -> None:
    """Clients use the new way when it has reached the site."""
    shape, api, twin = world.shape, world.stack.api, world.sites["east"].twin
    if not await world.until(lambda: world.reaches_pods, 100):
        return
    world.tell(f"$ helm upgrade: publish {way}")
    old, shape.published = shape.routes(), "" if way == "nothing" else way
    new, published, shape.published = shape.routes(), shape.published, ""
    for kind, manifest in (each for each in old if each not in new):
        await api.delete(kind, name_of(manifest), namespace=NAMESPACE)
        if twin:
            twin.nodes.delete(kind, in_namespace(kind, manifest))
    await asyncio.sleep(2)
    for kind, manifest in (each for each in new if each not in old):
        await api.apply(kind, in_namespace(kind, manifest), field_manager="helm")
        if any((other, name_of(each)) == (kind, name_of(manifest)) for other, each in old):
            world.replaced.add(f"{kind.kind} {name_of(manifest)}")
        if twin:
            twin.member.put(kind, in_namespace(kind, manifest))
    await world.until(lambda: all(world.owner.member.get(kind, name_of(each), NAMESPACE) for kind, each in new), 60)
    await asyncio.sleep(2)
    shape.published = published
    world.history.manifests = shape.manifests()
    world.needs_notice(45)


async def delete_application(world: World) -> None:
    """A GitOps tool prunes the ProtectedApplication, which must change nothing."""
    deleting = world.stack.api.delete(PROTECTED_APPLICATIONS, world.history.schedule, namespace=NAMESPACE)
    await world.run("kubectl delete protectedapplication", deleting)


# Operations on the data.


def start_operation(world: World, title: str, namespace: str, spec: dict[str, object]) -> asyncio.Task:
    if spec["type"] == "Declare":
        world.ledger.accepts_claims()
        world.predictions.accepts_claims()
    key = Key(namespace, world.story.parts[namespace]["name"])
    return world.run(title, operate(world.stack.tenant, key, spec, lambda _: None))


async def operate_on_data(world: World, title: str, namespace: str = NAMESPACE, **spec: object) -> None:
    command = start_operation(world, f"federate data {title}", namespace, spec)
    await asyncio.wait([command], timeout=world.chance.choice((10, 90, 90)))


async def switch_over(world: World) -> None:
    await operate_on_data(world, f"restore --cluster {(to := world.site('standby').name)}", type="Restore", to=to)


async def go_back(world: World, seconds: str, claim: str) -> None:
    """A user's mistake is undone in `all` claims or in one. The application may be too young for that."""
    at, claims = format_time(utc_now() - dt.timedelta(seconds=int(seconds))), [claim] * (claim != "all")
    if world.history.kubelets is not None and world.chance.random() < 0.5:
        world.tell("* the kubelets delete their routine recovery points")
        world.history.kubelets.give_up_points()
    await operate_on_data(world, f"restore --at {at} {claims}", type="Restore", at=at, claims=claims)


def backups(world: World) -> dict[str, str]:
    """Return the origin of each backup of the database's namespace."""
    records = (dict(tag.partition("=")[::2] for tag in each.tags) for each in world.bucket.snapshots())
    own = f"{world.history.schedule}-"
    return {tags["name"]: tags["origin"] for tags in records if "record" in tags and tags["name"].startswith(own)}


async def limit_history(world: World) -> None:
    """Keep one backup, and move the application. Of earlier origins, only the last files of a claim may stay."""
    metadata, spec = {"annotations": {RETENTION_SCOPE: WHOLE_HISTORY}}, {"retention": {"last": 1}}
    await patch_schedule(world, "keep the last backup of the whole history", metadata=metadata, spec=spec)
    await asyncio.sleep(5)
    origins, claims = set(backups(world).values()), len((owner := world.owner).claims())
    await switch_over(world)
    if world.story.has_faults or not await world.until(lambda: set(backups(world).values()) - origins, 60):
        return
    await asyncio.sleep(5)
    # While its policy is deleted, a schedule has the origin of its namespace, whose backups stay for 35 days.
    origins.discard(owner.member.get(NAMESPACES, NAMESPACE)["metadata"]["uid"])
    left = [name for name, origin in backups(world).items() if origin in origins]
    world.tell(f"  earlier origins have the backups {left}")
    # Files that a move has copied completely need no backup. Claims that are no longer used have not been copied.
    has_left_claims = world.predictions.given_up or (world.shape.replicas == 1 and owner.claim(f"data-{NAME}-1"))
    may_stay = claims * len(origins) if has_left_claims or world.shape.is_replicated else 0
    world.expect(len(left) <= may_stay, f"retention has spared {left}")


async def replace_key(world: World, seconds: str) -> None:
    """Revoke the old key as soon as the command allows that. Later events may happen while it waits."""
    api, key = world.stack.api, dict.fromkeys((KEY_ID, SECRET_KEY), f"key-{len(world.commands)}")
    replacer = KeyReplacer(federation=api, members=world.clients, report=lambda _: None, seconds=200)
    for site in world.sites.values():
        site.nodes.has_heartbeats = True

    async def replace() -> None:
        if not (names := [str(each.secret) for each in await read_holders(api) if each.has_repository]):
            return  # the Secret is deleted, and will return with its key
        world.history.new_key = encoded(key)
        result = await replacer.replace(names, key)
        for old in (each["key"] for each in result["oldKeys"] if each["canBeRevoked"]):
            world.tell(f"* the key {old} is revoked")
            world.bucket.revoked_keys.setdefault(old, 0)

    world.faults.append(command := world.run("federate bucket-keys --replace", replace()))
    await world.until(command.done, int(seconds))


# Deletions.


async def undo_deletion(world: World, what: str, seconds: str) -> None:
    """The federation may restart at any step. Every write that was acknowledged must come back."""
    story, api, is_idle = world.story, world.stack.api, all(command.done() for command in world.commands)
    if (story.has_faults or not is_idle) and not await world.until(lambda: world.is_quiet, 100):
        return
    world.tell(f"$ kubectl delete: the {what}")
    owner, story.is_deleted = world.owner, True
    before = {name: len(numbers) for name, numbers in owner.claims().items() if "-standby" not in name}
    await _delete(world, what)
    await asyncio.sleep(int(seconds))
    deletion = await find_deletion(api, NAMESPACE)
    world.tell(f"$ federate retained restore {NAMESPACE}: {deletion.what}")
    world.commands.append(command := asyncio.create_task(_restore(world, deletion, owner)))
    ended_in: list[Site] = []  # pending maintenance can move the application right after the restore
    command.add_done_callback(lambda _: ended_in.append(world.owner))
    for _ in range(world.chance.choice((0, 1, 3))):
        await asyncio.sleep(world.chance.uniform(0, 4))
        world.tell("* the federation crashes")
        await world.history.restart()
    await asyncio.wait([command], timeout=RESTORE_SECONDS)
    world.expect(command.done(), "the restore has not ended")
    story.check()
    notes = set(command.result()) - {f"{title} was created again, and is left as it is" for title in world.replaced}
    world.expect(not notes, f"the restore has notes: {notes}")
    world.replaced.clear()
    world.expect(not await list_deletions(api), "the deletion is still kept")
    await asyncio.sleep(3)
    story.is_deleted = False
    world.predictions.changes()
    world.expect(owner in (*ended_in, world.owner), f"the deletion was in {owner.name}, and is undone in {story.owner}")
    world.predictions.check_all_writes("after the deletion is undone")
    shorter = {name for name, count in before.items() if len(world.owner.numbers(name)) < count}
    world.expect(shorter <= world.predictions.given_up, f"these claims have not come back: {sorted(shorter)}")


async def _restore(world: World, deletion: Deletion, owner: Site) -> Sequence[str]:
    """If a turn has moved the rest of the application, follow the advice to bring that back first."""
    undo = partial(restore, world.stack.api, deletion, lambda line: world.tell(f"  {line}"))
    try:
        return await undo()
    except FederateError as error:
        if world.owner is owner or "move it back first" not in error.why:
            raise
        world.tell(f"  {error.why}")
    if not await world.until(lambda: world.owner is owner and not world.story.status["operation"], RETURN_SECONDS):
        title = f"federate data restore --cluster {owner.name}"
        await start_operation(world, title, NAMESPACE, {"type": "Restore", "to": owner.name})
    world.tell(f"$ federate retained restore {NAMESPACE}")
    return await undo()


async def _delete(world: World, what: str) -> None:
    api, tenant = world.stack.api, world.stack.tenant
    if what == "namespace":
        await api.delete(NAMESPACES, NAMESPACE)
        world.replaced.clear()
        return
    manifests = [manifest for manifest in world.history.manifests if manifest[0].namespaced]
    workloads = [each for each in manifests if each[0] not in (PROPAGATION_POLICIES, SECRETS, SCHEDULES)]
    workloads = [each for each in workloads if "metadata" in each[1]]
    policies = (await tenant.list(PROPAGATION_POLICIES, namespace=NAMESPACE))["items"]
    chosen = {
        "application": manifests,
        "workloads": workloads,
        "claim": [each for each in manifests if each[0] == CLAIMS] or workloads[:1],
        "policy": [(PROPAGATION_POLICIES, policy) for policy in policies],
    }[what]
    for kind, manifest in world.chance.sample(chosen, len(chosen)):
        with contextlib.suppress(NotFound):
            # The tenant may not delete the policy of `federate protect`, which acts on all kinds.
            name = manifest.get("metadata", {}).get("name", NAME)
            await (api if what == "policy" else tenant).delete(kind, name, namespace=NAMESPACE)
            world.replaced.discard(f"{kind.kind} {name}")
        await asyncio.sleep(world.chance.choice((0, 0, 0.3, 2)))


async def reinstall(world: World, claims: str, seconds: str) -> None:
    """
    Delete all objects and install them again. The owner may `delete` or `keep` the claims that stay behind.

    The owner waits until the commands can reach the Pods. The history outlasts the deletion and the next backup.
    """
    comparison, story, api, east = world.predictions, world.story, world.stack.api, world.sites["east"]
    is_possible = await world.until(lambda: world.reaches_pods, 100)
    if not is_possible or not await world.until(lambda: comparison.is_serving, 30):
        return
    if world.owner is not east or story.status["operation"]:
        return
    keep = {"spec": {"failover": {"data": {"keepDeletedSeconds": KEEP_SECONDS}}}}
    await api.patch(PROPAGATION_POLICIES, NAMESPACE, keep, namespace=NAMESPACE)
    await change_spec(world.history, schedule="@every 30s")
    await asyncio.sleep(5)
    world.tell("$ helm uninstall")
    comparison.changes()
    story.is_deleted, before, objects = True, east.twin.claims().keys(), world.shape.objects()
    for kind, manifest in objects:
        east.twin.nodes.delete(kind, in_namespace(kind, manifest))
        await api.delete(kind, name_of(manifest), namespace=NAMESPACE)
    await asyncio.sleep(int(seconds))
    if claims == "delete":
        world.tell(f"$ kubectl delete pvc {' '.join(left := list(east.twin.claims()))}")
        for site in (east, east.twin):
            for claim in filter(None, map(site.claim, left)):
                site.nodes.delete(CLAIMS, claim)
        await asyncio.sleep(3)
    gone = before - east.twin.claims().keys()
    comparison.gives_up([*gone, *[QUORUM] * (CLAIM in gone)])
    comparison.given_up.clear()
    if CLAIM in gone:
        world.ledger.gives_up_all()
    world.tell("$ helm install")
    for kind, manifest in objects:
        east.twin.member.put(kind, in_namespace(kind, manifest))
        await api.apply(kind, in_namespace(kind, manifest), field_manager="helm")
    story.is_deleted = False
    comparison.changes()
    world.needs_notice(KEEP_SECONDS + 30)
    # The twin has its objects immediately. A federation that stops in this instant could deliver none.
    await world.until(lambda: all(east.member.get(kind, name_of(each), NAMESPACE) for kind, each in objects), 5)
