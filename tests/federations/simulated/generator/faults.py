"""The events in which a site, a node, the bucket or the federation fails. None waits for its end, so they overlap."""

import asyncio
import contextlib

from cluster.api.resources import NAMESPACES, PODS, SECRETS
from cluster.data.leases import maintenance
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.applications.description.spec import secret_name
from tests.federations.simulated.data_applications import in_namespace, stateful_set
from tests.federations.simulated.data_sites import CLAIM, FEDERATION, NAME, NAMESPACE
from tests.federations.simulated.generator.changes import operate_on_data
from tests.federations.simulated.generator.ledger import numbers_of
from tests.federations.simulated.generator.world import LASTING, WRONG_CLOCK, World
from tests.federations.simulated.windows import Window

# Sites.


async def partition(world: World, name: str, seconds: str, bucket: str) -> None:
    await world.outage(world.site(name), seconds, "link", *["bucket"] * (bucket == "bucket"))


async def api_outage(world: World, name: str, seconds: str) -> None:
    await world.outage(world.site(name), seconds, "api")


async def power_loss(world: World, name: str, seconds: str) -> None:
    await world.outage(world.site(name), seconds, "power")


async def standby_outage(world: World, seconds: str, part: str) -> None:
    await world.outage(world.site("standby"), seconds, part)


async def announced_reboot(world: World, seconds: str) -> None:
    """Announce maintenance, as `provision os-update` does."""
    name, has_maintenance = world.story.owner, world.ledger.has_maintenance
    with contextlib.suppress(ApiError, TimeoutError):
        async with asyncio.timeout(10):
            if announcement := await maintenance.announce(world.clients[name], "test", "a reboot", 120):
                await maintenance.wait_received(world.clients[name], announcement)
                if not world.story.status["operation"]:
                    has_maintenance.add(name)
                    asyncio.get_running_loop().call_later(100, has_maintenance.discard, name)
                await power_loss(world, name, seconds)


async def windows(world: World, *names: str) -> None:
    """Open the windows of these sites, or of two, together. Each reboots when it may, and closes at the repair."""

    async def maintain(window: Window) -> None:
        while window.refusal and not world.is_repaired.is_set():  # noqa: ASYNC110
            await asyncio.sleep(1)
        if not window.refusal:
            has_other = any(not other.refusal for other in both if other is not window)
            is_remembered = not (world.has_snapshot or world.unrecovered)
            world.expect(not (has_other and is_remembered), "two sites may reboot together")
            world.tell(f"* the window reboots {window.site.name}")
            await power_loss(world, window.site.name, "30")
            await asyncio.sleep(40)
        window.close()

    for window in (both := [Window(world.sites[name]) for name in names or ("east", "west")]):
        window.open()
        world.tell(f"* the window of {window.site.name} opens")
        world.lasting.append(asyncio.create_task(maintain(window)))


async def upgrade_member(world: World, name: str, seconds: str) -> None:
    """Restart the control plane, and then the kubelet and the runtime of each node."""

    async def upgrade() -> None:
        await world.outage(site, seconds, "api")
        await site.restart("controller")
        await asyncio.sleep(int(seconds))
        for node in list(site.machines):
            await world.node_fault(node, "runtime", "2")
            await world.node_fault(node, "kubelet", str(pause := min(8, int(seconds))))
            await asyncio.sleep(pause)

    world.tell(f"$ provision upgrade {(site := world.site(name)).name}")
    world.faults.append(asyncio.create_task(upgrade()))


async def slow_member(world: World, name: str, seconds: str, latency: str) -> None:
    behaves = (site := world.site(name)).member.behaves
    world.set_for_a_while(f"{latency} s for each request to {site.name}", seconds, behaves, "latency", float(latency))


async def slow_member_without_bucket(world: World, seconds: str, latency: str) -> None:
    """Either fault alone leaves the nodes a quick way to renew their lease."""
    await slow_member(world, "east", seconds, latency)
    await absent_bucket(world, seconds)


async def wrong_clock(world: World, name: str, error: str, seconds: str) -> None:
    site, world.story.has_wrong_clocks = world.site(name), True
    world.set_for_a_while(f"{WRONG_CLOCK} of {error} s in {site.name}", seconds, site, "clock_error", int(error))


