"""The events that end a history and make its last checks: disasters without a command, a repair, and a calm end."""

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator
from types import SimpleNamespace

from cluster.api.storage.replicas import Reason, survival_of
from cluster.clock import utc_now
from cluster.data.backups.isolation.objects import namespace_name
from cluster.data.kinds import CLAIMS, DRILLS, RESTORES, RETAINED_REASON, SCHEDULES
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.timestamps import format_time
from federation.host.retained import delete_retained, list_retained
from federation.membership.fleet import Fleet
from federation.membership.turns import turn_of
from tests.federations.simulated.data_copies import REPLICATED_CLASS
from tests.federations.simulated.data_nodes import EVICTION_SECONDS, GRACE_SECONDS
from tests.federations.simulated.data_sites import NAMESPACE, workload_of
from tests.federations.simulated.generator import commands
from tests.federations.simulated.generator.changes import backups
from tests.federations.simulated.generator.comparison import FAILOVER_SECONDS
from tests.federations.simulated.generator.faults import partition
from tests.federations.simulated.generator.predictions import NOTICE_SECONDS
from tests.federations.simulated.generator.world import LASTING, World

START_SECONDS = 180
"""An application without faults is Protected after this long."""
NODE_SECONDS = 600
"""How long a failover waits for a dead node, or for a better place to continue from."""
RECOVERY_SECONDS = GRACE_SECONDS + NODE_SECONDS + EVICTION_SECONDS
WATCHED_SECONDS = 70
"""How long a history continues after a disaster if nothing was promised, or the application still runs."""
CALM_SECONDS = 20
REPAIR_SECONDS = 240
# The damaged backup stays until retention deletes it, and a standby tries the repository again only later.
_HOLDS_AFTER_REPAIR = {"RepositoryDamaged", "StandbyCannotRestore", "Maintenance", "DrillFailed"}


def _reasons(world: World) -> set[str]:
    """Return those of the holds. A schedule may be too rare for the shape's `max_age`."""
    reasons = {hold["reason"] for part in world.story.parts.values() for hold in part.get("holds", ())}
    return reasons - {"BackupTooOld"} if world.shape.max_age else reasons


async def expect_protected(world: World) -> None:
    def is_protected() -> bool:
        status = world.story.status
        is_too_old = status.get("holds") and not _reasons(world) and not status["operation"]
        return world.predictions.is_ready and (status.get("state") == "Protected" or is_too_old)

    world.expect(await world.until(is_protected, START_SECONDS), "without a fault, it is not Protected")
    world.story.check()


# Disasters. Faults that end by themselves may overlap with one. The status has time to notice those that do not.


@contextlib.asynccontextmanager
async def _disaster(world: World) -> AsyncIterator[None]:
    story, predictions = world.story, world.predictions
    await world.until(lambda: world.is_noticed, 3600)
    if not story.has_faults:
        await expect_protected(world)
    is_protected, story.has_faults = predictions.read_status(), True
    is_busy, world.outcome = story.status["operation"], {"was Protected": is_protected}
    yield
    await world.until(lambda: False, 0 if is_protected and not predictions.is_ready else WATCHED_SECONDS)
    await _settle(world)
    if is_busy:
        world.outcome = {}
    elif is_protected:
        world.outcome["runs in"] = story.owner
    predictions.check_end()


async def _settle(world: World) -> None:
    """Wait until the application has run for a few seconds, or the status neither changes nor names a wait."""
    calm, stalled, parts = 0, 0, world.story.parts.values()
    for _ in range(RECOVERY_SECONDS):
        before = [part["message"] for part in parts]
        await world.until(lambda: False, 1)
        has_fault = not all(fault.done() for fault in world.faults)
        has_end = any(hold["until"] for part in parts for hold in part["holds"])
        calm = 0 if has_fault or world.predictions.is_owed_a_start else calm + 1
        stalled = 0 if has_fault or has_end or before != [part["message"] for part in parts] else stalled + 1
        if calm > 5 or stalled > GRACE_SECONDS + NOTICE_SECONDS:
            return


async def lose_site(world: World) -> None:
    async with _disaster(world):
        await world.outage(world.owner, LASTING, "power")


