"""The events in which an operator gives a command, which may be killed or come at a bad time."""

import asyncio
import contextlib
from collections.abc import Coroutine
from types import SimpleNamespace

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.data.backups.backup import BackupRequest, back_up
from cluster.data.backups.history.lines import Consistency
from cluster.data.kinds import SCHEDULES
from cluster.data.repositories.repository import declared_repository
from cluster.data.safeguards import Safeguard
from cluster.machinery.objects import name_of
from federation.api.records.requests import DATA_IN, RESTORE_IN
from federation.api.resources import CLUSTERS, KIND_RULES
from federation.host.retained import choose_all, delete_retained, list_retained
from federation.membership.fleet import Fleet
from federation.membership.join import join
from federation.membership.leave import leave
from federation.membership.ownership.claim import Claim
from federation.recovery.run import Contradiction, adopt, overwrite
from federation.recovery.survey import survey
from tests.federations.simulated.data_applications import DATABASE_RULE
from tests.federations.simulated.data_nodes import POOL
from tests.federations.simulated.data_protection import change_spec
from tests.federations.simulated.data_sites import NAME, NAMESPACE, Site
from tests.federations.simulated.generator.changes import patch_schedule, start_operation
from tests.federations.simulated.generator.world import REFUSALS, World
from tests.federations.simulated.staged_application import put

OPERATOR_SECONDS = 20
"""How often an operator who repairs something looks at the status."""


async def apply_again(world: World) -> None:
    """The manifest may still say `data-in: east`, which someone has removed from the stored object."""

    async def command() -> None:
        await patch_schedule(world, "remove data-in", metadata={"annotations": {DATA_IN: None}})
        await asyncio.sleep(1)
        await world.history.apply_manifests()

    async def taint(name: str) -> None:
        for taints in ([{"key": "maintenance", "effect": "NoExecute"}], None):
            await world.until(lambda: world.has_api, 60)
            await world.stack.api.patch(CLUSTERS, name, {"spec": {"taints": taints}})
            await asyncio.sleep(5)

    world.run("kubectl apply -f manifests/", command())
    world.run("kubectl taint, which must move nothing", taint(world.story.owner))


async def leave_federation(world: World, name: str, force: str, seconds: str) -> None:
    name = world.site(name).name

    async def command() -> None:
        await leave(world.stack.api, name, force=force == "force")
        world.members.discard(name)
        if name == "north":
            await world.history.agent.aclose()
        world.for_a_while(f"{name} outside the federation", seconds, lambda: join_all(world))

    if not world.is_secret_missing:
        await world.run(f"federate leave {name}{' --force' * (force == 'force')}", command())


async def join_all(world: World) -> None:
    async def command(name: str) -> None:
        await join(world.stack.api, name, world.sites[name].member.config, claim=Claim(take_over=True))
        world.members.add(name)
        await world.stack.api.patch(CLUSTERS, name, {"spec": {"nodePools": [POOL]}})

    for name in sorted(set(world.reachable()) - world.members):
        await world.run(f"federate join {name} --take-over", command(name))


async def delete_all_retained(world: World) -> None:
    async def command(name: str) -> None:
        fleet = Fleet(world.stack.api, {}, {name: SimpleNamespace(client=world.clients[name])})
        chosen = choose_all((await list_retained(fleet, NAMESPACE))[0])
        await delete_retained(world.clients[name], chosen)
        if chosen:
            world.tell(f"  deleted {', '.join(obj.title for obj in chosen)} in {name}")

    for name in sorted(world.members.intersection(world.reachable())):
        await world.run(f"federate retained delete --all --cluster {name}", command(name))


async def drill(world: World) -> None:
    world.has_drills, request = True, str(len(world.commands))
    await set_drill(world, {"schedule": "@every 1m", "request": request})


async def set_drill(world: World, drill: dict | None) -> None:
    """A group is drilled only if each of its namespaces asks for that."""
    wanted = {"enabled": bool(drill), "schedule": drill and drill["schedule"]}
    for namespace in sorted({NAMESPACE, *world.story.parts}):
        await world.run(f"kubectl patch papp, if any: {namespace}", change_spec(world.history, namespace, drill=wanted))
    await patch_schedule(world, "a drill" if drill else "no drill", spec={"drill": drill})
    for namespace in world.story.parts.keys() - {NAMESPACE}:
        patching = world.stack.tenant.patch(SCHEDULES, namespace, {"spec": {"drill": drill}}, namespace=namespace)
        await world.run(f"kubectl patch backupschedule -n {namespace}: the same", patching)


async def restore(world: World, name: str) -> None:
    value = f"{world.site(name).name}/{len(world.commands)}"
    await patch_schedule(world, f"restore-in: {value}", metadata={"annotations": {RESTORE_IN: value}})


async def move(world: World, name: str, writes: str, roll_back_after: str = "") -> None:
    """The command and the controller are killed after this many writes."""
    route, objects = (world.story.owner, world.site(name).name), (f"{world.shape.database_kind.qualified}/{NAME}",)
    command = world.history.commands.command(*route, objects=objects, writes=int(writes), seconds=40)
    world.run("federate migrate move --from {} --to {}".format(*route), command.move())
    if roll_back_after:
        await asyncio.sleep(int(roll_back_after))
        command = world.history.commands.command(*route, objects=objects, seconds=40)
        world.run("federate migrate move --rollback", command.roll_back())