async def idle(world: World, seconds: str) -> None:
    world.set_for_a_while(f"no writes in {world.owner.name}", seconds, world.owner, "is_idle", value=True)


async def changing_files(world: World, seconds: str) -> None:
    """Backups that read the claim in place are inconsistent meanwhile."""
    world.set_for_a_while("files change while they are read", seconds, world.history.bucket, "changing_claims", {CLAIM})


async def crash(world: World, program: str, name: str = "owner") -> None:
    site = world.site(name)
    world.tell(f"* the {program} crashes" + f" in {site.name}" * (program != "federation"))
    if program != "federation":
        await site.restart(program)
    elif world.story.has_federation:
        await world.history.restart()


async def cut_route(world: World, route: str, name: str, seconds: str) -> None:
    """Fail the route between only two parties."""
    site, cut_off = world.site(name), world.bucket.cut_off_nodes
    if route in ("federation-site", "site-bucket"):
        await world.outage(site, seconds, "link" if route == "federation-site" else "bucket")
    elif route == "site-site":
        world.set_for_a_while(f"{site.name} without replication", seconds, site, "has_peers", value=False)
    elif route == "federation-bucket":
        cut_off.add(FEDERATION)
        world.for_a_while("the federation without bucket", seconds, lambda: cut_off.discard(FEDERATION))
    else:
        await world.node_fault("any", "API server" if route == "node-api" else "bucket", seconds)


# Nodes and disks.


async def drain(world: World, name: str, seconds: str) -> None:
    site, name = world.node(name)
    await world.node_fault(name, "new Pods", seconds)
    world.predictions.changes()
    for process in list(site.machines[name].processes.values()) if site.has_api else ():
        site.nodes.delete(PODS, process.pod)


async def full_disk(world: World, seconds: str) -> None:
    world.bucket.full_nodes.add(name := world.site("standby").name)
    world.for_a_while(f"a full disk in {name}", seconds, lambda: world.bucket.full_nodes.discard(name))


async def crowd_standby(world: World, free: str) -> None:
    """Another tenant leaves only this many CPUs on each node of the standby."""
    nodes, pods = (site := world.site("standby")).nodes, []
    if nodes.is_crowded:
        return
    container = {"name": "other", "image": "other", "resources": {"requests": {"cpu": str(32 - int(free))}}}
    nodes.create(NAMESPACES, {"name": "others"})
    for node in site.machines:
        spec = {"nodeName": node, "containers": [container]}
        pods.append(nodes.create(PODS, {"name": node, "namespace": "others"}, spec=spec))

    def end() -> None:
        for pod in pods:
            nodes.delete(PODS, pod)

    world.for_a_while(f"{free} free CPUs on each node of {site.name}", LASTING, end)


async def take_name(world: World) -> None:
    """Someone creates another StatefulSet with the database's name in the standby."""
    site, (kind, other) = world.site("standby"), stateful_set(NAME, replicas=0)
    site.member.put(kind, other := in_namespace(kind, other))
    world.for_a_while("another StatefulSet in the standby", LASTING, lambda: site.nodes.delete(kind, other))


async def replace_claim(world: World, place: str, name: str, then: str) -> None:
    """Lose a claim of the application, of a replica or of the warm standby. The owner may follow the advice."""
    is_owner, present = (site := world.site(place)) is world.owner, site.claims()
    kept = {claim for each in world.story.status["unmergedWrites"] for claim in each["claims"] if not is_owner}
    used = [claim for claim in present if "-before-" not in claim and (len(present[claim]) > 15 or not is_owner)]
    used = [claim for claim in used if name in ("any", claim) and claim not in kept]
    if not used or site.name not in world.reachable():
        return
    world.tell(f"* {site.name} loses claim {(name := world.chance.choice(used))}")
    world.predictions.changes()
    world.ledger.destroys(site, name)
    if is_owner:
        world.predictions.destroys(name)
    site.destroy_volume(name)
    world.needs_notice(35)
    if is_owner and then != "nothing":
        await asyncio.sleep(world.chance.choice((8, 25)))
        namespace = world.shape.namespace_of(name)
        if then == "restore":
            await operate_on_data(world, "restore", namespace, type="Restore")
        elif site is world.owner and not world.story.status["operation"]:
            await operate_on_data(world, f"use --cluster {site.name}", namespace, type="Declare", to=site.name)