async def isolate_site(world: World, bucket: str) -> None:
    """It keeps running, and may still reach the bucket."""
    async with _disaster(world):
        world.set_for_a_while(f"{world.owner.name} without replication", LASTING, world.owner, "has_peers", value=False)
        await partition(world, "owner", LASTING, bucket)


async def lose_api(world: World) -> None:
    async with _disaster(world):
        await world.outage(world.owner, LASTING, "api")
        await asyncio.sleep(30)


async def lose_node(world: World, name: str) -> None:
    async with _disaster(world):
        site, name = world.node(name)
        pods = [each.pod for each in site.processes() if each.pod["spec"]["nodeName"] == name and not each.is_job]
        world.outcome["lost Pods"] = sorted(map(workload_of, pods))
        await world.node_fault(name, "power", LASTING)
        # A replica takes over before the site calls the node not ready, and a failover could still follow.
        await world.until(lambda: False, GRACE_SECONDS * bool(world.shape.replicated_claims))


async def lose_bucket_and_site(world: World, seconds: str) -> None:
    """
    The keys delete all objects, and the site is lost a little later. The owner rewinds the repository.

    If each schedule has completed a backup in a new repository by then, the owner first lets the failover use it.
    """
    async with _disaster(world):
        bucket = world.bucket
        world.tell("* all objects in the bucket are deleted")
        versions, revocations = copy.deepcopy(bucket.repositories), bucket.revocations()
        bucket.repositories.clear()
        bucket.objects.clear()
        world.ledger.loses_copies()
        await asyncio.sleep(int(seconds))
        await world.outage(owner := world.owner, LASTING, "power")
        await asyncio.sleep(world.chance.choice((5, 30, 90)))
        are_all_back = all(url in bucket.repositories and bucket.repositories[url].snapshots for url in versions)
        if not (backups(world) and are_all_back) or await world.until(lambda: world.owner is not owner, 600):
            world.tell("$ provision backup rewind")
            for repository in versions.values():
                repository.locks.clear()
            bucket.repositories.update(versions)
            bucket.objects.update(revocations)


# The other endings.


async def calm(world: World) -> None:
    """Wait until the application has served for a while without a fault or an operation, unless its twin is down."""
    comparison, story = world.predictions, world.story
    await world.until(lambda: all(fault.done() for fault in world.faults) and world.is_noticed, 3600)
    story.is_calm, idle, served = True, 0, 0
    for _ in range(2 * FAILOVER_SECONDS):
        served = served + 1 if comparison.is_serving or not comparison.is_twin_serving else 0
        idle = idle + 1 if served and not story.status["operation"] else 0
        if idle > CALM_SECONDS or served > 3 * CALM_SECONDS:
            break
        await world.until(lambda: False, 1)
    comparison.check_end()


async def repair(world: World) -> None:
    """All faults end, and an operator follows the advice of the status."""
    world.tell("* all trouble ends")
    world.is_repaired.set()
    for second in range(1, REPAIR_SECONDS):
        await world.until(lambda: False, 1)
        if not (unfinished := _unfinished(world)) and second > 5:
            break
        if second % commands.OPERATOR_SECONDS == 0:
            await commands.join_all(world)
            await commands.recover(world)
            commands.follow_advice(world)
    world.expect(not unfinished, f"in the end, {unfinished}")
    world.story.check()
    if world.has_drills:
        await _end_drills(world)
    await commands.delete_all_retained(world)
    await asyncio.sleep(6)
    world.ledger.check_end()
    world.predictions.check_end()


async def expect_no_problems(world: World) -> None:
    """After a repair, the operator also gives up the unmerged writes. Stop the checks of the data first."""
    causes = _HOLDS_AFTER_REPAIR | ({"BackupTooOld"} if world.shape.max_age else set())
    causes |= {"NameNotServed"} if world.shape.has_operator else set()  # a simulated member gives it no endpoints
    if world.shape.is_quick and any(part["lastRestore"] for part in world.story.parts.values()):
        causes.add("ObjectiveMissed/recovery")  # a failover that other faults have delayed stays the last measurement
    for namespace, part in world.story.parts.items():
        for kept in part["unmergedWrites"]:
            client = world.clients[kept["cluster"]]
            fleet = Fleet(world.stack.api, {}, {kept["cluster"]: SimpleNamespace(client=client)})
            retained = (await list_retained(fleet, namespace))[0]
            await delete_retained(client, [each for each in retained if each.metadata["name"] in kept["claims"]])
    have_ended = await world.until(lambda: not world.problems.remaining(causes), REPAIR_SECONDS)
    world.expect(have_ended, f"after the repair, there are problems: {world.problems.remaining(causes)}")
    world.story.check()


