"""Scripted scenarios about an application with data, which begin once it could fail over."""

import asyncio
import functools
from types import SimpleNamespace
from unittest import mock

from cluster.backups.kinds import SCHEDULES
from cluster.clock import utc_now
from cluster.machinery.objects import Key
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS
from federation.failover.records.current_copies import with_current_copy
from federation.failover.status.summary import data_summary
from federation.host.data import operate
from federation.host.fleet import Fleet
from federation.host.retained import list_retained
from tests.fakes import virtual_time
from tests.federations.simulated import stack
from tests.federations.simulated.data_history import HOME, running_application
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable


class Application:
    def __init__(self, history):
        self.history, self.api, self.tenant = history, history.stack.api, history.stack.tenant
        self.east, self.west, self.north = (history.sites.get(name) for name in ("east", "west", "north"))

    async def status(self):
        placement = await self.api.get(PLACEMENTS, HOME.name, namespace=NAMESPACE)
        return data_summary(with_current_copy(placement, self.history.clusters()), utc_now())

    async def until(self, condition, seconds=240):
        for _ in range(seconds):
            await asyncio.sleep(1)
            if condition(status := await self.status()):
                return status
        raise AssertionError(f"{status}\n{await self.results()}")

    async def runs_in(self, site, after):
        """Wait until the application runs in the site with another origin than in the status `after`."""
        status = await self.until(lambda now: now["origin"] != after["origin"] and not now["operation"])
        assert status["cluster"] == site.name, status
        return await self.until(
            lambda _: [s for s in self.history.sites.values() if s.has_database and s.is_connected] == [site]
        )

    async def held_by(self, reason):
        status = await self.until(lambda now: any(hold["reason"] == reason for hold in now["holds"] + now["warnings"]))
        return next(hold for hold in status["holds"] + status["warnings"] if hold["reason"] == reason)

    async def protected(self):
        return await self.until(lambda status: status["state"] == "Protected")

    async def results(self):
        listed = (await self.api.list(DATA_OPERATIONS))["items"]
        listed.sort(key=lambda operation: operation["metadata"]["creationTimestamp"])
        return [(operation["spec"]["type"], operation.get("status", {}).get("result")) for operation in listed]

    async def operate(self, kind, **spec):
        async with asyncio.timeout(600):
            return await operate(self.tenant, Key(NAMESPACE, NAME), {"type": kind, **spec}, lambda _: None)

    async def annotate(self, key, value):
        await self.tenant.patch(SCHEDULES, NAME, {"metadata": {"annotations": {key: value}}}, namespace=NAMESPACE)

    async def retained(self, site):
        members = {site.name: SimpleNamespace(client=self.history.commands.members[site.name])}
        return (await list_retained(Fleet(self.api, {}, members)))[0]

    def has_all_writes(self, site):
        return site.volume == tuple(range(len(self.history.writes)))


def scenario(*, tunnel=True, **options):
    async def no_tunnel(*_):
        await asyncio.Event().wait()

    def decorate(live):
        async def run(home):
            async with running_application(home, **options) as history:
                application = Application(history)
                await live(application, await application.protected())

        def test(tmp_path):
            with repeatable(0), mock.patch.object(stack, "serve_tunnels", stack.serve_tunnels if tunnel else no_tunnel):
                virtual_time.run(run(tmp_path), START)

        functools.update_wrapper(test, live)
        del test.__wrapped__
        return test

    return decorate