async def lose_volume(world: World) -> None:
    await replace_claim(world, "owner", CLAIM, "nothing")


# The bucket.


async def slow_bucket(world: World, seconds: str, latency: str) -> None:
    title = f"{latency} s for each request to the bucket"
    world.set_for_a_while(title, seconds, world.bucket, "latency", float(latency))


async def flaky_bucket(world: World) -> None:
    world.tell("* from now on, 2 % of the requests for leases fail")
    world.bucket.failure_rate = 0.02


async def absent_bucket(world: World, seconds: str) -> None:
    world.set_for_a_while("an outage of the bucket", seconds, world.bucket, "is_down", value=True)


async def read_only_bucket(world: World, seconds: str) -> None:
    world.set_for_a_while("a bucket that rejects writes", seconds, world.bucket, "is_read_only", value=True)


async def abandon_lock(world: World, seconds: str) -> None:
    world.bucket.abandon_lock()
    world.for_a_while("a lock of a lost client", seconds, world.bucket.remove_abandoned_locks)


async def damage_backup(world: World) -> None:
    """Damage the newest backup once, if there is an earlier one."""
    wanted = {"record", f"origin={world.story.status['origin']}", f"schedule={world.history.schedule}"}
    records = [each.tags for each in world.bucket.snapshots() if wanted <= {*each.tags}]
    records = [tags for tags in records if "unrelated=true" not in tags]
    records = [tags for tags in records if any(tag.startswith("claim=") for tag in tags)]  # the first one is empty
    if len(records) > 1 and not world.predictions.has_hidden_damage:
        world.tell("* the newest backup is damaged")
        for snapshot in world.bucket.snapshots():
            snapshot.is_damaged |= bool(numbers_of(snapshot)) and snapshot.id in " ".join(records[-1])
        world.predictions.has_hidden_damage = True
        world.ledger.loses_copies()


# The federation.


async def federation_outage(world: World, seconds: str, how: str) -> None:
    """Its controller manager `stops`, or `sleeps` and continues with what it knew. An `upgrade` also stops its API."""
    stack, story = world.stack, world.story

    async def end() -> None:
        if how == "upgrade":
            await stack.start_apiserver()
        if how == "sleeps":
            stack.wake_manager()
        else:
            await stack.start_manager()
        story.has_federation = world.has_api = True

    if story.has_federation and not (how == "upgrade" and world.is_secret_missing):
        story.has_federation, world.has_api = False, how != "upgrade"
        if how == "sleeps":
            stack.suspend_manager()
        else:
            await (stack.stop() if how == "upgrade" else stack.stop_manager())
        world.for_a_while(f"an outage of the federation ({how})", seconds, end)


async def lockout(world: World, seconds: str) -> None:
    """`east` is healthy, but rejects the federation's token."""
    story, behaves = world.story, world.sites["east"].member.behaves
    if not story.has_federation or world.is_secret_missing or "east" not in world.members:
        return

    def set_lockout(is_on: bool) -> None:
        behaves.rejects_issued_tokens = world.is_secret_missing = is_on
        story.has_credential = not is_on

    set_lockout(True)
    world.for_a_while("east rejecting the federation's token", seconds, lambda: set_lockout(False))


async def missing_credential(world: World, which: str, seconds: str) -> None:
    """The Secret of the `member` or the `repository` is deleted and created again."""
    api, story = world.stack.api, world.story
    if not story.has_federation or world.is_secret_missing or "east" not in world.members:
        return
    repository = secret_name(NAMESPACE) if world.shape.deployed else "repository"
    namespace, name = (SYSTEM_NAMESPACE, "cluster-east") if which == "member" else (NAMESPACE, repository)
    secret, kept = await api.get(SECRETS, name, namespace=namespace), ("name", "namespace", "labels", "annotations")
    secret["metadata"] = {field: value for field, value in secret["metadata"].items() if field in kept}

    async def end() -> None:
        await api.apply(SECRETS, secret, field_manager="history")
        world.is_secret_missing, story.has_credential = False, True

    await api.delete(SECRETS, name, namespace=namespace)
    world.is_secret_missing, story.has_credential = True, which != "member"
    world.for_a_while(f"the federation without Secret {name}", seconds, end)
