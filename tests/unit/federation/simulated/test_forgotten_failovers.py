"""A store that has gone back to before a failover gives the application no second site, although nothing marks it."""

import asyncio

from federation.api.resources import CLUSTERS
from federation.membership.ownership.mark import RESTORED, sequence_of, set_sequences
from federation.recovery.run import adopt
from federation.recovery.survey import survey
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_scenarios import assert_one_writer, protected_scenario, scenario, seconds_until
from tests.federations.simulated.data_sites import NAME, NAMESPACE

DATABASE = manifests.stateful_set(NAME)


async def go_back(app):
    await asyncio.sleep(30)
    await app.history.stack.restore()
    await app.history.watch_placement()


async def held(app):
    return [sequence_of(cluster) == RESTORED for cluster in (await app.api.list(CLUSTERS))["items"]]


async def recover(app):
    await adopt(app.api, await survey(app.api, app.history.commands.members), prefer=("west",))
    assert (await app.protected())["cluster"] == "west"
    await app.history.restart()
    await app.keeps_running(app.west, 20)
    assert not any(await held(app))
    assert_one_writer(app)


@protected_scenario(DATABASE, drills=False)
async def test_the_lost_site_returns_before_the_federation_which_cannot_reach_the_new_one(app, before):
    await app.history.stack.back_up()
    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    await asyncio.sleep(30)
    await app.history.stack.stop_manager()
    await app.east.change(power=True)
    await app.west.change(link=False)

    await go_back(app)

    await app.keeps_running(app.west, 60)
    assert all(await held(app))
    await app.west.change(power=False)
    await app.west.change(power=True, link=True)
    assert await seconds_until(lambda: app.west.has_database) <= 15, "the new site still has its seal"
    await app.keeps_running(app.west, 20)
    await recover(app)


@protected_scenario(DATABASE, drills=False)
async def test_adopting_while_the_old_site_is_lost_does_not_add_its_replicas(app, before):
    await app.history.stack.back_up()
    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    await go_back(app)
    await asyncio.sleep(8)

    await adopt(app.api, await survey(app.api, {"west": app.history.commands.members["west"]}))

    assert (await app.api.get(STATEFUL_SETS, NAME, namespace=NAMESPACE))["spec"]["replicas"] == 1
    await app.keeps_running(app.west, 20)


@protected_scenario(DATABASE, drills=False)
async def test_the_store_is_from_the_time_between_the_loss_and_the_switch(app, before):
    await app.east.change(power=False)
    await app.history.stack.wait_phase("east", phase="Unreachable")
    await app.history.stack.back_up()
    assert (await app.status())["cluster"] == "east"
    await app.runs_in(app.west, before)

    await go_back(app)
    await app.east.change(power=True)

    await app.keeps_running(app.west, 60)
    await recover(app)


@scenario(fencing=True, is_checked=False, pulls=False)
async def test_all_members_are_held_although_neither_site_can_be_reached(app, before):
    await app.history.stack.back_up()
    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    await app.west.change(link=False)
    await app.history.stack.stop_manager()

    await go_back(app)

    await app.keeps_running(app.west, 180)
    assert all(await held(app))


@scenario(fencing=True, is_checked=False, pulls=False)
async def test_the_bucket_is_still_checked_while_the_members_are_held(app, before):
    await set_sequences(app.api, lambda _: RESTORED)
    await asyncio.sleep(15)

    app.history.bucket.is_down = True
    await app.until(lambda now: "the federation cannot use the bucket" in str(now), 40)
    app.history.bucket.is_down = False
    await app.until(lambda now: "the federation cannot use the bucket" not in str(now), 40)