async def manual_backup(world: World, lifetime: str) -> None:
    """Take a backup that stops the application. A command that is killed cleans up nothing."""

    async def command(client: ApiClient) -> None:
        declared = (await client.get(SCHEDULES, world.history.schedule, namespace=NAMESPACE))["spec"]["repository"]
        secret = await client.get(SECRETS, declared["secretName"], namespace=NAMESPACE)
        repository = declared_repository(declared["url"], secret)
        request = BackupRequest(namespace=NAMESPACE, repository=repository, consistency=Consistency.STOPPED)
        await back_up(client, request, lambda _: None)

    site = world.owner
    world.run(f"provision backup create {site.name} --consistency stopped", site.run_command(command, int(lifetime)))


# The recovery of the federation.


def _can_be_replaced(world: World) -> bool:
    """A bucket key that was replaced since would be a second thing to recover."""
    return world.story.has_federation and not (world.is_secret_missing or world.history.new_key)


async def restore_store(world: World, between: str, seconds: str) -> None:
    """Take a snapshot of the federation's store, let the application change sites, and return to the snapshot."""
    if not _can_be_replaced(world):
        return
    world.tell("* a snapshot of the federation's store")
    await world.stack.back_up()
    world.has_snapshot = True
    if between == "power_loss":
        await world.outage(world.owner, world.chance.choice(("15", "60", "90")), "power")
    else:
        await (move(world, "standby", "1000") if between == "move" else restore(world, "standby"))
    await asyncio.sleep(int(seconds))
    world.tell("* the federation's store is restored")
    await _restart_federation(world, world.stack.restore())
    world.members = {name_of(cluster) for cluster in (await world.stack.api.list(CLUSTERS))["items"]}
    await recover(world)


async def lose_federation(world: World, with_site: str) -> None:
    """Create a new federation with the same manifests. A site that it cannot reach was lost with the old one."""
    if not _can_be_replaced(world):
        return
    world.tell("* the federation is lost")
    if with_site == "site" or world.owner.name not in world.reachable():
        await world.outage(world.owner, "120", "power")
        world.predictions.is_job_forgotten = True
    await world.history.agent.aclose()
    world.has_snapshot, world.members, world.unrecovered = False, set(), set(world.sites)
    await _restart_federation(world, world.stack.rebuild())
    await join_all(world)
    await world.history.deploy()
    await recover(world)
    await asyncio.sleep(OPERATOR_SECONDS)
    follow_advice(world)


async def _restart_federation(world: World, change: Coroutine) -> None:
    for command in world.commands:
        command.cancel()
    world.ledger.has_maintenance.clear()
    world.story.has_federation, world.story.is_recovering = False, True
    await change
    world.history.data = {}
    await world.history.watch_placement()


async def recover(world: World) -> None:
    api = world.stack.api
    await asyncio.sleep(8)
    with contextlib.suppress(*REFUSALS):
        reachable = {name: world.clients[name] for name in world.reachable() if name in world.members}
        if (surveyed := await survey(api, reachable)).held:
            if world.has_snapshot and world.chance.random() < 0.5:
                with contextlib.suppress(Contradiction):
                    await world.run("federate recover --adopt", adopt(api, surveyed, prefer=tuple(world.sites)))
            else:
                await world.run("federate recover --overwrite", overwrite(api, surveyed))
        world.unrecovered -= reachable.keys()
    world.story.has_federation, world.story.is_recovering = True, False
    world.needs_notice(OPERATOR_SECONDS)


def follow_advice(world: World) -> None:
    """An operator who has to name a cluster knows where the application last ran."""
    holds = [(namespace, hold) for namespace, part in world.story.parts.items() for hold in part["holds"]]
    for namespace, hold in holds:
        is_asked = hold["reason"] == "CannotStop" or "create a KindRule" in world.story.parts[namespace]["message"]
        if is_asked and world.shape.has_operator and not world.shape.has_kind_rule:
            world.shape.has_kind_rule = True
            world.history.manifests = world.shape.manifests()
            world.run("kubectl apply: a KindRule", put(world.stack.api, KIND_RULES, "", NAME, **DATABASE_RULE[1]))
            return
        if hold["command"].startswith("federate data") and hold["reason"] != "RepositoryNotRead":
            words, owner = (command := hold["command"].replace("CLUSTER", world.story.owner)).split(), world.owner
            options = dict(zip(words, [*words[1:], ""], strict=True))
            spec = {"type": "Restore" if words[2] == "restore" else "Declare"}
            spec["waive"] = sorted(each.value for each in Safeguard if f"--waive {each.option}" in command)
            spec |= {"to": options.get("--cluster"), "backup": options.get("--backup")}
            running = start_operation(world, command, namespace, spec)
            if world.shape.is_fenced and owner.name not in world.members and (owner, "power") in world.outages:
                world.faults.append(asyncio.create_task(_keep_off(world, owner, running)))
            return


async def _keep_off(world: World, site: Site, restoring: asyncio.Task) -> None:
    """Do as the manual says: a new federation cannot fence a lost site that has never been its member."""
    world.outages.append((site, "power"))
    world.tell(f"$ {site.name} stays off during the restore")
    await asyncio.wait([restoring])
    await asyncio.sleep(OPERATOR_SECONDS)
    world.outages.remove((site, "power"))
    await world.apply_outages(site)