def _unfinished(world: World) -> str:
    status, sites, owner = world.story.status, world.sites, [world.story.owner]
    if world.members != set(sites) or not all(task.done() for task in (*world.faults, *world.lasting, *world.commands)):
        return "a command has not ended"
    for kind, expected in ((world.shape.database_kind, owner), (SCHEDULES, owner), (RESTORES, [])):
        found = {name: site.member.objects(kind, NAMESPACE) for name, site in sites.items()}
        names = [name for name, objects in found.items() if not all(each["spec"].get("dryRun") for each in objects)]
        if names != expected:
            return f"{names} have a {kind.kind}"
    if not world.predictions.is_ready:
        return "the application is stopped"
    if turns := [turn for turn in map(turn_of, world.history.clusters()) if turn and turn.is_active]:
        return f"maintenance has not ended: {turns}"
    if world.ledger.has_lost_volume:
        return "the lost volume was not restored"
    if any(not kept["until"] for kept in status["unmergedWrites"]):
        return "a former cluster was not seen to stop"
    if world.shape.copy_seconds and status["standby"]["message"]:
        return f"the standby is not warm: {status['standby']['message']}"
    if claims := _without_replicas(world):
        return f"claims have no current replica: {claims}"
    if volumes := _unsettled(world):
        return f"the status does not name what a promotion has left behind: {volumes}"
    is_held = _reasons(world) - _HOLDS_AFTER_REPAIR or status["operation"]
    return "; ".join(part["message"] for part in world.story.parts.values()) if is_held else ""


def _without_replicas(world: World) -> dict[str, object]:
    """Return the condition of each. Pods that need different nodes may be unable to use theirs."""
    site, fine = world.owner, (Reason.REPLICATED, Reason.POD_CANNOT_MOVE, Reason.WAITS_FOR_PEERS)
    used = (site.claim(each["name"]) for part in world.story.parts.values() for each in part["claims"])
    own = (claim for claim in used if claim and claim["spec"].get("storageClassName") == name_of(REPLICATED_CLASS))
    conditions = {name_of(claim): survival_of(claim) for claim in own if len(site.machines) > 1}
    return {name: each for name, each in conditions.items() if not (each and each.reason in fine)}


def _unsettled(world: World) -> list[str]:
    """Return the claims whose former node has not been compared, and those that have its files and are not listed."""
    unmerged = (kept for part in world.story.parts.values() for kept in part["unmergedWrites"])
    named, found = {(kept["cluster"], claim) for kept in unmerged for claim in kept["claims"]}, []
    for site in world.sites.values() if world.shape.replicated_claims else ():
        found += [term.claim for record in site.records().values() for term in record.terms if term.is_revoked]
        reasons = {name: annotations_of(site.claim(name)).get(RETAINED_REASON, "") for name in site.claims()}
        found += [name for name, why in reasons.items() if "from node" in why and (site.name, name) not in named]
    return found


async def _end_drills(world: World) -> None:
    """Whatever has happened to earlier drills, the next one passes, and none leaves anything behind."""
    story, began, namespace = world.story, format_time(utc_now()), namespace_name(NAMESPACE)

    def has_passed() -> bool:
        own = (drill for drill in story.status["drills"] if drill["cluster"] == world.site("standby").name)
        return any((drill["lastTime"] or "") > began and not drill["error"] for drill in own)

    def is_clean() -> bool:
        members = [site.member for site in world.sites.values()]
        return not any(member.objects(DRILLS) or member.objects(CLAIMS, namespace) for member in members)

    await commands.drill(world)
    world.expect(await world.until(has_passed, REPAIR_SECONDS), f"no drill passes: {story.status['drills']}")
    await commands.set_drill(world, None)
    world.expect(await world.until(is_clean, REPAIR_SECONDS), "a drill has left objects behind")
